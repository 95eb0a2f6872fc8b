//! Performs one step of a removal and records it in the machine's status.

use std::time::Duration;

use ichor_api::common::{find_condition, set_condition};
use ichor_api::conditions::{BlockedReason, MachineReadyReason, READY, REMOVAL, RemovalStep};
use ichor_api::machine::{RemovalStatus, TalosMachineStatus};
use ichor_api::{ConditionStatus, TalosMachine, names};
use ichor_lock::AcquireError;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, DeleteParams, Preconditions};

use super::decide::{LetGo, Step};
use super::facts::{Call, DrainFact, NodeFact, Snapshot, TargetFact};
use super::observe::{Gathered, Key};
use super::{drain, send};
use crate::cluster::status::{again, begin, finish, moving, standing, write};
use crate::cluster::{events, finalizers, history, recreate};
use crate::engine::memory::Memory;
use crate::engine::send::Pass;
use crate::engine::{Outcome, PassError, deadline, hold_token, lock};
use crate::runtime::context::Context;
use crate::runtime::failpoint;

/// Whether `step` may be done on what the pass before it has read: what looks once more
/// itself before it acts, what waits, and the end, whose two writes stand on the very
/// objects that were read. Each look spared is three calls to the API server.
pub(super) fn can_reuse_snapshot(step: &Step) -> bool {
    match step {
        Step::Send(Call::LeaveEtcd { .. } | Call::Reset { .. }) | Step::Finish => true,
        Step::Wait { step, .. } => *step == RemovalStep::Confirm,
        _ => false,
    }
}

/// Steps that are done again whenever a removal begins anew.
const BEFORE_LEAVE: [RemovalStep; 3] = [RemovalStep::Lock, RemovalStep::Check, RemovalStep::Drain];

pub(super) async fn release(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
) -> Result<(), AcquireError> {
    lock::release(ctx, &key.cluster, &key.operation(), memory).await
}

