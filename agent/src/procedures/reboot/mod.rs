//! Reboots or shuts down machines one at a time: drain, send the request once, and wait for the result.

pub mod decide;
mod downtime;
mod expiry;
mod observe;
mod send;
#[cfg(test)]
mod tests;

use std::time::Duration;

use ichor_api::common::set_condition;
use ichor_api::conditions::{BlockedReason, PROGRESSING};
use ichor_api::operation::{OperationMachine, OperationPhase, TalosOperationStatus};
use ichor_api::target::MachineTarget;
use ichor_api::{ConditionStatus, TalosOperation, names};
use ichor_lock::Operation;
use ichor_rules::shell::Command;
use ichor_rules::text::count;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use self::decide::{Seen, Step};
use self::observe::{Gathered, node_ready};
use self::send::Reboot;
use crate::cluster::drain::{self, DrainOutcome, DrainRequest};
use crate::cluster::facts::{Answer, DrainFact, TargetFact};
use crate::cluster::probe::{look, node_fact};
use crate::cluster::status::write;
use crate::cluster::{events, finalizers};
use crate::engine::memory::Memory;
use crate::engine::own_pods::{OwnPods, is_rescheduled, own_pods};
use crate::engine::send::{self, Unsent};
use crate::engine::{GatherError, Outcome, PassError, deadline, lock};
use crate::procedures::remove::drain::{limits, own_namespace};
use crate::procedures::remove::send::forfeit;
use crate::runtime::context::Context;
use crate::runtime::failpoint;

/// `operation` in the lock's words.
pub(crate) fn lock_operation(operation: &TalosOperation) -> Operation {
    let meta = &operation.metadata;
    Operation {
        kind: "TalosOperation".into(),
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone().unwrap_or_default(),
        purpose: operation.spec.operation().unwrap_or("none").to_lowercase(),
    }
}

/// Runs passes of one operation until it has to wait for something.
pub async fn run(ctx: &Context, operation: &TalosOperation) -> Result<Outcome, PassError> {
    if operation.phase().is_over() {
        return end(ctx, operation).await;
    }
    let listed = operation.status.as_ref().map(|s| s.machines.len());
    if let Some(reboot) = &operation.spec.reboot
        && listed.unwrap_or_default() == 0
    {
        return if operation.is_being_deleted() {
            end(ctx, operation).await
        } else {
            list(ctx, operation, &reboot.target).await
        };
    }
    send::run(ctx, &Reboot(operation)).await
}

/// Settles which machines are rebooted, in which order: once, whatever their labels say later.
async fn list(
    ctx: &Context,
    operation: &TalosOperation,
    target: &MachineTarget,
) -> Result<Outcome, PassError> {
    let names = if let Some(names) = &target.machines {
        names.clone()
    } else {
        let namespace = operation.metadata.namespace.as_deref().unwrap_or_default();
        let cluster = &operation.spec.cluster_ref.name;
        let all = ctx.reader.machines_of(namespace, cluster).await;
        let all = all.map_err(GatherError::from)?;
        let meant = all.iter().filter(|m| m.spec.approved && target.includes(m));
        let mut meant: Vec<_> = meant
            .map(|m| (m.is_control_plane(), m.metadata.name.clone()))
            .collect();
        meant.sort();
        meant.into_iter().filter_map(|(_, name)| name).collect()
    };
    let written = write(&ctx.client, operation, |status| {
        let (phase, message) = if names.is_empty() {
            (
                OperationPhase::Failed,
                "the operation's target matches no approved TalosMachine",
            )
        } else {
            (OperationPhase::Pending, "")
        };
        let generation = operation.metadata.generation;
        describe(status, generation, phase, phase.as_str(), message);
        status.operation = operation.spec.operation().map(str::to_owned);
        status.progress = Some(format!("0/{}", names.len()));
        status.machines = names.into_iter().map(waiting).collect();
    });
    match written.await {
        Err(error) if !crate::runtime::errors::is_conflict(&error) => Err(error.into()),
        _ => Ok(Outcome::Again),
    }
}

