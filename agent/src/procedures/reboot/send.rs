//! Connects reboots and shutdowns to the engine, and makes their Talos call.

use ichor_api::conditions::BlockedReason;
use ichor_api::machine::Intent;
use ichor_api::{TalosMachine, TalosOperation};
use ichor_lock::{DisruptiveLock, Operation, Permit};
use ichor_talos::{CallError, TalosClient};

use super::decide::{Seen, Step, next};
use super::observe::{Gathered, gather};
use super::{lock_operation, perform};
use crate::engine::intent::new_intent;
use crate::engine::memory::Memory;
use crate::engine::send::{Looked, Pass, Procedure, Unsent};
use crate::engine::{GatherError, Outcome, PassError, lock};
use crate::runtime::context::Context;

/// One machine after the other.
pub(super) struct Reboot<'a>(pub &'a TalosOperation);

impl Procedure for Reboot<'_> {
    type Gathered = Gathered;
    type Step = Step;
    type Call = ();
    type Ready = (TalosClient, bool);
    type Answer = ();

    fn operation(&self) -> Operation {
        lock_operation(self.0)
    }

    async fn gather(&self, ctx: &Context, memory: &mut Memory) -> Result<Gathered, GatherError> {
        Box::pin(gather(ctx, self.0, memory)).await
    }

    fn next(gathered: &Gathered) -> Step {
        next(&gathered.snapshot)
    }

    fn can_reuse(step: &Step) -> bool {
        // Before the call everything is read once more.
        matches!(step, Step::Forfeit | Step::Send)
    }

    async fn perform(
        &self,
        ctx: &Context,
        memory: &mut Memory,
        mut gathered: Gathered,
        step: Step,
    ) -> Result<Pass<Gathered>, PassError> {
        let readies = matches!(step, Step::Drain | Step::Forfeit);
        let outcome = Box::pin(perform(ctx, memory, &mut gathered, step)).await?;
        if readies && outcome == Outcome::Again {
            gathered.snapshot.drained = memory.drained;
            gathered.snapshot.drain = memory.drain.clone();
            gathered.snapshot.forfeit_tried = memory.forfeit_tried;
            return Ok(Pass::Continue(Box::new(gathered)));
        }
        Ok(outcome.into())
    }

    async fn gone(&self, ctx: &Context, memory: &mut Memory) -> Outcome {
        let cluster = &self.0.spec.cluster_ref.name;
        let _ = lock::release(ctx, cluster, &self.operation(), memory).await;
        Outcome::Gone
    }

    fn machine(gathered: &Gathered) -> Option<&TalosMachine> {
        gathered.machine.as_ref()
    }

    fn intent(&self, ctx: &Context, lock: &DisruptiveLock, gathered: &Gathered, (): &()) -> Intent {
        let answer = match &gathered.snapshot.seen {
            Seen::Machine(answer) => Some(answer.as_ref()),
            _ => None,
        };
        let machine = gathered.machine.as_ref().map(TalosMachine::identity);
        let word = self.0.spec.operation().unwrap_or_default();
        let within = ctx.settings.reset_deadline;
        Intent {
            hardware_uuid: machine.and_then(|machine| machine.hardware_uuid),
            reboot: !gathered.snapshot.shutdown,
            ..new_intent(ctx, lock, &self.operation(), word, within, answer)
        }
    }

    async fn look_again(
        &self,
        ctx: &Context,
        memory: &mut Memory,
        before: &Gathered,
        (): &(),
    ) -> Looked<Self> {
        let mut now = Box::pin(gather(ctx, self.0, memory)).await?;
        now.snapshot.intent = None;
        now.snapshot.lock_held = true;
        let ready = match (
            &before.snapshot.seen,
            &now.snapshot.seen,
            next(&now.snapshot),
        ) {
            (Seen::Machine(before), Seen::Machine(answer), Step::Send)
                if before.boot_id == answer.boot_id =>
            {
                let client = now.talos.take();
                let ready = client.map(|client| (client, now.snapshot.shutdown));
                ready.ok_or_else(|| "the agent has no connection to the machine".to_owned())
            }
            (_, _, decision) => Err(format!(
                "the final check changed the next step to {decision:?}"
            )),
        };
        Ok((now, ready.map_err(Unsent::Changed)))
    }

    async fn call(
        &self,
        ctx: &Context,
        (client, shutdown): Self::Ready,
        permit: Permit<'_>,
        (): &(),
    ) -> Result<(), CallError> {
        let within = ctx.settings.reset_deadline;
        let told = if shutdown {
            client.shutdown(permit, within).await
        } else {
            client.reboot(permit, within).await
        };
        told.map(drop)
    }

    fn refused((): &(), error: &CallError) -> Option<BlockedReason> {
        let silent = matches!(error, CallError::Unreachable(_));
        (!silent).then_some(BlockedReason::NodeUnreachable)
    }

    fn point((): &()) -> &'static str {
        "reboot"
    }
}
