//! The Talos calls of a removal: leaving etcd and resetting.

use std::time::Duration;

use ichor_api::conditions::{BlockedReason, IntentStep, RemovalStep};
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_api::{TalosMachine, names};
use ichor_lock::Permit;
use ichor_talos::{
    CallError, MemberId, Partitions, ResetRequest, ResetStart, ResetWatch, TalosClient,
};
use tokio::time::sleep;

use super::decide::next;
use super::facts::{Call, ClusterState, same_boot};
use super::members::listed_members;
use super::observe::{Observed, observe, observe_intent};
use super::report::{call_begins, call_taken_back};
use super::state::State;
use super::step::Step;
use crate::engine::Outcome;
use crate::engine::clearance::Clearance;
use crate::engine::procedure::Pass;
use crate::engine::send::{Rechecked, Request, Unsent, send};
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::runtime::key::Key;
use crate::status::removal::{begin, finish, set_blocked, set_progressing};
use crate::status::write;

/// A call and its connection.
pub enum Ready {
    Leave(TalosClient),
    Remove(TalosClient, MemberId),
    Reset(TalosClient, ResetRequest),
}

impl Request for Call {
    type State = State;
    type Observed = Observed;
    type Ready = Ready;
    /// For a reset, its actor ID and a watch on the machine's events.
    type Response = Option<(String, Option<ResetWatch>)>;

    fn step(&self, _: &Observed) -> IntentStep {
        match self {
            Self::LeaveEtcd { .. } => IntentStep::LeaveEtcd,
            Self::RemoveMember { .. } => IntentStep::RemoveMember,
            Self::Reset { .. } => IntentStep::Reset,
        }
    }

    fn machine(observed: &Observed) -> Option<&TalosMachine> {
        Some(&observed.machine)
    }

    fn begin(&self, before: &Observed, intent: &mut Intent, status: &mut TalosMachineStatus) {
        let answer = before.snapshot.target.answer();
        intent.node_id = answer.map(|a| a.node_id.clone());
        intent.boot_id = answer.map(|a| a.boot_id.clone());
        intent.hardware_uuid = before.machine.identity().hardware_uuid;
        match self {
            Self::LeaveEtcd { member_id } | Self::RemoveMember { member_id } => {
                intent.member_id = Some(names::format_etcd_id(*member_id));
            }
            Self::Reset { wipe, reboot } => (intent.wipe, intent.reboot) = (wipe.clone(), *reboot),
        }
        call_begins(status, before.machine.metadata.generation, self);
    }

    fn withdraw(before: &Observed, why: &Unsent, status: &mut TalosMachineStatus) {
        call_taken_back(status, before.machine.status.as_ref());
        if let Unsent::Refused(reason, why) = why {
            let message = format!("{why}. The agent keeps retrying");
            let generation = before.machine.metadata.generation;
            set_blocked(status, generation, *reason, &message);
        }
    }

    async fn recheck(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        before: &Observed,
    ) -> Rechecked<Observed, Self::Ready> {
        let mut now = Box::pin(observe(ctx, &Key::of(&before.machine), run)).await?;
        now.snapshot.lock_held = true;
        now.snapshot.intent = None;
        now.snapshot.forfeit_tried = true;
        let ready = ready(ctx, before, &now, self);
        Ok((now, ready))
    }

    fn clearance<'o>(_: &Observed, now: &'o Observed) -> Clearance<'o> {
        match now.snapshot.governing {
            ClusterState::TeardownReset { .. } => Clearance::Teardown,
            _ => now.checked.as_ref().into(),
        }
    }

    async fn call(
        ready: Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> Result<Self::Response, CallError> {
        let left = match ready {
            Ready::Leave(client) => client.leave_etcd(permit, timeout).await,
            Ready::Remove(client, member) => client.remove_member(permit, member, timeout).await,
            Ready::Reset(client, request) => {
                // Open the watch before the call, to catch an event that the reset did not start.
                let watch = ResetWatch::open(&client).await.ok();
                let actor = client.reset(permit, &request, timeout).await?;
                return Ok(Some((actor, watch)));
            }
        };
        match left {
            // Already removed. The remaining members' list confirms the outcome.
            Err(error) if error.is_member_not_found() => Ok(None),
            left => left.map(|()| None),
        }
    }

    fn refused(&self, error: &CallError) -> Option<BlockedReason> {
        Some(match (self, error) {
            (Call::LeaveEtcd { .. } | Call::RemoveMember { .. }, _) => BlockedReason::LeaveFailed,
            (_, CallError::Unreachable(_)) => BlockedReason::NodeUnreachable,
            _ => BlockedReason::ResetFailed,
        })
    }
}