pub(super) async fn perform(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    gathered: Gathered,
    step: Step,
) -> Result<Pass<Gathered>, PassError> {
    let generation = gathered.machine.metadata.generation;
    let outcome = match step {
        Step::Blocked {
            reason,
            message,
            keep_lock,
            undo_cordon,
        } => {
            stand(
                ctx,
                key,
                memory,
                &gathered,
                reason,
                &message,
                keep_lock,
                undo_cordon,
            )
            .await?
        }
        Step::BeginHold => {
            let token = hold_token(&key.uid);
            write(&ctx.client, &gathered.machine, |status| {
                let removal = status.removal.get_or_insert_default();
                removal.hold = Some(token);
                removal.blocked_since = None;
            })
            .await?;
            Outcome::Again
        }
        Step::AcquireLock => acquire(ctx, key, memory, &gathered).await?,
        Step::Drain => return Box::pin(drain::drain(ctx, key, memory, gathered)).await,
        Step::Forfeit => {
            failpoint::hit("before-forfeit");
            memory.forfeit_tried = true;
            if let (Some(lock), Some(client)) = (&memory.lock, &gathered.talos) {
                send::forfeit(ctx, lock, client).await;
            }
            let mut known = gathered;
            known.snapshot.forfeit_tried = true;
            return Ok(Pass::Continue(Box::new(known)));
        }
        Step::Send(call) => return Box::pin(send::send(ctx, key, memory, &gathered, call)).await,
        Step::Identified { hardware_uuid } => {
            write(&ctx.client, &gathered.machine, |status| {
                status.identity.get_or_insert_default().hardware_uuid = Some(hardware_uuid);
            })
            .await?;
            Outcome::Again
        }
        Step::LeaveConfirmed { boot_id } => {
            let member = gathered
                .snapshot
                .intent
                .as_ref()
                .and_then(|i| i.member_id)
                .or_else(|| gathered.snapshot.machine.member_id());
            let written = write(&ctx.client, &gathered.machine, |status| {
                record_left(status, boot_id, member);
                begin(status, RemovalStep::Reset);
                moving(
                    status,
                    generation,
                    RemovalStep::Reset,
                    "the machine has left etcd and will be wiped next",
                );
            })
            .await?;
            ctx.metrics.members_left.inc();
            events::step(ctx, &written, "LeftEtcd").await;
            ctx.wake_cluster(&key.namespace, &key.cluster);
            failpoint::hit("after-leave-confirmed");
            return Ok(settled(gathered, written));
        }
        Step::RejoinedAs { member_id } => {
            tracing::warn!(
                machine = key.name,
                member = names::format_etcd_id(member_id),
                "the machine rejoined etcd; removing its new member"
            );
            let assigned = ichor_rules::owners::assigned_member_id(&gathered.machine);
            write(&ctx.client, &gathered.machine, |status| {
                let identity = status.identity.get_or_insert_default();
                identity.etcd_member_id = Some(names::format_etcd_id(member_id));
                if let Some(assigned) = assigned.filter(|id| *id != member_id) {
                    identity.superseded_member_id = Some(names::format_etcd_id(assigned));
                }
                status.intent = None;
                if let Some(removal) = &mut status.removal {
                    removal.leave_boot_id = None;
                    removal.leave_by_id = false;
                    removal.left_member_id = None;
                    removal.wiped.clear();
                }
                again(
                    status,
                    &[
                        RemovalStep::Check,
                        RemovalStep::Drain,
                        RemovalStep::LeaveEtcd,
                        RemovalStep::Reset,
                        RemovalStep::Confirm,
                    ],
                );
                begin(status, RemovalStep::Check);
            })
            .await?;
            memory.forfeit_tried = false;
            Outcome::Again
        }
        Step::WithdrawIntent { leave_by_id, why } => {
            tracing::info!(
                machine = key.name,
                why,
                "cleared the record of a request that had no effect"
            );
            write(&ctx.client, &gathered.machine, |status| {
                status.intent = None;
                if let Some(removal) = &mut status.removal {
                    removal.leave_by_id = leave_by_id;
                    removal.wiped.clear();
                }
                again(status, &[RemovalStep::Reset, RemovalStep::Confirm]);
            })
            .await?;
            memory.never_sent = None;
            memory.accepted = None;
            memory.locked_out = None;
            Outcome::Again
        }
        Step::Wiped {
            confirmed,
            not_wiped,
        } => {
            if not_wiped && !gathered.snapshot.machine.not_wiped {
                crate::cluster::abandoned::record_not_wiped(ctx, &gathered).await?;
            }
            let written = write(&ctx.client, &gathered.machine, |status| {
                status.intent = None;
                finish(status, RemovalStep::Reset);
                finish(status, RemovalStep::Confirm);
                begin(status, RemovalStep::Finish);
                let removal = status.removal.get_or_insert_default();
                removal.confirmed = Some(confirmed);
                removal.not_wiped = not_wiped;
                moving(
                    status,
                    generation,
                    RemovalStep::Finish,
                    if confirmed {
                        "the machine's system partitions are wiped, and it is in maintenance mode"
                    } else if not_wiped {
                        "the machine was not wiped, as the skip-reset annotation allows"
                    } else {
                        "the reset started, but the machine did not come back online to confirm the wipe"
                    },
                );
            })
            .await?;
            events::step(ctx, &written, history::outcome(&written).as_str()).await;
            failpoint::hit("after-wipe-seen");
            return Ok(settled(gathered, written));
        }
        Step::Wait { step, message } => wait(ctx, key, memory, &gathered, step, &message).await?,
        Step::Finish => finish_removal(ctx, key, memory, &gathered).await?,
        Step::LetGo { why, not_wiped } => {
            let_go(ctx, key, memory, &gathered, why, not_wiped).await?
        }
    };
    Ok(outcome.into())
}

