//! Removes a machine according to its write plan: directly, through two pull requests, or with
//! override.

use ichor_api::TalosMachine;

use super::{Afterward, Remove};
use crate::actions::update::replaced;
use crate::actions::write::flow::{Failed, Finished, GatedWrite, Run, Written};
use crate::actions::write::{Call, failure};
use crate::plan::judge::is_unadopted;
use crate::plan::write::{Action, Edit, WritePlan};
use crate::ui::error::{Error, exit};
use crate::ui::interrupt;
use crate::ui::io::Io;

const ACTION: Action = Action::DeleteMachine;

impl Remove<'_> {
    pub(super) fn gated(&self) -> GatedWrite<'_> {
        GatedWrite::new(self.session, Call::DeleteMachine, &self.name)
    }

    /// Carries out the write plan. `confirmed` means that the user has already confirmed this
    /// removal.
    pub(super) async fn decided(
        &self,
        machine: TalosMachine,
        gated: GatedWrite<'_>,
        confirmed: bool,
        io: &mut Io<'_>,
    ) -> Result<u8, Error> {
        let mut run = Box::pin(Run::identified(&gated)).await?;
        let uid = run.gathered.object["metadata"]["uid"].as_str();
        if uid != machine.metadata.uid.as_deref() {
            return Err(replaced("TalosMachine", &self.name));
        }
        let plan = Box::pin(run.plan()).await;
        let what = format!(
            "The {} {} in cluster {} ({})",
            machine.spec.role, self.name, machine.spec.cluster_ref.name, self.session.place
        );
        let fate = if is_unadopted(&machine) {
            "was never approved, so only its TalosMachine will be deleted"
        } else {
            "will be drained, removed from the cluster and WIPED"
        };
        match plan {
            WritePlan::Direct => {
                run.check_direct().await?;
                let then = if self.args.afterward == Afterward::JoinsAgain {
                    " Ichor then reinstalls the machine into the same cluster."
                } else {
                    ""
                };
                let question = format!("{what} {fate}.{then}");
                self.confirm(io, &question, &self.name)?;
                Box::pin(self.direct(machine, &run, io)).await
            }
            WritePlan::Refused { message, .. } => {
                let refused = Err(run.refused(message));
                Box::pin(self.ended(machine, gated, refused, false, io)).await
            }
            WritePlan::PullRequest(request) => {
                let what = match request.edit {
                    Edit::AddAllowDelete => format!(
                        "{}.\nThis command opens the first pull request. {what} is not affected yet.",
                        request.why
                    ),
                    _ => format!(
                        "This command opens pull request 2 of 2, which deletes the manifest. {what} {fate} once that is merged and synced."
                    ),
                };
                self.confirm(io, &what, &self.name)?;
                let proposed = Box::pin(run.through_git(&request)).await;
                Box::pin(self.ended(machine, gated, proposed, true, io)).await
            }
            WritePlan::Override { then } => {
                run.check_permissions().await?;
                if run.warn_of_imminent_revert(io) || !confirmed {
                    let warning =
                        format!("{what} {fate} immediately, without waiting for a review in Git.");
                    self.confirm(io, &warning, &self.name)?;
                }
                let deleting = async {
                    match self.mark_and_delete(machine.clone(), io).await {
                        Ok(_) => Ok(()),
                        Err(error) => {
                            Err(failure::told(self.session, error, ACTION, &self.name).await)
                        }
                    }
                };
                let mut interrupt = std::pin::pin!(interrupt::pressed());
                let done = Box::pin(run.over(&then, interrupt.as_mut(), deleting)).await;
                Box::pin(self.ended(machine, gated, done, true, io)).await
            }
        }
    }

    /// Removes a machine that is not managed from Git.
    async fn direct(
        &self,
        machine: TalosMachine,
        run: &Run<'_>,
        io: &mut Io<'_>,
    ) -> Result<u8, Error> {
        let machine = self.mark_and_delete(machine, io).await?;
        let record = std::future::ready(run.written(Written::Direct).record);
        if !io.result(record, [&machine]).await? {
            let result = match (self.session.is_dry(), self.args.queue) {
                (true, _) => "would be removed",
                (false, true) => "is queued for removal",
                (false, false) => "is being removed",
            };
            io.out_lines([self.result_line(result)]);
        }
        self.follow(&machine, io).await
    }

    /// Prints the result, then offers an override or watches the removal that started.
    async fn ended(
        &self,
        machine: TalosMachine,
        mut gated: GatedWrite<'_>,
        ended: Result<Finished, Box<Failed>>,
        confirmed: bool,
        io: &mut Io<'_>,
    ) -> Result<u8, Error> {
        let code = gated.show(&ended, io)?;
        if gated.offer_override(&ended, io).await {
            return Box::pin(self.decided(machine, gated, confirmed, io)).await;
        }
        if !matches!(&ended, Ok(finished) if finished.written == Written::Override) {
            return Ok(code);
        }
        match self.follow(&machine, io).await? {
            exit::DONE => Ok(code),
            followed => Ok(followed),
        }
    }

    /// Opens the pull request for a removal that is already in progress. This is needed if the pull
    /// request failed after an override, or if the TalosMachine was deleted by other means.
    pub(super) async fn propose_again(&self, io: &mut Io<'_>) -> Result<u8, Error> {
        let gated = self.gated();
        let mut run = Box::pin(Run::identified(&gated)).await?;
        let WritePlan::Override { then } = run.plan().await else {
            // The machine is not managed from Git, so there is nothing to propose.
            io.document(&run.written(Written::Already).record)?;
            return Ok(exit::DONE);
        };
        let mut interrupt = std::pin::pin!(interrupt::pressed());
        // The deletion has already been requested, so there is nothing to write.
        let nothing = std::future::ready(Ok(()));
        let ended = Box::pin(run.over(&then, interrupt.as_mut(), nothing)).await;
        gated.show(&ended, io)
    }
}
