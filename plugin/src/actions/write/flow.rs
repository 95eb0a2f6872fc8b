//! Runs one change according to its write plan: directly, as a pull request, or with override.

mod description;
mod overriding;
mod permissions;
mod proposal;
mod timing;
mod upgrade_effect;
mod write;

use std::pin::Pin;

use serde_json::Value;

use super::gather::Gathered;
use super::words::{Words, is_deletion, words};
use super::{Call, Wanted, gitops};
use crate::actions::audit::{AuditRecord, GitResult};
use crate::actions::start::WithPatch;
use crate::client::access;
use crate::client::consent::Consent;
use crate::client::session::Session;
use crate::git::{Change, Checkout, Error as GitError, Outcome};
use crate::plan::write::{Action, Edit, PullRequest, WritePlan, plan_write};
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::watch::wait::Attempts;

/// Completes when the user interrupts. It is polled only once an override starts writing. Before
/// that there is no partial state to report, and Ctrl-C exits the program as usual.
pub type Interrupt<'i> = Pin<&'i mut dyn Future<Output = ()>>;

/// A change to one object, which Git may manage.
#[derive(Clone, Copy)]
pub struct GatedWrite<'a> {
    pub session: &'a Session,
    pub call: Call<'a>,
    pub name: &'a str,
    /// Whether to write before Git has the change.
    pub overridden: bool,
    /// `--start`.
    pub start: Option<&'a WithPatch>,
    /// The change in the user's terms, for the pull request. Empty if the fields say it all.
    pub summary: &'a str,
    /// Whether the change takes back an earlier one.
    pub is_undo: bool,
    /// Whether the user has accepted the risk of a revert, together with the offer of an override.
    pub is_revert_accepted: bool,
}

impl<'a> GatedWrite<'a> {
    pub fn new(session: &'a Session, call: Call<'a>, name: &'a str) -> Self {
        Self {
            session,
            call,
            name,
            overridden: session.overridden,
            start: None,
            summary: "",
            is_undo: false,
            is_revert_accepted: false,
        }
    }

    pub fn action(&self) -> Action {
        self.call.action()
    }

