//! Runs one change according to its write plan: directly, as a pull request, or with override.

mod description;
mod overriding;
mod permissions;
mod proposal;
mod timing;
mod upgrade_effect;
mod write;

use std::pin::Pin;

use ichor_gitops::forecast::Forecast;
use serde_json::Value;

use super::content::Content;
use super::gather::Gathered;
use super::words::{Words, is_deletion, words};
use super::{Wanted, gitops, wanted};
use crate::actions::audit::{AuditRecord, GitOpsReport, GitResult, ObjectReference, stamp};
use crate::client::session::Session;
use crate::client::{access, tracking};
use crate::git::{Change, Checkout, Error as GitError, Outcome};
use crate::plan::write::{Action, Edit, PullRequest, WritePlan, plan_write};
use crate::ui::error::{Error, exit};
use crate::watch::wait::Attempts;

/// Completes when the user interrupts. It is polled only once an override starts writing. Before
/// that there is no partial state to report, and Ctrl-C exits the program as usual.
pub type Interrupt<'i> = Pin<&'i mut dyn Future<Output = ()>>;

/// A request for one gated write.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Call<'a> {
    /// The connection.
    pub session: &'a Session,
    /// The action to perform.
    pub action: Action,
    /// Name of the object.
    pub name: &'a str,
    /// For [`Action::UpdatePatch`]: the new content.
    pub content: Option<&'a Content>,
    /// For [`Action::Approve`]: the consent for a machine in maintenance mode.
    pub joining: Option<super::Joining<'a>>,
    /// The fields to set, such as new versions or installers.
    pub versions: &'a [Change],
    /// The value from which the new one was computed. The object must still have it.
    pub base: Option<&'a Change>,
    /// `--override`.
    pub override_asked: bool,
    /// `--start`.
    pub start: Option<&'a crate::actions::start::WithPatch>,
    /// The change in the user's terms, for the pull request. Empty if the fields say it all.
    pub summary: &'a str,
    /// Whether the change takes back an earlier one.
    pub is_undo: bool,
    /// The edit in Git, if it restores earlier text instead of setting the fields.
    pub restore: Option<&'a crate::git::Work>,
    /// Whether Git's credential helper may prompt the user.
    pub interactive: bool,
    /// Whether to skip prompts.
    pub silent: bool,
    /// Whether the write only adds the fingerprint to an approval that was already reported.
    pub fingerprint_only: bool,
}

impl<'a> Call<'a> {
    /// The request without content or flags.
    pub fn new(session: &'a Session, action: Action, name: &'a str) -> Self {
        Self {
            session,
            action,
            name,
            content: None,
            joining: None,
            versions: &[],
            base: None,
            override_asked: false,
            start: None,
            summary: "",
            is_undo: false,
            restore: None,
            interactive: false,
            silent: false,
            fingerprint_only: false,
        }
    }
}

/// What was written to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// Nothing, because the change goes through Git.
    No,
    /// Nothing, because the object already had the change.
    Already,
    /// The object was written, and no override was needed.
    Direct,
    /// The object was written with an override.
    Override,
}

/// A gated write that completed.
#[derive(Debug)]
pub struct Finished {
    /// The machine-readable result.
    pub record: AuditRecord,
    /// Printed as further fields of the record.
    pub report: GitOpsReport,
    /// What was written.
    pub written: Written,
    /// The outcome of the pull request, if one was needed and could be opened.
    pub proposal: Option<Outcome>,
    /// On a dry run: what the pull request would change.
    pub patch: Option<String>,
    /// The edit that was needed in Git, if any.
    pub edit: Option<Edit>,
    /// Whether an override would make a difference.
    pub offer: bool,
}

impl Finished {
    /// Success, unless it is unknown whether Git contains the object.
    pub fn exit_code(&self) -> u8 {
        match self.report.git {
            Some(GitResult::CannotTell) => exit::ERROR,
            _ => exit::DONE,
        }
    }

    /// Removes the warning of an imminent revert, which the user has seen before the write.
    pub fn omit_warning(&mut self, session: &Session) {
        if let Some(forecast) = self
            .report
            .revert
            .as_ref()
            .filter(|forecast| forecast.is_imminent())
            && let Some(notice) = &mut self.record.notice
        {
            let reminder = "Warning: the sync is not paused. If it reverts the change, pause it as shown above and repeat the override.";
            *notice = notice.replace(
                &tracking::notice(session, forecast, Forecast::notice),
                reminder,
            );
        }
    }

    /// Appends a line to the notice.
    fn note(&mut self, line: &str) {
        let notice = self.record.notice.get_or_insert_default();
        if !notice.is_empty() {
            notice.push('\n');
        }
        notice.push_str(line);
    }
}