/// What is known once the intent has been settled by `written`.
fn settled(gathered: Gathered, written: TalosMachine) -> Pass<Gathered> {
    let mut known = gathered.with_machine(written);
    known.snapshot.intent = None;
    Pass::Continue(Box::new(known))
}

/// Records that the machine is out of etcd: the leave is settled.
pub fn record_left(status: &mut TalosMachineStatus, boot_id: Option<String>, member: Option<u64>) {
    status.intent = None;
    finish(status, RemovalStep::LeaveEtcd);
    let removal = status.removal.get_or_insert_default();
    removal.leave_boot_id = boot_id;
    removal.left_member_id = member.map(names::format_etcd_id);
}

#[allow(clippy::too_many_arguments)] // one call site; a struct would only name them twice
async fn stand(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    gathered: &Gathered,
    reason: BlockedReason,
    message: &str,
    keep_lock: bool,
    undo_cordon: bool,
) -> Result<Outcome, PassError> {
    let generation = gathered.machine.metadata.generation;
    if undo_cordon {
        uncordon(key, gathered).await?;
    }
    let past_leave = gathered.snapshot.machine.did(RemovalStep::LeaveEtcd);
    let starts_again = !keep_lock && !past_leave && gathered.snapshot.intent.is_none();
    write(&ctx.client, &gathered.machine, |status| {
        standing(status, generation, reason.as_str(), message);
        if gathered.is_refused && starts_again {
            let removal = status.removal.get_or_insert_default();
            removal
                .blocked_since
                .get_or_insert(deadline(Duration::ZERO));
        } else if let Some(removal) = &mut status.removal {
            removal.blocked_since = None;
        }
        if let Some(removal) = &mut status.removal {
            let waits_for_death = matches!(
                reason,
                BlockedReason::NodeUnreachable | BlockedReason::BelowDeclaredCount
            );
            let dead_in = gathered.dead_in.filter(|_| waits_for_death);
            removal.dead_at = dead_in.map(|after| steady(deadline(after), removal.dead_at.take()));
        }
        answering(status, generation, &gathered.snapshot);
        if starts_again && undo_cordon {
            again(status, &BEFORE_LEAVE);
        } else if starts_again {
            // A Node that stays cordoned is drained as it is; under the next lock that is
            // seen to anew. Forgotten here, the next pass would take the lock for it, only to
            // meet what stands in the way after it.
            again(status, &[RemovalStep::Lock]);
        }
    })
    .await?;
    if !keep_lock {
        if starts_again && undo_cordon {
            memory.drain_started = None;
            memory.drain = DrainFact::Open;
        }
        if reason == BlockedReason::Yielded {
            memory.drain = DrainFact::Open;
        }
        // Standing still is said already; the next pass, or the expiry, sees to the rest.
        let _ = release(ctx, key, memory).await;
    }
    ctx.metrics.standing(reason.as_str());
    Ok(Outcome::After(match reason {
        BlockedReason::DrainFailed => ctx.settings.drain_retry,
        // Settling is a matter of looking again; a person's answer wakes us by itself.
        BlockedReason::OutcomeUnknown | BlockedReason::Rejoining => {
            ctx.settings.retry.min(ctx.settings.wipe_poll * 4)
        }
        _ => ctx.settings.retry,
    }))
}

/// Keeps `Ready` true to what the removal's look at the machine told: nobody else looks at it.
pub(crate) fn answering(status: &mut TalosMachineStatus, generation: Option<i64>, seen: &Snapshot) {
    use MachineReadyReason as Reason;
    let was = |reason: Reason| {
        find_condition(&status.conditions, READY).is_some_and(|c| c.reason == reason.as_str())
    };
    let (reason, message) = match (&seen.target, &seen.node) {
        (TargetFact::Silent { why }, _) => (Reason::NodeUnreachable, why.clone()),
        (TargetFact::Answers(_), NodeFact::Present { name, ready, .. }) if !ready => {
            (Reason::NodeNotReady, format!("Node {name} is not Ready"))
        }
        (TargetFact::Answers(answer), node)
            if answer.running
                && (was(Reason::NodeUnreachable)
                    || (was(Reason::NodeNotReady) && matches!(node, NodeFact::Present { .. }))) =>
        {
            (Reason::Healthy, "the machine is healthy".to_owned())
        }
        _ => return,
    };
    set_condition(
        &mut status.conditions,
        READY,
        (reason == Reason::Healthy).into(),
        reason.as_str(),
        &message,
        generation,
        Timestamp::now(),
    );
}