    /// Reads the inputs of a dry run, so that a command can read them together with its preview.
    /// A real write reads them after the user's confirmation. The write itself reports a failed read.
    pub async fn read_ahead(&self) -> Option<Run<'_>> {
        if !self.session.is_dry() {
            return None;
        }
        Box::pin(Run::identified(self)).await.ok()
    }

    /// Performs the write. After a conflict, reads the object and plans the write again, provided
    /// that only its status and metadata changed. A changed spec could change the meaning of the
    /// request. A failure has written nothing, unless its `error` or `state` reports otherwise.
    pub(super) async fn run(
        &self,
        ahead: Option<Run<'_>>,
        io: &mut Io<'_>,
        mut interrupt: Interrupt<'_>,
    ) -> Result<Finished, Box<Failed>> {
        let mut run = match ahead {
            Some(run) => run,
            None => Box::pin(Run::identified(self)).await?,
        };
        run.check_permissions().await?;
        if run.warn_of_imminent_revert(io) && self.may_ask(io) {
            let question = "Pause the sync in another terminal first. Continue with the override?";
            self.session.obtain(Consent::Optional(question), io)?;
            run.gathered.owner = Run::begin(self).await?.gathered.owner;
        }
        let mut attempts = Attempts::default();
        loop {
            match run.carry_out(interrupt.as_mut()).await {
                Err(failed) if failed.error.is_conflict() && attempts.again().await => {
                    let again = Run::begin(self).await?;
                    // A repeated request conflicts with itself if the first response was lost.
                    let is_done = again.wanted.is_live && again.version()[0] == run.version()[0];
                    if again.version() != run.version() && !is_done {
                        return Err(failed);
                    }
                    (run.gathered, run.wanted) = (again.gathered, again.wanted);
                }
                ended => return ended,
            }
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
        match self.record.git {
            Some(GitResult::CannotTell) => exit::ERROR,
            _ => exit::DONE,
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

impl From<Error> for Box<Failed> {
    fn from(error: Error) -> Self {
        Self::new(error.into())
    }
}

/// A gated write with all the inputs for its plan. `remove` writes in another way, and so calls the
/// steps individually.
pub struct Run<'a> {
    gated: &'a GatedWrite<'a>,
    pub gathered: Gathered,
    wanted: Wanted,
    actor: String,
    consent_in_git: Option<bool>,
    /// The checkout of the repository, if it has already been opened.
    checkout: Option<Checkout>,
    /// Whether the user has seen the warning of an imminent revert.
    has_warned: bool,
}

impl<'a> Run<'a> {
    /// Reads the object and its GitOps state. Fails if that state does not allow the change.
    pub async fn begin(gated: &'a GatedWrite<'a>) -> Result<Self, Error> {
        let gathered = Gathered::read(gated.session, gated.action(), gated.name, gated.overridden);
        let gathered = Box::pin(gathered).await?;
        Ok(Self {
            gated,
            wanted: gated.call.wanted(gated.name, &gathered.object)?,
            gathered,
            actor: access::UNKNOWN.to_owned(),
            consent_in_git: None,
            checkout: None,
            has_warned: false,
        })
    }

    /// Like [`Self::begin`], with the caller's username. An unknown name cannot block an emergency.
    pub async fn identified(gated: &'a GatedWrite<'a>) -> Result<Self, Error> {
        let (run, actor) = tokio::join!(Self::begin(gated), access::actor(gated.session));
        Ok(Self { actor, ..run? })
    }

    async fn carry_out(&mut self, interrupt: Interrupt<'_>) -> Result<Finished, Box<Failed>> {
        match self.plan().await {
            WritePlan::Direct => self.direct().await,
            WritePlan::PullRequest(request) => Box::pin(self.through_git(&request)).await,
            WritePlan::Refused { message, .. } => Err(self.refused(message)),
            WritePlan::Override { then } => {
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
            && self.gated.action() != Action::DeletePatch
        {
            let (gated, gathered) = (self.gated, &self.gathered);
            let opened = gitops::open(gated.session, gathered, request).await;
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
        let (action, overridden) = (self.gated.action(), self.gated.overridden);
        let gathered = &self.gathered;
        plan_write(&gathered.snapshot(action, self.consent_in_git, overridden))
    }

    fn words(&self) -> Words {
        words(self.gated.action())
    }

    /// The fields that the write sets. Empty for a deletion.
    fn changes(&self) -> &[Change] {
        self.wanted.write.changes()
    }

    /// The object's kind and name, as in `TalosMachine m1`.
    fn object(&self) -> String {
        format!("{} {}", self.gated.action().kind(), self.gathered.name)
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
        let (gated, actor) = (self.gated, self.actor.clone());
        let action = gated.action().audit(written == Written::Override);
        let kind = gated.action().kind();
        Finished {
            record: AuditRecord::new(gated.session, actor, &action, kind, gated.name),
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
        self.write().await?;
        let mut finished = self.written(Written::Direct);
        self.add_timing(&mut finished).await;
        Ok(finished)
    }

    /// Proposes the change without writing to the cluster.
    pub async fn through_git(&self, request: &PullRequest) -> Result<Finished, Box<Failed>> {
        let proposed = match self.propose(request, false).await {
            Ok((proposed, _)) => proposed,
            Err((why, patch)) => return Err(self.not_proposed(request.edit, &why, patch)),
        };
        let is_there = matches!(proposed.outcome, Some(Outcome::AlreadyInGit));
        if is_there && self.wanted.is_live && !is_deletion(self.gated.action()) {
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
            GitError::CannotTell(_) if !self.gated.session.is_dry() => {
                let saved = self.save(patch.as_deref(), Some(edit));
                next = format!("{next}\n{}", saved.message);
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
