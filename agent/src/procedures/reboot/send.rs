//! The Talos call of a reboot or shutdown.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::{BlockedReason, IntentStep};
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_api::operation::{NodeAction, NodeOperation, RebootMode};
use ichor_lock::Permit;
use ichor_talos::{CallError, TalosClient};

use super::decide::{Seen, Step, next};
use super::observe::{Observed, observe};
use super::state::State;
use crate::engine::clearance::Clearance;
use crate::engine::rollout::Checkpoint;
use crate::engine::send::{Rechecked, Request, Unsent};
use crate::engine::steps::Run;
use crate::runtime::context::Context;

pub(super) struct EndBoot;

impl Request for EndBoot {
    type State = State;
    type Observed = Observed;
    type Ready = (TalosClient, NodeOperation);
    type Response = ();

    fn step(&self, before: &Observed) -> IntentStep {
        if before.snapshot.shutdown {
            IntentStep::Shutdown
        } else {
            IntentStep::Reboot
        }
    }

    fn machine(observed: &Observed) -> Option<&TalosMachine> {
        observed.machine.as_ref()
    }

    fn begin(&self, before: &Observed, intent: &mut Intent, status: &mut TalosMachineStatus) {
        address(before, intent);
        intent.reboot = !before.snapshot.shutdown;
        if let Some(mut record) = before.baseline.clone() {
            record.boot_id.clone_from(&intent.boot_id);
            status.recovery = Some(record);
        }
        // The operation that boots an image also verifies it, unless it then returns from that image.
        let is_return = before.operation.return_to().is_some();
        if let Some(record) = status.installation.as_mut().filter(|record| {
            intent.reboot && record.is_pending() && (record.rollback || !is_return)
        }) {
            record.operation_uid = before.operation.metadata.uid.clone().unwrap_or_default();
        }
    }

    fn withdraw(before: &Observed, _: &Unsent, status: &mut TalosMachineStatus) {
        status.recovery = Self::machine(before).and_then(|m| m.status.as_ref()?.recovery.clone());
    }

    async fn recheck(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        before: &Observed,
    ) -> Rechecked<Observed, Self::Ready> {
        let (now, client) = confirm(ctx, run, before, Step::Send).await?;
        let mut request = now.orders.request.clone();
        if Self::machine(&now).is_some_and(|machine| machine.pending_installation().is_some()) {
            // An image that runs after kexec may still fail to boot from the firmware.
            request.mode = Some(RebootMode::PowerCycle);
        }
        Ok((now, client.map(|client| (client, request))))
    }

    fn clearance<'o>(_: &Observed, now: &'o Observed) -> Clearance<'o> {
        now.checked.as_ref().into()
    }

    async fn call(
        (client, request): Self::Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> Result<(), CallError> {
        if request.action == NodeAction::Shutdown {
            client.shutdown(permit, timeout).await
        } else if request.mode == Some(RebootMode::PowerCycle) {
            client.power_cycle(permit, timeout).await
        } else {
            client.reboot(permit, timeout).await
        }
    }
}

/// Records the machine and the boot that the call is meant for.
pub(super) fn address(before: &Observed, intent: &mut Intent) {
    if let Seen::Machine(answer) = &before.snapshot.seen {
        intent.node_id = Some(answer.node_id.clone());
        intent.boot_id = Some(answer.boot_id.clone());
    }
    intent.hardware_uuid = before
        .machine
        .as_ref()
        .and_then(|m| m.identity().hardware_uuid);
}

/// Observes again, and returns the connection if the decision is still `step` in the same boot.
pub(super) async fn confirm(
    ctx: &Context,
    run: &mut Run<State>,
    before: &Observed,
    step: Step,
) -> Rechecked<Observed, TalosClient> {
    let mut now = Box::pin(observe(ctx, &before.rollout, &before.snapshot.machine, run)).await?;
    if let Some(why) = now.orders.call_waits.clone() {
        return Ok((now, Err(Unsent::Changed(why))));
    }
    let displaced = now
        .rollout
        .gives_way(ctx, now.subject(), Checkpoint::Call)
        .await;
    if let Some(why) = displaced {
        return Ok((now, Err(Unsent::Refused(BlockedReason::Yielded, why))));
    }
    now.snapshot.intent = None;
    now.snapshot.lock_held = true;
    let decision = next(&now.snapshot);
    let ready = match (&before.snapshot.seen, &now.snapshot.seen) {
        (Seen::Machine(before), Seen::Machine(answer))
            if decision == step && before.boot_id == answer.boot_id =>
        {
            now.talos.take().ok_or_else(|| {
                Unsent::Changed("the agent has no connection to the machine".to_owned())
            })
        }
        _ => Err(Unsent::Changed(format!(
            "the cluster changed just before the request was to be sent; the next step is now {decision:?}"
        ))),
    };
    Ok((now, ready))
}
