//! Prints the result of a change and, on a terminal, offers to repeat it as an override.

use ichor_api::names;

use super::Call;
use super::flow::{Failed, Finished, GatedWrite, Interrupt, Run, Written};
use crate::actions::audit::AuditRecord;
use crate::actions::write::failure;
use crate::actions::write::words::words;
use crate::client::access;
use crate::client::consent::Consent;
use crate::git::Outcome;
use crate::plan::write::{Action, Edit};
use crate::ui::error::Error;
use crate::ui::io::Io;
use crate::ui::{interrupt, output};

/// The result of one write.
#[derive(Debug)]
pub(crate) struct Ended {
    /// The exit code.
    pub code: u8,
    /// The API server's message, if the write failed because the content was rejected.
    pub content_refused: Option<String>,
    /// The record of a change that was written or proposed, even if the exit code reports a problem in Git.
    pub written: Option<AuditRecord>,
}

impl GatedWrite<'_> {
    /// Performs the write and prints the result. Repeats the write as an override if the user
    /// accepts that offer.
    pub(crate) async fn perform(self, io: &mut Io<'_>) -> Result<Ended, Error> {
        self.perform_until(None, io, std::pin::pin!(interrupt::pressed()))
            .await
    }

    /// Like [`Self::perform`], but starts from the result of [`Self::read_ahead`], and stops when
    /// `interrupt` completes.
    pub(crate) async fn perform_until(
        mut self,
        ahead: Option<Run<'_>>,
        io: &mut Io<'_>,
        mut interrupt: Interrupt<'_>,
    ) -> Result<Ended, Error> {
        let mut ended = Box::pin(self.run(ahead, io, interrupt.as_mut())).await;
        let mut code = self.show(&ended, io)?;
        if self.offer_override(&ended, io).await {
            ended = Box::pin(self.run(None, io, interrupt)).await;
            code = self.show(&ended, io)?;
        }
        if let Some(Err(error)) = self.start.map(|start| start.result(self.name)) {
            code = io.fail(&error);
        }
        let failed = ended.as_ref().err();
        Ok(Ended {
            code,
            content_refused: failed.and_then(|failed| failure::content_refused(&failed.error)),
            written: ended.ok().map(|finished| finished.record),
        })
    }

    /// Whether to prompt: only on a terminal, and only if no flag disables prompts.
    pub(crate) fn may_ask(&self, io: &Io<'_>) -> bool {
        self.session.asks(io) && io.out_is_terminal && io.is_text()
    }

    /// Asks a user who has the verb `override` whether to repeat the change as an override. That
    /// question also covers the risk of a revert.
    pub(crate) async fn offer_override(
        &mut self,
        ended: &Result<Finished, Box<Failed>>,
        io: &mut Io<'_>,
    ) -> bool {
        let (session, action, name) = (self.session, self.action(), self.name);
        let review = access::override_of(session, action.resource(), name);
        let helps = ended
            .as_ref()
            .map_or_else(|failed| failed.offer, |finished| finished.offer);
        if self.overridden
            || !helps
            || !self.may_ask(io)
            || !matches!(access::may(session, &review).await, Ok(true))
        {
            return false;
        }
        self.overridden = true;
        let run = Run::begin(self).await;
        let is_reverted = run.is_ok_and(|run| run.imminent_revert().is_some());
        let risk = if is_reverted {
            ", but a sync will revert the change unless you pause that sync first"
        } else {
            ""
        };
        // A wipe that a sync could interrupt needs its typed confirmation.
        self.is_revert_accepted = is_reverted && action != Action::DeleteMachine;
        let command = words(action).command;
        let member = self.call.joining().and_then(|joining| joining.member);
        let flag = member.map_or("", |_| " --replace-member");
        let question = match action {
            Action::Extensions | Action::Upgrade => "Repeat the command with --override".to_owned(),
            Action::UpdatePatch | Action::DeletePatch => {
                format!("Run \"config {command} {name} --override\"")
            }
            _ => format!("Run \"{command} {name}{flag} --override\""),
        };
        let question = format!("You may skip the review{risk}. {question} now?");
        session.obtain(Consent::Optional(&question), io).is_ok()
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
        if let Some(patch) = patch.filter(|patch| !patch.is_empty()) {
            io.out_verbatim(patch);
        }
    }

    fn finished(&self, finished: &Finished, io: &mut Io<'_>) -> Result<u8, Error> {
        let (words, name) = (words(self.action()), self.name);
        let kind = self.action().kind();
        let object = format!("{}.{}", kind.to_lowercase(), names::GROUP);
        if io.document(&finished.record)? {
            Self::patch(finished.patch.as_deref(), io);
            return Ok(finished.exit_code());
        }
        if !io.name(kind, name) {
            let dry = self.session.dry_run.suffix();
            let said = match finished.written {
                Written::No => format!(
                    "not {} yet: the change must be synced from Git",
                    words.written
                ),
                Written::Already => words.already.to_owned(),
                Written::Direct | Written::Override
                    if matches!(self.call, Call::ConfirmFingerprint(_)) =>
                {
                    "fingerprint confirmed".to_owned()
                }
                Written::Direct => words.done.to_owned(),
                Written::Override => format!("{} under override", words.done),
            };
            io.out_lines([format!("{object} {name:?} {said}{dry}")]);
        }
        Self::patch(finished.patch.as_deref(), io);
        io.out_lines(finished.proposal.iter().map(|o| in_git(finished, o)));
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