fn waiting(name: String) -> OperationMachine {
    OperationMachine {
        name,
        phase: OperationPhase::Pending,
        message: String::new(),
        boot_id: None,
        started_at: None,
        finished_at: None,
    }
}

async fn perform(
    ctx: &Context,
    memory: &mut Memory,
    gathered: &mut Gathered,
    step: Step,
) -> Result<Outcome, PassError> {
    if gathered.operation.phase().is_over() {
        return end(ctx, &gathered.operation).await;
    }
    match step {
        Step::Blocked { reason, message } => {
            let waits = OperationPhase::Pending;
            stand(ctx, memory, gathered, waits, reason.as_str(), &message).await?;
            Ok(Outcome::After(ctx.settings.retry))
        }
        Step::Pause { reason, message } => pause(ctx, memory, gathered, reason, &message).await,
        Step::Paused => Ok(Outcome::After(ctx.settings.retry)),
        Step::AwaitStaging { message } => {
            let running = OperationPhase::Running;
            stand(ctx, memory, gathered, running, "Staging", &message).await?;
            Ok(Outcome::After(
                ctx.settings.retry.min(Duration::from_secs(2)),
            ))
        }
        Step::AcquireLock => {
            let Err(refused) = take_lock(ctx, memory, gathered, false).await else {
                failpoint::hit("reboot-after-acquire");
                return Ok(Outcome::Again);
            };
            let (reason, waits) = (refused.reason.as_str(), OperationPhase::Pending);
            stand(ctx, memory, gathered, waits, reason, &refused.message).await?;
            Ok(Outcome::After(refused.again))
        }
        Step::Drain => Box::pin(drain(ctx, memory, gathered)).await,
        Step::Forfeit => {
            memory.forfeit_tried = true;
            if let (Some(lock), Some(client)) = (&memory.lock, &gathered.talos)
                && !gathered.is_sole_voter
            {
                forfeit(ctx, lock, client).await;
            }
            Ok(Outcome::Again)
        }
        Step::Send => {
            downtime::announce(ctx, gathered).await?;
            // Before the call, which may stop the API server.
            if gathered
                .operation
                .current()
                .is_some_and(|o| o.is_override())
            {
                events::override_used(ctx, &gathered.operation, &gathered.snapshot.machine).await;
            }
            let this = Reboot(&gathered.operation);
            match send::send(ctx, &this, memory, gathered, &()).await? {
                Ok((now, Some(()))) => match &now.snapshot.seen {
                    Seen::Machine(answer) => left(ctx, memory, &now, &answer.boot_id).await,
                    _ => Ok(Outcome::Again),
                },
                Ok((_, None)) | Err(Unsent::Changed(_)) => Ok(Outcome::Again),
                // The API server did not take the renewal.
                Err(Unsent::Refused(BlockedReason::ClusterLockHeld, _)) => {
                    Ok(Outcome::After(ctx.settings.retry))
                }
                Err(Unsent::Refused(reason @ BlockedReason::Restored, why)) => {
                    let pending = OperationPhase::Pending;
                    stand(ctx, memory, gathered, pending, reason.as_str(), &why).await?;
                    Ok(Outcome::After(ctx.settings.retry))
                }
                Err(Unsent::Refused(reason, why)) => {
                    pause(ctx, memory, gathered, reason, &why).await
                }
            }
        }
        Step::Left { boot_id } => left(ctx, memory, gathered, &boot_id).await,
        Step::WithdrawIntent { why } => {
            tracing::info!(
                operation = gathered.operation.metadata.name,
                why,
                "cleared the record of a request that had no effect"
            );
            settled(ctx, memory, gathered).await
        }
        Step::Wait { message } => wait(ctx, memory, gathered, &message).await,
        Step::End {
            phase,
            uncordon,
            message,
        } => {
            if uncordon && let Err(error) = undo_cordon(gathered).await {
                // The machine's own controller undoes it as soon as the machine is well.
                tracing::warn!(error = %error, "failed to uncordon the Node");
            }
            failpoint::hit("reboot-after-uncordon");
            // Before it is over: nobody releases it afterwards.
            release(ctx, memory, gathered).await;
            let operation = &gathered.operation;
            let ended = record(ctx, operation, phase, phase.as_str(), &message, |_| {}).await?;
            if let Some(machine) = &gathered.machine {
                events::operation_ended(ctx, machine, operation, phase, &message).await;
                // Its status still says that it is away.
                ctx.wake(machine);
            }
            if ended.phase().is_over() {
                return end(ctx, &ended).await;
            }
            // The next machine has waited for nothing yet.
            let uid = ended.metadata.uid.as_deref().unwrap_or_default();
            ctx.forget(uid).await;
            Ok(Outcome::After(Duration::ZERO))
        }
    }
}

