//! Performs an override: checks the permission, writes the object, then brings the change to Git.
//!
//! The command reports whether a sync will revert the write, even if the pull request fails.

use ichor_gitops::forecast::{Forecast, InGit};

use super::{Failed, Finished, Interrupt, Run, Written};
use crate::actions::audit::GitResult;
use crate::actions::write::words::is_deletion;
use crate::actions::write::{Call, failure};
use crate::client::tracking;
use crate::plan::write::{Action, AfterWrite, Edit, WritePlan};
use crate::ui::error::Error;
use crate::ui::interrupt::Listening;
use crate::ui::io::Io;

const REMINDER: &str = "Warning: the sync is not paused. If it reverts the change, pause it as shown above and repeat the override.";

impl Run<'_> {
    pub(super) fn overrides(&self) -> bool {
        !self.wanted.is_live && matches!(self.decide(), WritePlan::Override { .. })
    }

    /// The forecast, if a sync is about to revert the override.
    pub fn imminent_revert(&self) -> Option<Forecast> {
        // Reading Git would delay the write. A field that the cluster lacks is not in Git either.
        let first = self.changes().first();
        let in_git = match first.map(|change| change.read(&self.gathered.object)) {
            Some(serde_json::Value::Null) => InGit::No,
            _ if self.gated.action() == Action::UpdatePatch => InGit::Yes,
            _ => InGit::Unknown,
        };
        let forecast = self.forecast(in_git);
        (self.overrides() && !self.gated.session.is_dry() && forecast.is_imminent())
            .then_some(forecast)
    }

    /// Warns of an imminent revert before the write. Returns whether the user has yet to accept that risk.
    pub fn warn_of_imminent_revert(&mut self, io: &mut Io<'_>) -> bool {
        // A document contains the forecast, and an approval has already shown it.
        let is_wanted = io.is_text() && !matches!(self.gated.call, Call::ConfirmFingerprint(_));
        if let Some(forecast) = self.imminent_revert().filter(|_| is_wanted) {
            io.note(&self.notice(&forecast));
            self.has_warned = true;
        }
        self.has_warned && !self.gated.is_revert_accepted
    }

    /// Overrides the object by running `write`, then proposes the change. `write` does not start
    /// if the object already has the change. Call [`Self::check_permissions`] first.
    /// Fails if the write fails, or the user interrupts.
    pub async fn over(
        &self,
        then: &AfterWrite,
        mut interrupt: Interrupt<'_>,
        write: impl Future<Output = Result<(), Error>>,
    ) -> Result<Finished, Box<Failed>> {
        let mut finished = if self.wanted.is_live {
            self.already().await
        } else {
            self.write_override(&mut interrupt, write).await?
        };
        let request = match then {
            AfterWrite::Propose(request) => request,
            AfterWrite::LeavePatch { notice } => {
                finished.record.git = Some(GitResult::Manual);
                finished.note(&format!("{notice}."));
                self.hand_over(&mut finished, None, None);
                return Ok(finished);
            }
        };
        match unless(&mut interrupt, self.propose(request, true)).await {
            Some(Ok((proposed, forecast))) => {
                finished.add_proposal(request.edit, proposed);
                match forecast {
                    Some(forecast) => self.warn_of_revert(&mut finished, forecast),
                    None if !is_deletion(self.gated.action()) => finished
                        .note("A sync of the latest Git revision will not revert the change."),
                    None => finished.note(&format!(
                        "A sync of the current revision will not recreate {}.",
                        self.object()
                    )),
                }
            }
            Some(Err((why, patch))) => {
                finished.record.git = Some(GitResult::from(&why));
                finished.note(&format!("No pull request was opened: {why}."));
                finished.note(why.next());
                if !why.is_permanent()
                    && is_deletion(self.gated.action())
                    && !self.gated.session.is_dry()
                {
                    finished.note(&format!(
                        "You can run the command again while {} still exists in the cluster. Once it is gone, open the pull request manually.",
                        self.object()
                    ));
                }
                self.hand_over(&mut finished, patch, Some(request.edit));
            }
            None if self.gated.session.is_dry() => {
                return Err(Error::interrupted().into());
            }
            None => {
                self.hand_over(&mut finished, None, Some(request.edit));
                return Err(interrupted(format!(
                    "Interrupted: {} was {} in the cluster, but the pull request may not have been opened. While the object exists, you can run the command again to open one.\n{}",
                    self.object(),
                    self.words().written,
                    finished.record.notice.unwrap_or_default()
                )));
            }
        }
        Ok(finished)
    }

    async fn write_override(
        &self,
        interrupt: &mut Interrupt<'_>,
        write: impl Future<Output = Result<(), Error>>,
    ) -> Result<Finished, Box<Failed>> {
        let (gated, session) = (self.gated, self.gated.session);
        let receipts = session.override_receipts();
        let Some(written) = unless(interrupt, write).await else {
            return Err(interrupted(format!(
                "Interrupted: {} may or may not have been {}; no pull request was opened.\n{}",
                self.object(),
                self.words().written,
                failure::retry_advice(session, gated.action(), gated.name)
            )));
        };
        written?;
        let mut finished = self.written(Written::Override);
        if !session.is_dry() {
            // The webhook fails closed for this deletion, so an agent has seen any that succeeds.
            let confirmed =
                gated.action() == Action::DeleteMachine || session.override_receipts() > receipts;
            finished.record.agent_confirmed = Some(confirmed);
            if !confirmed {
                finished.note(&format!(
                    "Warning: no Ichor agent confirmed the override of {}. An override made while no agent is running is recorded only in the API server's audit log, not in Events or the override list. To check the agent:\n  kubectl ichor doctor{}",
                    self.object(),
                    session.given.at(&self.gathered.namespace)
                ));
            }
        }
        self.add_timing(&mut finished).await;
        Ok(finished)
    }

    /// Gives the user the change that did not reach Git, and the revert warning.
    fn hand_over(&self, finished: &mut Finished, patch: Option<String>, edit: Option<Edit>) {
        if self.gated.session.is_dry() {
            finished.patch = patch.or_else(|| Some(self.by_hand(edit)));
        } else {
            let saved = self.save(patch.as_deref(), edit);
            finished.note(&saved.message);
            finished.record.saved_change = saved.path;
        }
        self.warn_of_revert(finished, self.forecast(InGit::Unknown));
    }

    fn notice(&self, forecast: &Forecast) -> String {
        tracking::notice(self.gated.session, forecast, Forecast::notice)
    }

    fn warn_of_revert(&self, finished: &mut Finished, forecast: Forecast) {
        if self.has_warned && forecast.is_imminent() {
            finished.note(REMINDER);
        } else {
            finished.note(&self.notice(&forecast));
        }
        if forecast.switches.iter().any(|switch| switch.is_paused) {
            let list = format!("kubectl ichor override list{}", self.gated.session.here());
            finished.note(&format!(
                "After the merge, to see how to resume the sync:\n  {list}"
            ));
        }
        finished.record.revert = Some(forecast);
    }
}

fn interrupted(state: String) -> Box<Failed> {
    Box::new(Failed {
        state: Some(state),
        ..Failed::from(Error::interrupted())
    })
}

/// Returns the result of `work`, or `None` if the user interrupts first.
async fn unless<T>(interrupt: &mut Interrupt<'_>, work: impl Future<Output = T>) -> Option<T> {
    let _listening = Listening::begin();
    tokio::select! {
        biased;
        () = interrupt.as_mut() => None,
        done = work => Some(done),
    }
}