async fn uncordon(key: &Key, gathered: &Gathered) -> Result<(), PassError> {
    let Some(client) = &gathered.kubernetes else {
        return Ok(());
    };
    let name = match &gathered.snapshot.node {
        NodeFact::Present { name, .. } => Some(name.clone()),
        _ => crate::cluster::probe::node_name(&gathered.machine, None),
    };
    if let Some(name) = name {
        crate::cluster::drain::uncordon(client, &name, None, &key.uid, Duration::from_secs(10))
            .await?;
    }
    Ok(())
}

async fn acquire(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    gathered: &Gathered,
) -> Result<Outcome, PassError> {
    let generation = gathered.machine.metadata.generation;
    // One that was lost since the decision would stand in the way of its own successor.
    memory.lock = None;
    // A control plane's removal and a teardown may end a transition.
    let completes = gathered.snapshot.machine.is_control_plane()
        || !matches!(
            gathered.snapshot.governing,
            super::facts::ClusterState::Cluster
        );
    let lock = match lock::acquire(ctx, &key.cluster, &key.operation(), completes).await {
        Ok(lock) => lock,
        Err(refused) => {
            let (reason, message) = (refused.reason, &refused.message);
            stand(ctx, key, memory, gathered, reason, message, false, false).await?;
            return Ok(Outcome::After(refused.again));
        }
    };
    if let (Some(before), Some(cluster)) = (lock.predecessor(), &gathered.cluster) {
        crate::cluster::abandoned::record_predecessor(ctx, cluster, &gathered.machines, before)
            .await?;
    }
    memory.lock = Some(lock);
    memory.lease_is_ours = false;
    ctx.metrics.locks_taken.inc();
    failpoint::hit("after-acquire");
    if !gathered.snapshot.machine.did(RemovalStep::Lock) {
        let begun = |status: &mut TalosMachineStatus| {
            again(status, &[RemovalStep::Check, RemovalStep::Drain]);
            finish(status, RemovalStep::Lock);
            begin(status, RemovalStep::Check);
            moving(
                status,
                generation,
                RemovalStep::Check,
                "acquired the cluster lock; checking the safety rules again",
            );
        };
        let mut written = write(&ctx.client, &gathered.machine, begun).await;
        // About now the webhook writes who asked for the removal.
        if let Err(error) = &written
            && crate::runtime::errors::is_conflict(error)
        {
            let api: Api<TalosMachine> = Api::namespaced(ctx.client.clone(), &key.namespace);
            let now = api.get(&key.name).await?;
            if now.metadata.uid == gathered.machine.metadata.uid {
                written = write(&ctx.client, &now, begun).await;
            }
        }
        events::step(ctx, &written?, "RemovalStarted").await;
    }
    Ok(Outcome::Again)
}

