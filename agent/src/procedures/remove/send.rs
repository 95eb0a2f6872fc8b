//! Connects removals to the engine, and makes their Talos calls: leaving etcd and resetting.

use std::time::Duration;

use ichor_api::conditions::{BlockedReason, RemovalStep};
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_api::{TalosMachine, names};
use ichor_lock::{DisruptiveLock, Operation, Permit};
use ichor_talos::{
    CallError, MemberId, Partitions, ResetRequest, ResetStart, ResetWatch, TalosClient,
};
use tokio::time::sleep;

use super::decide::{Step, next};
use super::execute::{call_begins, call_taken_back, can_reuse_snapshot, perform, release};
use super::facts::{Call, TargetFact};
use super::observe::{Gathered, Key, gather};
use crate::cluster::etcd;
use crate::cluster::status::{begin, finish, moving, standing, write};
use crate::engine::intent::{intent_facts, new_intent};
use crate::engine::memory::Memory;
use crate::engine::send::{self, Looked, Pass, Procedure, Unsent};
use crate::engine::{GatherError, Outcome, PassError};
use crate::runtime::context::Context;
use crate::runtime::failpoint;

/// A call, and the connection for it.
pub(super) enum Ready {
    Leave(TalosClient),
    Remove(TalosClient, MemberId),
    Reset(TalosClient, ResetRequest),
}

/// The removal of one machine.
pub(super) struct Removal<'a>(pub &'a Key);

impl Procedure for Removal<'_> {
    type Gathered = Gathered;
    type Step = Step;
    type Call = Call;
    type Ready = Ready;
    /// Of a reset: who acts for it, and a watch that was open before.
    type Answer = Option<(String, Option<ResetWatch>)>;

    fn operation(&self) -> Operation {
        self.0.operation()
    }

    async fn gather(&self, ctx: &Context, memory: &mut Memory) -> Result<Gathered, GatherError> {
        Box::pin(gather(ctx, self.0, memory)).await
    }

    fn next(gathered: &Gathered) -> Step {
        next(&gathered.snapshot)
    }

    fn can_reuse(step: &Step) -> bool {
        can_reuse_snapshot(step)
    }

    async fn perform(
        &self,
        ctx: &Context,
        memory: &mut Memory,
        gathered: Gathered,
        step: Step,
    ) -> Result<Pass<Gathered>, PassError> {
        perform(ctx, self.0, memory, gathered, step).await
    }

    async fn gone(&self, ctx: &Context, _: &mut Memory) -> Outcome {
        // Somebody stripped the finalizer: the cluster's next look records what is left on the
        // Lease, then the lock goes.
        ctx.wake_cluster(&self.0.namespace, &self.0.cluster);
        Outcome::After(ctx.settings.retry)
    }

    fn machine(gathered: &Gathered) -> Option<&TalosMachine> {
        Some(&gathered.machine)
    }

    fn intent(
        &self,
        ctx: &Context,
        lock: &DisruptiveLock,
        gathered: &Gathered,
        call: &Call,
    ) -> Intent {
        let answer = match &gathered.snapshot.target {
            TargetFact::Answers(answer) => Some(answer.as_ref()),
            _ => None,
        };
        let within = lasts(ctx, call);
        Intent {
            hardware_uuid: gathered.snapshot.machine.identity.hardware_uuid.clone(),
            member_id: match call {
                Call::LeaveEtcd { member_id } | Call::RemoveMember { member_id } => {
                    Some(names::format_etcd_id(*member_id))
                }
                Call::Reset { .. } => None,
            },
            wipe: match call {
                Call::Reset { wipe, .. } => wipe.clone(),
                _ => Vec::new(),
            },
            reboot: matches!(call, Call::Reset { reboot: true, .. }),
            ..new_intent(ctx, lock, &self.operation(), call.word(), within, answer)
        }
    }

    fn begin(gathered: &Gathered, call: &Call, status: &mut TalosMachineStatus) {
        call_begins(status, gathered.machine.metadata.generation, call);
    }

    fn withdraw(before: &Gathered, why: &Unsent, status: &mut TalosMachineStatus) {
        call_taken_back(status, before.machine.status.as_ref());
        if let Unsent::Refused(reason, why) = why {
            let message = format!("{why}. The agent keeps retrying");
            let generation = before.machine.metadata.generation;
            standing(status, generation, reason.as_str(), &message);
        }
    }

    async fn look_again(
        &self,
        ctx: &Context,
        memory: &mut Memory,
        before: &Gathered,
        call: &Call,
    ) -> Looked<Self> {
        let mut now = Box::pin(gather(ctx, self.0, memory)).await?;
        now.snapshot.lock_held = true;
        now.snapshot.intent = None;
        now.snapshot.forfeit_tried = true;
        let ready = ready(ctx, self.0, before, &now, call);
        Ok((now, ready))
    }

    async fn call(
        &self,
        ctx: &Context,
        ready: Ready,
        permit: Permit<'_>,
        call: &Call,
    ) -> Result<Self::Answer, CallError> {
        let within = lasts(ctx, call);
        let left = match ready {
            Ready::Leave(client) => client.leave_etcd(permit, within).await,
            Ready::Remove(client, member) => client.remove_member(permit, member, within).await,
            Ready::Reset(client, request) => {
                // Opened before the call, so that a notice that it did not start is seen.
                let watch = ResetWatch::open(&client).await.ok();
                let actor = client.reset(permit, &request, within).await?;
                return Ok(Some((actor, watch)));
            }
        };
        match left {
            // Gone already; the survivors' list decides.
            Err(error) if error.is_member_not_found() => Ok(None),
            left => left.map(|()| None),
        }
    }

    fn refused(call: &Call, error: &CallError) -> Option<BlockedReason> {
        Some(match (call, error) {
            (Call::LeaveEtcd { .. } | Call::RemoveMember { .. }, _) => BlockedReason::LeaveFailed,
            (_, CallError::Unreachable(_)) => BlockedReason::NodeUnreachable,
            _ => BlockedReason::ResetFailed,
        })
    }

    fn point(call: &Call) -> &'static str {
        if let Call::Reset { .. } = call {
            "reset"
        } else {
            "leave"
        }
    }
}

