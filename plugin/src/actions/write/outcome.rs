//! Prints the result of a change and, on a terminal, offers to repeat it as an override.

use ichor_api::names;
use serde::Serialize;

use crate::actions::audit::{AuditRecord, GitOpsReport};
use crate::actions::write::failure;
use crate::actions::write::flow::{self, Call, Failed, Finished, Interrupt, Response, Written};
use crate::actions::write::words::words;
use crate::client::access;
use crate::git::Outcome;
use crate::plan::write::{Action, Edit};
use crate::ui::error::Error;
use crate::ui::format::Output;
use crate::ui::io::Io;
use crate::ui::output;

/// The result of one write.
#[derive(Debug)]
pub(crate) struct Ended {
    /// The exit code.
    pub code: u8,
    /// Whether the change was written or proposed, even if the exit code reports a problem in Git.
    pub completed: bool,
    /// The API server's message, if the write failed because the content was rejected.
    pub content_refused: Option<String>,
    /// The record of a completed write.
    pub written: Option<(AuditRecord, GitOpsReport)>,
}

/// The document for `-o json` and `-o yaml`.
#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    record: &'a AuditRecord,
    #[serde(flatten)]
    report: &'a GitOpsReport,
}

impl Call<'_> {
    /// Performs the write and prints the result. Repeats the write as an override if the user
    /// accepts that offer.
    pub(crate) async fn perform(
        &mut self,
        io: &mut Io<'_>,
        mut interrupt: Interrupt<'_>,
    ) -> Result<Ended, Error> {
        let mut has_warned = false;
        let warn = |warning: &str| {
            // A document contains the forecast, and the approval has already shown it.
            if io.output.is_some() || self.fingerprint_only {
                return Response::None;
            }
            io.note(warning);
            has_warned = true;
            if !self.may_ask(io) {
                Response::None
            } else if io
                .confirm("Pause the sync in another terminal first. Continue with the override?")
            {
                Response::Confirmed
            } else {
                Response::Declined
            }
        };
        let mut ended = Box::pin(flow::run(self, interrupt.as_mut(), warn)).await;
        if has_warned && let Ok(finished) = &mut ended {
            finished.omit_warning(self.session);
        }
        self.session.tell(io);
        let mut code = self.show(&ended, io)?;
        if !self.override_asked && self.offer_override(&ended, io).await {
            self.override_asked = true;
            return Box::pin(self.perform(io, interrupt)).await;
        }
        if let Some(Err(error)) = self.start.map(|start| start.result(self.name)) {
            code = io.fail(&error);
        }
        let content_refused = match &ended {
            Err(failed) => failure::content_refused(&failed.error),
            Ok(_) => None,
        };
        Ok(Ended {
            code,
            completed: ended.is_ok(),
            content_refused,
            written: ended
                .ok()
                .map(|finished| (finished.record, finished.report)),
        })
    }

    /// Whether to prompt: only on a terminal, and only if no flag disables prompts.
    pub(crate) fn may_ask(&self, io: &Io<'_>) -> bool {
        io.in_is_terminal
            && io.err_is_terminal
            && io.out_is_terminal
            && io.output.is_none()
            && !self.silent
            && !self.session.is_dry()
    }

    /// Whether the user, who has the verb `override`, chooses to repeat the change as an override.
    pub(crate) async fn offer_override(
        &self,
        ended: &Result<Finished, Box<Failed>>,
        io: &mut Io<'_>,
    ) -> bool {
        let (command, name) = (words(self.action).command, self.name);
        let flag = self
            .joining
            .and_then(|joining| joining.member)
            .map_or("", |_| " --replace-member");
        let question = match self.action {
            Action::Extensions | Action::Upgrade => {
                "Repeat the command with --override now?".to_owned()
            }
            Action::UpdatePatch | Action::DeletePatch => {
                format!("Run \"config {command} {name} --override\" now?")
            }
            _ => format!("Run \"{command} {name}{flag} --override\" now?"),
        };
        let review = access::override_of(self.session, self.action.resource(), name);
        ended
            .as_ref()
            .map_or_else(|failed| failed.offer, |finished| finished.offer)
            && self.may_ask(io)
            && matches!(access::may(self.session, &review).await, Ok(true))
            && io.confirm(&format!("You may skip the review. {question}"))
    }

    /// Prints the result and returns the exit code.
    pub(crate) fn show(
        &self,
        ended: &Result<Finished, Box<Failed>>,
        io: &mut Io<'_>,
    ) -> Result<u8, Error> {
        match ended {
            Ok(finished) => self.finished(finished, io),
            Err(failed) => {
                Self::patch(failed.patch.as_deref(), io);
                output::blocked(io, &failed.error);
                match &failed.state {
                    Some(state) => io.note(state),
                    None => _ = io.fail(&failed.error),
                }
                Ok(failed.error.exit_code())
            }
        }
    }

    /// Prints a patch to stdout, or to stderr if `-o` is set.
    fn patch(patch: Option<&str>, io: &mut Io<'_>) {
        let Some(patch) = patch.filter(|patch| !patch.is_empty()) else {
            return;
        };
        if io.output.is_none() {
            io.out_verbatim(patch);
        } else {
            io.note_verbatim(patch);
        }
    }

    fn finished(&self, finished: &Finished, io: &mut Io<'_>) -> Result<u8, Error> {
        let (words, name) = (words(self.action), self.name);
        let object = format!("{}.{}", words.singular, names::GROUP);
        match io.output {
            Some(form @ (Output::Json | Output::Yaml)) => {
                let (record, report) = (&finished.record, &finished.report);
                output::document(io, form, &Document { record, report })?;
                Self::patch(finished.patch.as_deref(), io);
                return Ok(finished.exit_code());
            }
            Some(Output::Name) => io.out_lines([format!("{object}/{name}")]),
            Some(Output::Wide) | None => {
                let dry = self.session.dry_run.suffix();
                let said = match finished.written {
                    Written::No => format!(
                        "not {} yet: the change must be synced from Git",
                        words.written
                    ),
                    Written::Already => words.already.to_owned(),
                    Written::Direct | Written::Override if self.fingerprint_only => {
                        "fingerprint confirmed".to_owned()
                    }
                    Written::Direct => words.done.to_owned(),
                    Written::Override => format!("{} under override", words.done),
                };
                io.out_lines([format!("{object} {name:?} {said}{dry}")]);
            }
        }
        Self::patch(finished.patch.as_deref(), io);
        if let Some(outcome) = &finished.proposal {
            let said = in_git(finished, outcome);
            if matches!(io.output, None | Some(Output::Wide)) {
                io.out_lines([said]);
            } else {
                io.note(&said);
            }
        }
        if let Some(notice) = &finished.record.notice {
            io.note(notice);
        }
        Ok(finished.exit_code())
    }
}

/// Describes the outcome of the pull request.
fn in_git(finished: &Finished, outcome: &Outcome) -> String {
    let Outcome::AlreadyInGit = outcome else {
        return outcome.to_string();
    };
    let through_git = finished.written == Written::No;
    match finished.edit {
        Some(Edit::RemoveDocument) if through_git => {
            "Git no longer contains the manifest; the object is deleted when a sync prunes it"
                .to_owned()
        }
        Some(Edit::RemoveDocument) => "Git no longer contains the manifest".to_owned(),
        Some(Edit::AddAllowDelete) => {
            "Git already contains the allow-delete annotation; wait for the next sync".to_owned()
        }
        _ if through_git => {
            "Git already contains this change; the next sync will apply it".to_owned()
        }
        _ => outcome.to_string(),
    }
}