/// Lets go of an operation that is over.
async fn end(ctx: &Context, operation: &TalosOperation) -> Result<Outcome, PassError> {
    finalizers::set(&ctx.client, operation, names::OPERATION_FINALIZER, false).await?;
    Ok(Outcome::Gone)
}

async fn take_lock(
    ctx: &Context,
    memory: &mut Memory,
    gathered: &Gathered,
    completes: bool,
) -> Result<(), lock::Refused> {
    memory.lock = None;
    let cluster = &gathered.operation.spec.cluster_ref.name;
    let operation = lock_operation(&gathered.operation);
    memory.lock = Some(lock::acquire(ctx, cluster, &operation, completes).await?);
    memory.lease_is_ours = false;
    ctx.metrics.locks_taken.inc();
    Ok(())
}

/// Stands still until a person says that it goes on.
async fn pause(
    ctx: &Context,
    memory: &mut Memory,
    gathered: &Gathered,
    reason: BlockedReason,
    message: &str,
) -> Result<Outcome, PassError> {
    let resume = format!("{message}. {}", resume(&gathered.operation));
    let paused = OperationPhase::Paused;
    stand(ctx, memory, gathered, paused, reason.as_str(), &resume).await?;
    Ok(Outcome::After(ctx.settings.retry))
}

/// The call took effect: the machine ends the boot `boot_id`.
async fn left(
    ctx: &Context,
    memory: &mut Memory,
    gathered: &Gathered,
    boot_id: &str,
) -> Result<Outcome, PassError> {
    // First here: without the intent nothing else would tell that it was sent.
    let message = downtime::notice(ctx, gathered)
        .unwrap_or_else(|| "request sent; waiting for the machine".to_owned());
    let running = OperationPhase::Running;
    record(
        ctx,
        &gathered.operation,
        running,
        "Sent",
        &message,
        |machine| {
            machine.boot_id = Some(boot_id.to_owned());
        },
    )
    .await?;
    failpoint::hit("reboot-after-left");
    settled(ctx, memory, gathered).await?;
    Ok(until_it_is_back(ctx, gathered, boot_id).await)
}

/// The intent is settled, or was taken back.
async fn settled(
    ctx: &Context,
    memory: &mut Memory,
    gathered: &Gathered,
) -> Result<Outcome, PassError> {
    if let Some(machine) = &gathered.machine {
        write(&ctx.client, machine, |status| status.intent = None).await?;
    }
    memory.never_sent = None;
    memory.accepted = None;
    Ok(Outcome::Again)
}

async fn release(ctx: &Context, memory: &mut Memory, gathered: &Gathered) {
    let cluster = &gathered.operation.spec.cluster_ref.name;
    let operation = lock_operation(&gathered.operation);
    // Where it fails the Lease expires; the next pass tries again.
    let _ = lock::release(ctx, cluster, &operation, memory).await;
}

async fn undo_cordon(gathered: &Gathered) -> Result<(), PassError> {
    if let (Some(client), Some(node), Some(uid)) = (
        &gathered.kubernetes,
        &gathered.node,
        &gathered.operation.metadata.uid,
    ) {
        drain::uncordon(client, node, None, uid, Duration::from_secs(10)).await?;
    }
    Ok(())
}