/// Waits, with the lock held, for what the machine does: its API is asked, the API server is not.
async fn wait(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    gathered: &Gathered,
    step: RemovalStep,
    message: &str,
) -> Result<Outcome, PassError> {
    let generation = gathered.machine.metadata.generation;
    let said = gathered
        .machine
        .condition(REMOVAL)
        .is_some_and(|c| c.status == ConditionStatus::True && c.reason == step.as_str());
    let stopped = gathered.snapshot.intent.as_ref();
    let stopped = stopped.is_some_and(|intent| intent.seen_stopping);
    write(&ctx.client, &gathered.machine, |status| {
        if let Some(intent) = &mut status.intent {
            intent.services_stopped = stopped;
        }
        if !said {
            begin(status, step);
            moving(status, generation, step, message);
        }
    })
    .await?;
    if !memory.holds_lock() && step != RemovalStep::Lock {
        // Work that goes on is worked on under the lock.
        if let Outcome::After(wait) = acquire(ctx, key, memory, gathered).await? {
            return Ok(Outcome::After(wait));
        }
    }
    if step != RemovalStep::Confirm {
        tokio::time::sleep(ctx.settings.wipe_poll.min(Duration::from_secs(1))).await;
        return Ok(Outcome::Again);
    }
    let began = ctx.clock.now();
    let kind = std::mem::discriminant(&gathered.snapshot.target);
    let stage = stage_of(&gathered.snapshot.target);
    while ctx.clock.now().saturating_sub(began) < ctx.settings.retry {
        tokio::select! {
            () = ctx.stopping.cancelled() => break,
            () = tokio::time::sleep(ctx.settings.wipe_poll) => {}
        }
        let Some(config) = &gathered.config else {
            break;
        };
        let (target, _) =
            crate::cluster::probe::look(ctx, &gathered.machine, Some(config), None, false).await;
        // That it falls silent is what a machine does on its way through a wipe.
        let changed = !matches!(target, TargetFact::Silent { .. })
            && (std::mem::discriminant(&target) != kind || stage_of(&target) != stage);
        memory.note_wait(&target, ctx.clock.now());
        if changed {
            break;
        }
    }
    Ok(Outcome::Again)
}

fn stage_of(target: &TargetFact) -> Option<(&str, &str)> {
    match target {
        TargetFact::Answers(answer) => Some((&answer.stage, &answer.boot_id)),
        _ => None,
    }
}

async fn finish_removal(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    gathered: &Gathered,
) -> Result<Outcome, PassError> {
    let accepted_rejoin = gathered.snapshot.machine.consent.accept_rejoin
        && matches!(gathered.snapshot.target, TargetFact::Answers(_));
    if accepted_rejoin {
        // The machine lives on under its name: it keeps its Node.
        uncordon(key, gathered).await?;
    } else if let (Some(client), NodeFact::Present { name, uid, .. }) =
        (&gathered.kubernetes, &gathered.snapshot.node)
        && gathered.snapshot.owner.is_none()
    {
        let nodes: Api<Node> = Api::all(client.clone());
        let params = DeleteParams {
            preconditions: Some(Preconditions {
                uid: Some(uid.clone()),
                resource_version: None,
            }),
            ..DeleteParams::default()
        };
        match nodes.delete(name, &params).await {
            Ok(_) => {}
            Err(error)
                if crate::runtime::errors::is_not_found(&error)
                    || crate::runtime::errors::is_conflict(&error) => {}
            Err(error) => return Err(error.into()),
        }
        failpoint::hit("after-node-deleted");
    }
    let recorded = match &gathered.cluster {
        Some(cluster) => {
            let written = write(&ctx.client, cluster, |status| {
                let machine = &gathered.machine;
                recreate::removed(status, machine);
                history::add(status, machine, history::outcome(machine));
            });
            Some(written.await?)
        }
        None => None,
    };
    ctx.note_end(key);
    finalizers::set(
        &ctx.client,
        &gathered.machine,
        names::MACHINE_FINALIZER,
        false,
    )
    .await?;
    failpoint::hit("after-finalizer-cleared");
    if release(ctx, key, memory).await.is_err() {
        // The cluster's next look takes it off the Lease.
        ctx.wake_cluster(&key.namespace, &key.cluster);
    }
    failpoint::hit("after-release");
    if let Some(cluster) = recorded {
        events::ended(ctx, &cluster, key).await;
    }
    ctx.metrics.removals_finished.inc();
    tracing::info!(machine = key.name, confirmed = ?gathered.snapshot.machine.confirmed, "removal finished");
    Ok(Outcome::Gone)
}