/// A gated write that failed.
#[derive(Debug)]
pub struct Failed {
    /// The cause.
    pub error: Error,
    /// The change to apply to Git manually, if that is the remaining option.
    pub patch: Option<String>,
    /// After an interruption, describes the current state.
    pub state: Option<String>,
    /// Whether an override would make a difference.
    pub offer: bool,
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self {
            error,
            patch: None,
            state: None,
            offer: false,
        }
    }
}

/// The user's response to the warning that a sync will revert an override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// The user was not asked.
    None,
    /// The user continues, possibly after pausing the sync.
    Confirmed,
    /// The user cancels the command.
    Declined,
}

/// Checks that `--start` comes with `--override`.
///
/// # Errors
/// [`Error::Usage`] otherwise.
pub fn check_start(start: bool, overridden: bool) -> Result<(), Error> {
    if start && !overridden {
        return Err(Error::usage(
            "--start skips a safety delay, so it requires --override",
        ));
    }
    Ok(())
}

/// Performs a gated write. After a conflict, reads the object and plans the write again, provided
/// that only its status and metadata changed. A changed spec could change the meaning of the
/// request. `warn` shows the forecast of an imminent revert before the write.
///
/// # Errors
/// [`Failed`]. Nothing was written, unless its `error` or `state` reports otherwise.
pub async fn run(
    call: &Call<'_>,
    mut interrupt: Interrupt<'_>,
    warn: impl FnOnce(&str) -> Response,
) -> Result<Finished, Box<Failed>> {
    let mut run = Run::begin(call).await?;
    run.check_permissions().await.map_err(Failed::from)?;
    match run.imminent_revert().as_deref().map(warn) {
        Some(Response::Declined) => return Err(Box::new(Error::declined().into())),
        Some(Response::Confirmed) => run.gathered.owner = Run::begin(call).await?.gathered.owner,
        Some(Response::None) | None => {}
    }
    run.identify().await;
    let mut attempts = Attempts::default();
    loop {
        match run.carry_out(interrupt.as_mut()).await {
            Err(failed) if failed.error.is_conflict() && attempts.again().await => {
                let again = Run {
                    actor: run.actor.clone(),
                    ..Run::begin(call).await?
                };
                // A repeated request conflicts with itself if the first response was lost.
                let is_done = again.wanted.is_live && again.version()[0] == run.version()[0];
                if again.version() != run.version() && !is_done {
                    return Err(failed);
                }
                run = again;
            }
            ended => return ended,
        }
    }
}

/// A gated write with all the inputs for its plan. [`run`] performs it in full. Commands that write
/// in their own way, such as `remove`, call the steps individually.
#[derive(Debug)]
pub struct Run<'a> {
    call: &'a Call<'a>,
    /// The state read from the cluster.
    pub gathered: Gathered,
    wanted: Wanted,
    actor: String,
    consent_in_git: Option<bool>,
    /// The checkout of the repository, if it has already been opened.
    checkout: Option<Checkout>,
}

impl<'a> Run<'a> {
    /// Reads the object and its GitOps state.
    ///
    /// # Errors
    /// If the object cannot be read, or its state does not allow the action.
    pub async fn begin(call: &'a Call<'a>) -> Result<Self, Box<Failed>> {
        let gathered = Gathered::read(call.session, call.action, call.name, call.override_asked)
            .await
            .map_err(Failed::from)?;
        Self::new(call, gathered)
    }

    fn new(call: &'a Call<'a>, gathered: Gathered) -> Result<Self, Box<Failed>> {
        let boxed = |error: Error| Box::new(Failed::from(error));
        let flags = call.session.given.at(&gathered.namespace);
        let wanted = wanted(
            call.action,
            call.name,
            &gathered.object,
            call.content,
            call.versions,
            &flags,
        )
        .map_err(boxed)?;
        if let Some(base) = call.base {
            super::refuse_unknown(&gathered.object, base.path).map_err(boxed)?;
        }
        if let Some(base) = call.base
            && !wanted.is_live
            && !base.is_made(&gathered.object)
        {
            return Err(boxed(
                Error::failed(format!(
                    "{} {} was not updated, because {base} changed while the command ran",
                    call.action.kind(),
                    call.name
                ))
                .note("Run the command again."),
            ));
        }
        let wanted = match call.joining {
            Some(joining) => wanted.joining(joining, &gathered.object),
            None => wanted,
        };
        Ok(Self {
            call,
            gathered,
            wanted,
            actor: access::UNKNOWN.to_owned(),
            consent_in_git: None,
            checkout: None,
        })
    }

    /// Looks up the caller's username. A failure is ignored, so that it cannot block an emergency.
    pub async fn identify(&mut self) {
        self.actor = access::actor(self.call.session).await;
    }

    async fn carry_out(&mut self, interrupt: Interrupt<'_>) -> Result<Finished, Box<Failed>> {
        match self.plan().await {
            WritePlan::Direct => self.direct().await,
            WritePlan::PullRequest(request) => Box::pin(self.through_git(&request)).await,
            WritePlan::Refused { message, .. } => Err(self.refused(message)),
            WritePlan::Override { then, .. } => {
                Box::pin(self.over(&then, interrupt, self.write())).await
            }
        }
    }