/// What `call` is made with, if what was read last still decides for it.
fn ready(
    ctx: &Context,
    key: &Key,
    before: &Gathered,
    now: &Gathered,
    call: &Call,
) -> Result<Ready, Unsent> {
    let decision = next(&now.snapshot);
    if decision != Step::Send(call.clone()) {
        return Err(Unsent::Changed(format!(
            "the final check changed the next step to {decision:?}"
        )));
    }
    if !same_boot(&before.snapshot.target, &now.snapshot.target) {
        return Err(Unsent::Changed(
            "the machine rebooted during the final check".to_owned(),
        ));
    }
    // The very connection over which the machine was looked at.
    let own = now.talos.clone();
    let ready = match call {
        Call::LeaveEtcd { .. } => own.map(Ready::Leave),
        Call::RemoveMember { member_id } => {
            survivor(ctx, now, key).map(|client| Ready::Remove(client, MemberId(*member_id)))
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
            call.word()
        );
        Unsent::Refused(BlockedReason::EtcdUnreachable, why)
    })
}

/// Sends an irreversible call.
pub(super) async fn send(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    gathered: &Gathered,
    call: Call,
) -> Result<Pass<Gathered>, PassError> {
    // Whoever ends the term also waits for what is seen of the reset.
    let _in_flight = ctx.calls.token();
    let sent = send::send(ctx, &Removal(key), memory, gathered, &call).await?;
    let (mut now, answer) = match sent {
        Ok(sent) => sent,
        Err(Unsent::Changed(_)) => return Ok(Outcome::Again.into()),
        Err(Unsent::Refused(reason, _)) => {
            ctx.metrics.standing(reason.as_str());
            // It stands still, and that never holds the lock.
            let _ = release(ctx, key, memory).await;
            return Ok(Outcome::After(ctx.settings.retry).into());
        }
    };
    let Some(Some((actor, watch))) = answer else {
        return Ok(Outcome::Again.into());
    };
    let this = memory.accepted.clone().unwrap_or_default();
    if let Some(watch) = watch {
        follow_reset(ctx, memory, watch, &actor, &this).await;
    }
    let generation = now.machine.metadata.generation;
    let written = write(&ctx.client, &now.machine, |status| {
        // Nothing else will ever tell that a machine which stays off was wiped.
        let stopped = memory.seen_stopping.as_ref() == Some(&this);
        if let Some(intent) = &mut status.intent {
            intent.services_stopped = stopped;
        }
        finish(status, RemovalStep::Reset);
        begin(status, RemovalStep::Confirm);
        moving(
            status,
            generation,
            RemovalStep::Confirm,
            "the reset was accepted; waiting for the machine to come back in maintenance mode",
        );
    })
    .await?;
    failpoint::hit("reset-after-services-stopped");
    let facts = intent_facts(ctx, &written, memory, ctx.clock.now()).await;
    now.snapshot.intent = facts.map_err(GatherError::from)?;
    Ok(Pass::Continue(Box::new(now.with_machine(written))))
}