/// Stands still, which never holds the lock. A machine that was told to go stays cordoned.
async fn stand(
    ctx: &Context,
    memory: &mut Memory,
    gathered: &Gathered,
    phase: OperationPhase,
    reason: &str,
    message: &str,
) -> Result<(), PassError> {
    record(ctx, &gathered.operation, phase, reason, message, |_| {}).await?;
    release(ctx, memory, gathered).await;
    if gathered.snapshot.left_boot.is_none() && gathered.snapshot.intent.is_none() {
        memory.drain_started = None;
        undo_cordon(gathered).await?;
    }
    Ok(())
}

/// Writes where the operation stands: where the machine stands that it is at.
async fn record(
    ctx: &Context,
    operation: &TalosOperation,
    phase: OperationPhase,
    reason: &str,
    message: &str,
    change: impl FnOnce(&mut OperationMachine),
) -> Result<TalosOperation, kube::Error> {
    let current = operation.current().map(|now| now.machine_ref.name);
    let name = current.unwrap_or_default();
    write(&ctx.client, operation, |status| {
        let now = Timestamp::now();
        status.operation = operation.spec.operation().map(str::to_owned);
        let machines = &mut status.machines;
        let at = machines.iter().position(|machine| machine.name == name);
        let at = at.unwrap_or_else(|| {
            machines.push(waiting(name));
            machines.len() - 1
        });
        let machine = &mut machines[at];
        machine.phase = phase;
        message.clone_into(&mut machine.message);
        if phase == OperationPhase::Running {
            machine.started_at.get_or_insert(Time(now));
        } else if phase.is_over() {
            machine.finished_at.get_or_insert(Time(now));
        }
        change(machine);
        let (phase, message) = overall(operation, machines, at);
        let reason = if phase.is_over() {
            phase.as_str()
        } else {
            reason
        };
        let done = machines
            .iter()
            .filter(|m| m.phase == OperationPhase::Complete);
        status.progress = Some(format!("{}/{}", done.count(), machines.len()));
        status.started_at = machines.iter().find_map(|m| m.started_at.clone());
        status.finished_at = phase.is_over().then_some(Time(now));
        let generation = operation.metadata.generation;
        describe(status, generation, phase, reason, &message);
    })
    .await
}

/// Where an operation stands whose machine `at` has just moved, in words.
fn overall(
    operation: &TalosOperation,
    machines: &[OperationMachine],
    at: usize,
) -> (OperationPhase, String) {
    use OperationPhase::{Complete, Failed, Paused, Running};
    let OperationMachine {
        name,
        phase,
        message,
        boot_id,
        ..
    } = &machines[at];
    if operation.spec.reboot.is_none() {
        return (*phase, message.clone());
    }
    let message = format!("{name}: {message}");
    let stops = || (Paused, format!("{message}. {}", resume(operation)));
    let last = machines.iter().all(|machine| machine.phase.is_over());
    let failed: Vec<&str> = machines
        .iter()
        .filter(|machine| machine.phase == Failed)
        .map(|machine| machine.name.as_str())
        .collect();
    match phase {
        Failed if operation.is_being_deleted() => (Failed, message),
        // It was told to reboot and did not, or was away for so long that a person was asked.
        Failed if !last && boot_id.is_some() => stops(),
        Complete if !last && is_paused(operation) => stops(),
        Complete | Failed if !last => (Running, message),
        Complete | Failed if failed.is_empty() => (
            Complete,
            "all machines have rebooted and are healthy".to_owned(),
        ),
        Complete | Failed => (
            Failed,
            format!("these machines failed to reboot: {}", failed.join(", ")),
        ),
        phase => (*phase, message),
    }
}

/// Whether it waits for a person.
fn is_paused(operation: &TalosOperation) -> bool {
    let hold = operation.status.as_ref().and_then(|s| s.hold.as_deref());
    hold.is_some() && hold != operation.annotation(names::RESUME)
}

fn resume(operation: &TalosOperation) -> String {
    let Operation {
        namespace, name, ..
    } = lock_operation(operation);
    let command = Command::new("kubectl ichor resume")
        .arg(name)
        .namespace(namespace);
    format!("To resume: {command}")
}