async fn let_go(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    gathered: &Gathered,
    why: LetGo,
    not_wiped: bool,
) -> Result<Outcome, PassError> {
    tracing::info!(
        machine = key.name,
        ?why,
        "removing the finalizer without changing the machine"
    );
    if let Err(error) = uncordon(key, gathered).await {
        // A cordon that stays is marked with our operation; the object must not stay for it.
        tracing::warn!(machine = key.name, error = %error, "failed to uncordon the Node");
        if why == LetGo::Cancelled {
            return Err(error);
        }
    }
    if why == LetGo::NamespaceTerminating {
        events::namespace_let_go(ctx, gathered).await;
    } else if not_wiped {
        // Only its own cluster keeps a record of it; that one goes too, the Event stays a while.
        if why == LetGo::Orphaned {
            crate::cluster::abandoned::record_not_wiped(ctx, gathered).await?;
        }
        events::let_go_unwiped(ctx, gathered).await;
    }
    let recorded = if why == LetGo::Cancelled && recreate::was_managed(&gathered.snapshot) {
        recreate::record(ctx, gathered).await?
    } else {
        None
    };
    // Before the finalizer goes: a Lease that names an object that is gone is a removal that
    // was broken off.
    if let Err(error) = release(ctx, key, memory).await
        && why != LetGo::NamespaceTerminating
    {
        let message = format!(
            "the removal cannot be canceled yet because releasing the cluster lock failed: {error}. The agent keeps retrying"
        );
        write(&ctx.client, &gathered.machine, |status| {
            let reason = BlockedReason::ClusterLockHeld.as_str();
            standing(
                status,
                gathered.machine.metadata.generation,
                reason,
                &message,
            );
        })
        .await?;
        return Ok(Outcome::After(ctx.settings.retry));
    }
    finalizers::set(
        &ctx.client,
        &gathered.machine,
        names::MACHINE_FINALIZER,
        false,
    )
    .await?;
    if let Some(cluster) = recorded {
        events::ended(ctx, &cluster, key).await;
        failpoint::hit("taken-back-gone");
        if let Err(error) = recreate::restore(ctx, &cluster).await {
            tracing::warn!(machine = key.name, %error, "failed to recreate the TalosMachine; the cluster controller will retry");
            ctx.wake_cluster(&key.namespace, &key.cluster);
        }
    }
    Ok(Outcome::Gone)
}

/// The condition while a call is on its way, and the steps around it, in one write.
pub fn call_begins(status: &mut TalosMachineStatus, generation: Option<i64>, call: &Call) {
    let step = match call {
        Call::LeaveEtcd { .. } | Call::RemoveMember { .. } => RemovalStep::LeaveEtcd,
        Call::Reset { .. } => RemovalStep::Reset,
    };
    begin(status, step);
    let removal: &mut RemovalStatus = status.removal.get_or_insert_default();
    if let Call::Reset { wipe, .. } = call {
        removal.wiped.clone_from(wipe);
    }
    let message = match call {
        Call::LeaveEtcd { member_id } => format!(
            "leaving etcd (member {})",
            names::format_etcd_id(*member_id)
        ),
        Call::RemoveMember { member_id } => format!(
            "removing etcd member {} through another control plane",
            names::format_etcd_id(*member_id)
        ),
        Call::Reset { wipe, .. } => format!("wiping the partitions {}", wipe.join(", ")),
    };
    moving(status, generation, step, &message);
}

/// Takes back [`call_begins`], with its intent: what `before`, the status that it was done to,
/// said of the removal stands again.
pub fn call_taken_back(status: &mut TalosMachineStatus, before: Option<&TalosMachineStatus>) {
    status.intent = None;
    let was = before.and_then(|before| before.removal.as_ref());
    if let (Some(removal), Some(was)) = (&mut status.removal, was) {
        removal.step.clone_from(&was.step);
        removal.steps.clone_from(&was.steps);
        removal.wiped.clone_from(&was.wiped);
    } else {
        status.removal = was.cloned();
    }
    status.conditions.retain(|c| c.type_ != REMOVAL);
    let condition = before.and_then(|before| find_condition(&before.conditions, REMOVAL));
    status.conditions.extend(condition.cloned());
}