/// Asks a machine to give up etcd's leadership. Where it does not, what follows goes on: etcd elects
/// by itself.
pub async fn forfeit(ctx: &Context, lock: &DisruptiveLock, client: &TalosClient) {
    let address = client.address();
    match client
        .forfeit_leadership(lock, ctx.settings.forfeit_deadline)
        .await
    {
        Ok(leader) => tracing::info!(%address, ?leader, "transferred etcd leadership"),
        Err(error) => {
            tracing::warn!(%address, error = %error, "failed to transfer etcd leadership; etcd will elect a new leader");
        }
    }
}

fn lasts(ctx: &Context, call: &Call) -> Duration {
    match call {
        Call::LeaveEtcd { .. } | Call::RemoveMember { .. } => ctx.settings.leave_deadline,
        Call::Reset { .. } => ctx.settings.reset_deadline,
    }
}

/// Whether the node and the boot that an intent was written for are those that `now`
/// answer, where the call goes to the machine's own Talos API or is settled by its boot. The intent would be settled by a boot that never got the call.
pub fn same_boot(intended: &TargetFact, now: &TargetFact) -> bool {
    match (intended, now) {
        (TargetFact::Answers(intended), TargetFact::Answers(now)) => {
            (&intended.node_id, &intended.boot_id) == (&now.node_id, &now.boot_id)
        }
        // Whether it answers at all is the decision's business.
        _ => true,
    }
}

/// How long this process stays to see the services of a machine stop that is being reset.
const STOPPING_ENDS_WITHIN: Duration = Duration::from_secs(60);

/// Learns from the machine's events whether the reset started, and how far it got.
async fn follow_reset(
    ctx: &Context,
    memory: &mut Memory,
    mut watch: ResetWatch,
    actor: &str,
    this: &str,
) {
    use ichor_talos::events::ResetProgress;
    match watch
        .started(Some(actor), ctx.settings.reset_deadline)
        .await
    {
        ResetStart::Locked(notice) => {
            tracing::warn!(notice, "Talos did not start the reset");
            memory.locked_out = Some(this.to_owned());
        }
        ResetStart::Started => tokio::select! {
            // Nobody after this process can see it.
            () = async { ctx.stopping.cancelled().await; sleep(STOPPING_ENDS_WITHIN).await } => {}
            progress = watch.services_stopping(actor, ctx.settings.wipe_wait) => {
                if progress == ResetProgress::ServicesStopping {
                    memory.seen_stopping = Some(this.to_owned());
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

/// Another control plane that is a healthy voter, to act through.
fn survivor(ctx: &Context, gathered: &Gathered, key: &Key) -> Option<TalosClient> {
    let healthy: Vec<&str> = match &gathered.snapshot.etcd {
        Some(ichor_rules::etcd::LiveEtcd::Listed(members)) => members
            .all
            .iter()
            .filter(|m| m.healthy_voter())
            .filter_map(|m| m.machine.as_deref())
            .collect(),
        _ => Vec::new(),
    };
    let machine = gathered
        .machines
        .iter()
        .filter(|m| m.metadata.name.as_deref() != Some(key.name.as_str()))
        .find(|m| healthy.contains(&m.metadata.name.as_deref().unwrap_or_default()))?;
    let options = etcd::options(ctx.settings.etcd_deadline);
    TalosClient::connect_with(gathered.config.as_deref()?, &machine.spec.address, options).ok()
}