/// Sets the operation's phase, message and conditions.
pub(crate) fn describe(
    status: &mut TalosOperationStatus,
    generation: Option<i64>,
    phase: OperationPhase,
    reason: &str,
    message: &str,
) {
    let now = Timestamp::now();
    status.hold = match phase {
        // Each standstill is let go on alone.
        OperationPhase::Paused => Some(now.to_string()),
        _ => None,
    };
    let since = status.blocked_since.take();
    if phase != OperationPhase::Paused && counts_as_blocked(reason) {
        status.blocked_since = since.or(Some(deadline(Duration::ZERO)));
    }
    status.phase = Some(phase);
    message.clone_into(&mut status.message);
    let all = &mut status.conditions;
    let moves = (phase == OperationPhase::Running).into();
    set_condition(all, PROGRESSING, moves, reason, message, generation, now);
    if phase.is_over() {
        set_condition(
            all,
            phase.as_str(),
            ConditionStatus::True,
            reason,
            message,
            generation,
            now,
        );
    }
}

/// Whether time with this reason counts towards the pause. Waiting for a turn does not.
fn counts_as_blocked(reason: &str) -> bool {
    use BlockedReason::{ClusterLockHeld, ClusterTransitioning, Restored, Yielded};
    BlockedReason::parse(reason).is_some_and(|r| {
        !matches!(
            r,
            ClusterLockHeld | ClusterTransitioning | Restored | Yielded
        )
    })
}

/// Makes drain passes for as long as pods go.
async fn drain(
    ctx: &Context,
    memory: &mut Memory,
    gathered: &mut Gathered,
) -> Result<Outcome, PassError> {
    let Gathered {
        kubernetes: Some(client),
        node: Some(node),
        machine: Some(machine),
        cluster: Some(cluster),
        operation,
        snapshot,
        ..
    } = gathered
    else {
        return Ok(Outcome::After(ctx.settings.retry));
    };
    if drain::is_only_node(client, node, &limits(ctx)).await? {
        return skip_drain(memory, gathered).await;
    }
    let looked = ctx.clock.now();
    let began = *memory.drain_started.get_or_insert(looked);
    let options = cluster.drain_options(machine);
    let mut previous = None;
    loop {
        let Some(lock) = &memory.lock else {
            return Ok(Outcome::Again);
        };
        let request = DrainRequest {
            node,
            operation_uid: operation.metadata.uid.as_deref().unwrap_or_default(),
            options: &options,
            dead: false,
            agent_namespace: own_namespace(ctx, Some(cluster)),
            previous: previous.as_ref(),
            elapsed: ctx.clock.now().saturating_sub(began),
            now: Timestamp::now(),
            limits: limits(ctx),
        };
        let pass = Box::pin(drain::pass(lock, client, request)).await?;
        memory.drain = DrainFact::Open;
        failpoint::hit("reboot-after-cordon");
        let (message, timed_out) = match pass.outcome {
            DrainOutcome::Drained | DrainOutcome::NodeMissing => {
                memory.drained = true;
                return Ok(Outcome::Again);
            }
            DrainOutcome::Progressing => {
                let gone = format!(
                    "draining Node {node}: {} of {} evicted",
                    pass.status.evicted,
                    count(pass.status.total, "pod")
                );
                let phase = OperationPhase::Running;
                *operation = record(ctx, operation, phase, "Drain", &gone, |_| {}).await?;
                Box::pin(drain::settle(client, node, &pass, &limits(ctx))).await;
                if ctx.clock.now().saturating_sub(looked) > ctx.settings.retry
                    || ctx.stopping.is_cancelled()
                    || !memory.holds_lock()
                {
                    return Ok(Outcome::Again);
                }
                previous = Some(pass.status);
                continue;
            }
            DrainOutcome::OnlyAgentPods { pods } => {
                let message = match own_pods(ctx, client, memory, node, &pods).await? {
                    OwnPods::Leaving => return Ok(Outcome::Again),
                    OwnPods::HandingOver => return Ok(Outcome::After(ctx.settings.retry)),
                    OwnPods::Alone(message) => message,
                };
                if is_rescheduled(ctx, memory).await? {
                    memory.drained = true;
                    return Ok(Outcome::Again);
                }
                // After a shutdown, Ichor and its webhook would stay down.
                if !snapshot.shutdown || operation.current().is_some_and(|o| o.is_override()) {
                    return skip_drain(memory, gathered).await;
                }
                (message, false)
            }
            DrainOutcome::Blocked { message } | DrainOutcome::Refused { message } => {
                (message, false)
            }
            DrainOutcome::TimedOut { message } => (message, true),
        };
        let (phase, reason) = (OperationPhase::Running, "DrainFailed");
        record(ctx, operation, phase, reason, &message, |_| {}).await?;
        memory.drain = if timed_out {
            DrainFact::TimedOut { message }
        } else {
            DrainFact::Blocked { message }
        };
        // The lock is kept: pods that may go have gone, and the rest is tried again.
        return Ok(if timed_out || snapshot.removal_waits.is_some() {
            Outcome::Again
        } else {
            Outcome::After(pass.again.max(Duration::from_secs(1)))
        });
    }
}