/// Prepares `call` if the latest observation still leads to it.
fn ready(ctx: &Context, before: &Observed, now: &Observed, call: &Call) -> Result<Ready, Unsent> {
    let decision = next(&now.snapshot);
    if decision != Step::Send(call.clone()) {
        return Err(Unsent::Changed(format!(
            "the cluster changed just before the request was to be sent; the next step is now {decision:?}"
        )));
    }
    if !same_boot(&before.snapshot.target, &now.snapshot.target) {
        return Err(Unsent::Changed(
            "the machine rebooted just before the request was to be sent".to_owned(),
        ));
    }
    // Use the connection on which the machine was identified.
    let own = now.talos.clone();
    let ready = match call {
        Call::LeaveEtcd { .. } => own.map(Ready::Leave),
        Call::RemoveMember { member_id } => {
            survivor(ctx, now).map(|client| Ready::Remove(client, MemberId(*member_id)))
        }
        Call::Reset { wipe, reboot } => {
            let partitions = Partitions::new(wipe.clone()).map_err(|error| {
                let why = format!(
                    "the reset was not sent because the machine reports an invalid partition: {error}"
                );
                Unsent::Refused(BlockedReason::Held, why)
            })?;
            let request = ResetRequest {
                partitions,
                reboot: *reboot,
            };
            own.map(|client| Ready::Reset(client, request))
        }
    };
    ready.ok_or_else(|| {
        let why = format!(
            "{} was not sent because no other healthy control plane is available to receive it",
            call.step(now)
        );
        Unsent::Refused(BlockedReason::EtcdUnreachable, why)
    })
}

pub(super) async fn send_call(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &Observed,
    call: Call,
) -> Result<Pass<Observed>, PassError> {
    // A shutdown also waits while the reset's events are followed.
    let _in_flight = ctx.calls.token();
    let sent = send(ctx, run, &call, observed).await?;
    let (mut now, answer) = match sent {
        Ok(sent) => sent,
        Err(Unsent::Changed(_)) => return Ok(Outcome::Again.into()),
        Err(Unsent::Refused(reason, _)) => {
            ctx.metrics.count_blocked(reason.as_str());
            run.release(ctx).await;
            return Ok(Outcome::After(ctx.settings.retry).into());
        }
    };
    let Some(Some((actor, watch))) = answer else {
        return Ok(Outcome::Again.into());
    };
    let intent_key = run.intents.accepted.clone().unwrap_or_default();
    if let Some(watch) = watch {
        follow_reset(ctx, run, watch, &actor, &intent_key).await;
    }
    let generation = now.machine.metadata.generation;
    let written = write(&ctx.client, &now.machine, |status| {
        // This is the only evidence of the wipe if the machine stays off.
        let stopped = run.state.seen_stopping.as_ref() == Some(&intent_key);
        if let Some(intent) = &mut status.intent {
            intent.services_stopped = stopped;
        }
        finish(status, RemovalStep::Reset);
        begin(status, RemovalStep::Confirm);
        let message =
            "the reset was accepted; waiting for the machine to come back in maintenance mode";
        set_progressing(status, generation, RemovalStep::Confirm, message);
    })
    .await?;
    failpoint::hit("reset-after-services-stopped");
    now.snapshot.intent = observe_intent(ctx, run, &written, ctx.clock.now()).await?;
    Ok(Pass::Continue(Box::new(now.with_machine(written))))
}

/// How long a shutdown waits to see a reset stop the machine's services.
const STOPPING_ENDS_WITHIN: Duration = Duration::from_secs(60);

/// Follows the machine's events to learn whether the reset started and how far it got.
async fn follow_reset(
    ctx: &Context,
    run: &mut Run<State>,
    mut watch: ResetWatch,
    actor: &str,
    intent_key: &str,
) {
    use ichor_talos::events::ResetProgress;
    match watch
        .started(Some(actor), ctx.settings.reset_deadline)
        .await
    {
        ResetStart::Locked(notice) => {
            tracing::warn!(notice, "Talos did not start the reset");
            run.state.locked_out = Some(intent_key.to_owned());
        }
        ResetStart::Started => tokio::select! {
            // Keep watching during shutdown, because the next leader cannot see this event.
            () = async { ctx.stopping.cancelled().await; sleep(STOPPING_ENDS_WITHIN).await } => {}
            progress = watch.services_stopping(actor, ctx.settings.wipe_wait) => {
                if progress == ResetProgress::ServicesStopping {
                    run.state.seen_stopping = Some(intent_key.to_owned());
                }
            }
        },
        ResetStart::NotSeen => {}
        ResetStart::Failed(why) => {
            tracing::warn!(
                why,
                "the reset failed; the machine reboots without being wiped"
            );
        }
    }
}

/// A client for another control plane that is a healthy voter.
fn survivor(ctx: &Context, observed: &Observed) -> Option<TalosClient> {
    let members = listed_members(&observed.snapshot).ok()?;
    let voters = members.all.iter().filter(|m| m.healthy_voter());
    let healthy: Vec<&str> = voters.filter_map(|m| m.machine.as_deref()).collect();
    let machine = observed
        .machines
        .iter()
        .filter(|m| m.metadata.name != observed.machine.metadata.name)
        .find(|m| healthy.contains(&m.metadata.name.as_deref().unwrap_or_default()))?;
    ctx.connect(observed.config.as_deref()?, &machine.spec.address)
        .ok()
}