    /// The object's UID and generation.
    fn version(&self) -> [&Value; 2] {
        let metadata = &self.gathered.object["metadata"];
        [&metadata["uid"], &metadata["generation"]]
    }

    /// Plans the write. If a deletion takes two merges, checks that Git contains the first before
    /// proposing the second.
    pub async fn plan(&mut self) -> WritePlan {
        let plan = self.decide();
        if let WritePlan::PullRequest(request) = &plan
            && request.edit == Edit::RemoveDocument
            && self.call.action != Action::DeletePatch
        {
            let (call, gathered) = (self.call, &self.gathered);
            let opened = gitops::open(call.session, call.interactive, gathered, request).await;
            if let Ok(checkout) = opened {
                let (sources, object) =
                    (gitops::sources(gathered, request), gitops::object(gathered));
                let found = checkout.find(&sources, &object).await.ok();
                self.consent_in_git = found.map(|f| gitops::allow_delete().is_made(&f.value));
                self.checkout = Some(checkout);
            }
            return self.decide();
        }
        plan
    }

    fn decide(&self) -> WritePlan {
        let call = self.call;
        plan_write(
            &self
                .gathered
                .snapshot(call.action, self.consent_in_git, call.override_asked),
        )
    }

    fn words(&self) -> Words {
        words(self.call.action)
    }

    /// The object's kind and name, as in `TalosMachine m1`.
    fn object(&self) -> String {
        format!("{} {}", self.call.action.kind(), self.gathered.name)
    }

    fn record(&self, overridden: bool) -> AuditRecord {
        AuditRecord {
            actor: self.actor.clone(),
            action: self.call.action.audit(overridden),
            object: ObjectReference {
                kind: self.call.action.kind().to_owned(),
                namespace: self.gathered.namespace.clone(),
                name: self.gathered.name.clone(),
            },
            time: stamp(self.call.session.clock().now),
            pull_request: None,
            notice: None,
        }
    }

    /// Builds the failure for a refused plan.
    pub fn refused(&self, message: String) -> Box<Failed> {
        Box::new(Failed {
            patch: Some(self.by_hand(None)),
            offer: true,
            ..Failed::from(Error::refused(message))
        })
    }

    /// The result of the write itself, before anything is proposed.
    pub fn written(&self, written: Written) -> Finished {
        Finished {
            record: self.record(written == Written::Override),
            report: GitOpsReport::default(),
            written,
            proposal: None,
            patch: None,
            edit: None,
            offer: false,
        }
    }

    async fn direct(&self) -> Result<Finished, Box<Failed>> {
        if self.wanted.is_live {
            return Ok(self.already().await);
        }
        self.write()
            .await
            .map_err(|failed| Box::new(Failed::from(failed)))?;
        let mut finished = self.written(Written::Direct);
        self.add_timing(&mut finished).await;
        Ok(finished)
    }

    /// Proposes the change without writing to the cluster.
    ///
    /// # Errors
    /// If no pull request could be opened.
    pub async fn through_git(&self, request: &PullRequest) -> Result<Finished, Box<Failed>> {
        let proposed = match self.propose(request, false).await {
            Ok(proposed) => proposed,
            Err((why, patch)) => return Err(self.not_proposed(request.edit, &why, patch)),
        };
        let is_there = matches!(proposed.outcome, Some(Outcome::AlreadyInGit));
        if is_there && self.wanted.is_live && !is_deletion(self.call.action) {
            return Ok(self.written(Written::Already));
        }
        let mut finished = self.written(Written::No);
        finished.note(&format!("{}.", request.why));
        finished.add_proposal(request.edit, proposed);
        if let Some(note) = self.unpruned(request.edit) {
            finished.note(&note);
        }
        finished.offer = !self.wanted.is_live;
        Ok(finished)
    }

    fn not_proposed(&self, edit: Edit, why: &GitError, patch: Option<String>) -> Box<Failed> {
        let what = format!(
            "{} was not {}, and no pull request was opened: {why}",
            self.object(),
            self.words().written
        );
        let mut next = why.next().to_owned();
        match why {
            GitError::NotInGit(_) if edit == Edit::AddAllowDelete => {
                "If the manifest was already deleted from Git, add --override to remove the machine.".clone_into(&mut next);
            }
            GitError::CannotTell(_) if !self.call.session.is_dry() => {
                next = format!(
                    "{next}\n{}",
                    self.save(patch.as_deref(), Some(edit)).message
                );
            }
            _ => {}
        }
        let error = match why {
            GitError::Impossible(_) => Error::refused(format!("{what}\n{next}")),
            _ => Error::failed(what).note(next),
        };
        Box::new(Failed {
            patch: patch.or_else(|| Some(self.by_hand(Some(edit)))),
            offer: !self.wanted.is_live,
            ..Failed::from(error)
        })
    }
}