/// `before`, where it is the same time but for how long each look took: each new one would be
/// a write.
fn steady(at: Time, before: Option<Time>) -> Time {
    let close = |before: &Time| before.0.duration_since(at.0).abs() < SignedDuration::from_secs(10);
    before.filter(close).unwrap_or(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_looks_again_itself_goes_on_without_another_look() {
        let reset = Call::Reset {
            wipe: vec!["STATE".into()],
            reboot: true,
        };
        let wait = |step| Step::Wait {
            step,
            message: String::new(),
        };
        let goes = [
            Step::Send(Call::LeaveEtcd { member_id: 1 }),
            Step::Send(reset),
            Step::Finish,
            wait(RemovalStep::Confirm),
        ];
        assert!(goes.iter().all(can_reuse_snapshot), "{goes:?}");
        let looks = [
            // Nothing but the rules stands between this and a voter of others.
            Step::Send(Call::RemoveMember { member_id: 1 }),
            Step::AcquireLock,
            Step::Drain,
            Step::Forfeit,
            Step::BeginHold,
            Step::LeaveConfirmed { boot_id: None },
            Step::RejoinedAs { member_id: 1 },
            Step::Wiped {
                confirmed: true,
                not_wiped: false,
            },
            wait(RemovalStep::LeaveEtcd),
            super::super::decide::stand(BlockedReason::Held, "held"),
        ];
        assert!(!looks.iter().any(can_reuse_snapshot), "{looks:?}");
    }

    #[test]
    fn a_call_that_is_taken_back_leaves_the_status_as_it_was() {
        let calls = [
            Call::LeaveEtcd { member_id: 1 },
            Call::RemoveMember { member_id: 1 },
            Call::Reset {
                wipe: vec!["STATE".into()],
                reboot: true,
            },
        ];
        let mut drained = TalosMachineStatus::default();
        finish(&mut drained, RemovalStep::Drain);
        begin(&mut drained, RemovalStep::LeaveEtcd);
        moving(
            &mut drained,
            Some(1),
            RemovalStep::LeaveEtcd,
            "the Node is drained",
        );
        let mut left = drained.clone();
        record_left(&mut left, Some("boot".into()), Some(1));
        for before in [TalosMachineStatus::default(), drained, left] {
            for call in &calls {
                let mut status = before.clone();
                call_begins(&mut status, Some(1), call);
                assert_ne!(status, before, "{call:?}");
                call_taken_back(&mut status, Some(&before));
                assert_eq!(status, before, "{call:?}");
            }
        }
        // What somebody else wrote meanwhile stays.
        let mut status = TalosMachineStatus::default();
        call_begins(&mut status, Some(1), &calls[2]);
        status.observed_generation = Some(7);
        call_taken_back(&mut status, None);
        assert_eq!(status.observed_generation, Some(7));
        assert_eq!((status.removal, status.conditions), (None, Vec::new()));
    }

    #[test]
    fn an_intent_that_is_read_back_is_known_again() {
        let intent = ichor_api::machine::Intent {
            step: "Reset".into(),
            operation: "removal/TalosMachine/cp-1/1".into(),
            instance: "pod".into(),
            deadline: deadline(Duration::from_millis(30_400)),
            deadline_seconds: 31,
            node_id: None,
            boot_id: None,
            hardware_uuid: None,
            member_id: None,
            lease_uid: Some("lease".into()),
            lease_transitions: 7,
            wipe: vec!["STATE".into()],
            reboot: true,
            services_stopped: false,
        };
        let stored = serde_json::to_string(&intent).unwrap();
        let read = serde_json::from_str(&stored).unwrap();
        let key = crate::engine::intent::intent_key;
        assert_eq!(key(&intent), key(&read));
    }
}