/// Continues with pods that have nowhere else to run. The Node must be schedulable: a reboot
/// terminates its pods, and if the agent's replacement stayed Pending, nothing would uncordon it.
async fn skip_drain(memory: &mut Memory, gathered: &Gathered) -> Result<Outcome, PassError> {
    undo_cordon(gathered).await?;
    memory.drain = DrainFact::Open;
    memory.drained = true;
    Ok(Outcome::Again)
}

/// Waits, with the lock held, for what the machine does: its API is asked, the API server is not.
async fn wait(
    ctx: &Context,
    memory: &mut Memory,
    gathered: &Gathered,
    message: &str,
) -> Result<Outcome, PassError> {
    let phase = OperationPhase::Running;
    record(
        ctx,
        &gathered.operation,
        phase,
        "ComingBack",
        message,
        |_| {},
    )
    .await?;
    if !memory.holds_lock() {
        // One that waits for its machine keeps the others out.
        let _ = take_lock(ctx, memory, gathered, true).await;
    }
    let intent = gathered.snapshot.intent.as_ref();
    let sent_to = intent.and_then(|(intent, _)| intent.boot_id.as_deref());
    let left = gathered.snapshot.left_boot.as_deref().or(sent_to);
    let left = left.unwrap_or_default();
    Ok(until_it_is_back(ctx, gathered, left).await)
}

/// Asks the machine, and its Node once it is out of the boot that it `left`, until both are back or
/// it is time to tell how it goes.
async fn until_it_is_back(ctx: &Context, gathered: &Gathered, left: &str) -> Outcome {
    let (Some(machine), Some(config), Some(client)) =
        (&gathered.machine, &gathered.config, &gathered.kubernetes)
    else {
        return Outcome::After(ctx.settings.retry);
    };
    let snapshot = &gathered.snapshot;
    let runs = |answer: &Answer| answer.running && answer.boot_id != left;
    if matches!(&snapshot.seen, Seen::Machine(answer) if runs(answer))
        && snapshot.node_ready == Some(true)
    {
        // Its etcd member is looked at by reading everything again.
        let pause = snapshot.away / 10;
        let pause = pause.clamp(ctx.settings.wipe_poll, Duration::from_secs(5));
        tokio::time::sleep(pause).await;
        return Outcome::Again;
    }
    let began = ctx.clock.now();
    while ctx.clock.now().saturating_sub(began) < ctx.settings.retry {
        tokio::select! {
            () = ctx.stopping.cancelled() => break,
            () = tokio::time::sleep(ctx.settings.wipe_poll) => {}
        }
        let target = look(ctx, machine, Some(config), None, false).await.0;
        if matches!(&target, TargetFact::Answers(answer) if runs(answer)) {
            let node = node_fact(client, machine, &target).await;
            if node_ready(&node, &target) == Some(true) {
                break;
            }
        }
    }
    Outcome::Again
}
