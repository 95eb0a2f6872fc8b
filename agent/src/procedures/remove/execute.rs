//! Performs one step of a removal and records it in the machine's status.

use std::time::Duration;

use ichor_api::conditions::{BlockedReason, REMOVAL, RemovalStep};
use ichor_api::machine::TalosMachineStatus;
use ichor_api::names::{self, MACHINE_FINALIZER};
use ichor_api::{ConditionStatus, TalosMachine};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::Api;

use super::assess::was_managed;
use super::cancel::{cancel, is_withdrawn};
use super::decide::next;
use super::drain::drain;
use super::facts::{Call, ClusterState, DrainFact, NodeFact, TargetFact};
use super::former_nodes::delete_node;
use super::observe::{Observed, observe};
use super::report::update_ready;
use super::send::send_call;
use super::state::State;
use super::step::{LetGo, Step};
use crate::cleanup::abandoned::{record_not_wiped, record_predecessor, record_unconfirmed};
use crate::cleanup::recreate;
use crate::engine::Outcome;
use crate::engine::procedure::{Pass, Procedure};
use crate::engine::steps::{Run, forfeit, next_probe};
use crate::error::PassError;
use crate::probe::{look, node_name};
use crate::runtime::context::Context;
use crate::runtime::errors::is_conflict;
use crate::runtime::failpoint;
use crate::runtime::key::Key;
use crate::runtime::time::{deadline, hold_token, stamp};
use crate::status::removal::{begin, finish, record_left, reopen, set_blocked, set_progressing};
use crate::status::{events, finalizers, history, record_in_cluster, write};

/// The steps that are repeated when a removal restarts.
const BEFORE_LEAVE: [RemovalStep; 3] = [RemovalStep::Lock, RemovalStep::Check, RemovalStep::Drain];

pub(super) struct Removal<'a>(pub &'a Key);

impl Procedure for Removal<'_> {
    type State = State;
    type Observed = Observed;
    type Step = Step;

    async fn observe(&self, ctx: &Context, run: &mut Run<State>) -> Result<Observed, PassError> {
        Box::pin(observe(ctx, self.0, run)).await
    }

    fn decide(observed: &Observed) -> Step {
        halt(observed).unwrap_or_else(|| next(&observed.snapshot))
    }

    /// These steps observe again themselves, only wait, or write conditionally on the objects that were
    /// read. Each reuse saves three API requests.
    fn can_reuse(step: &Step) -> bool {
        match step {
            Step::Send(Call::LeaveEtcd { .. } | Call::Reset { .. }) | Step::Finish => true,
            Step::Wait { step, .. } => *step == RemovalStep::Confirm,
            _ => false,
        }
    }

    fn on_unlocked(state: &mut State) {
        state.drain.standby_awaited = None;
        state.forfeit_tried = false;
    }

    async fn execute(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        observed: Observed,
        step: Step,
    ) -> Result<Pass<Observed>, PassError> {
        let (key, generation) = (self.0, observed.machine.metadata.generation);
        if matches!(step, Step::Drain | Step::Send(_))
            && let Some(note) = &observed.unfit_pools
        {
            events::unfit_pools(ctx, &observed.machine, note).await;
        }
        if matches!(step, Step::Send(_)) && is_withdrawn(ctx, &observed.machine).await? {
            cancel(ctx, &observed.machine).await?;
            return Ok(Outcome::Again.into());
        }
        let outcome = match step {
            Step::Blocked {
                reason,
                message,
                undo_cordon,
            } => block(ctx, key, run, &observed, reason, &message, undo_cordon).await?,
            Step::BeginHold => {
                let token = hold_token(&key.uid);
                write(&ctx.client, &observed.machine, |status| {
                    let removal = status.removal.get_or_insert_default();
                    removal.hold = Some(token);
                    removal.blocked_since = None;
                })
                .await?;
                Outcome::Again
            }
            Step::AcquireLock => acquire(ctx, key, run, &observed).await?,
            Step::Drain => return Box::pin(drain(ctx, run, observed)).await,
            Step::Forfeit => {
                failpoint::hit("before-forfeit");
                run.state.forfeit_tried = true;
                forfeit(ctx, &run.lock, observed.talos.as_ref()).await;
                let mut known = observed;
                known.snapshot.forfeit_tried = true;
                return Ok(Pass::Continue(Box::new(known)));
            }
            Step::Send(call) => return Box::pin(send_call(ctx, run, &observed, call)).await,
            Step::Identified { hardware_uuid } => {
                write(&ctx.client, &observed.machine, |status| {
                    status.identity.get_or_insert_default().hardware_uuid = Some(hardware_uuid);
                })
                .await?;
                Outcome::Again
            }
            Step::LeaveConfirmed { boot_id } => {
                let sent = observed.snapshot.intent.as_ref().and_then(|i| i.member_id);
                let member = sent.or_else(|| observed.snapshot.machine.member_id());
                let written = write(&ctx.client, &observed.machine, |status| {
                    record_left(status, boot_id, member);
                    begin(status, RemovalStep::Reset);
                    let message = "the machine has left etcd and will be wiped next";
                    set_progressing(status, generation, RemovalStep::Reset, message);
                })
                .await?;
                ctx.metrics.members_left.inc();
                events::step(ctx, &written, "LeftEtcd").await;
                ctx.wake_cluster(&key.namespace, &key.cluster);
                failpoint::hit("after-leave-confirmed");
                return Ok(settled(observed, written));
            }
            Step::RejoinedAs { member_id } => {
                use RemovalStep::{Check, Confirm, Drain, LeaveEtcd, Reset};
                tracing::warn!(
                    machine = key.name,
                    member = names::format_etcd_id(member_id),
                    "the machine rejoined etcd as a new member"
                );
                let assigned = ichor_rules::owners::assigned_member_id(&observed.machine);
                write(&ctx.client, &observed.machine, |status| {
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
                    reopen(status, &[Check, Drain, LeaveEtcd, Reset, Confirm]);
                    begin(status, RemovalStep::Check);
                })
                .await?;
                run.state.forfeit_tried = false;
                Outcome::Again
            }
            Step::WithdrawIntent { leave_by_id, why } => {
                tracing::info!(
                    machine = key.name,
                    why,
                    "an earlier Talos request had no effect; the agent will check again whether to send it"
                );
                run.settle(ctx, &observed.machine, |status| {
                    if let Some(removal) = &mut status.removal {
                        removal.leave_by_id = leave_by_id;
                        removal.wiped.clear();
                    }
                    reopen(status, &[RemovalStep::Reset, RemovalStep::Confirm]);
                })
                .await?;
                run.state.locked_out = None;
                Outcome::Again
            }
            Step::Wiped {
                confirmed,
                not_wiped,
            } => {
                if not_wiped && !observed.snapshot.machine.not_wiped {
                    record_not_wiped(ctx, observed.cluster.as_ref(), &observed.machine).await?;
                } else if !not_wiped && !confirmed {
                    record_unconfirmed(ctx, observed.cluster.as_ref(), &observed.machine).await?;
                }
                let message = if confirmed {
                    "the machine's system partitions are wiped, and it is in maintenance mode"
                } else if not_wiped {
                    "the machine was not wiped, as the skip-reset annotation allows"
                } else {
                    "the reset started, but the machine did not come back online to confirm the wipe"
                };
                let written = write(&ctx.client, &observed.machine, |status| {
                    status.intent = None;
                    finish(status, RemovalStep::Reset);
                    finish(status, RemovalStep::Confirm);
                    begin(status, RemovalStep::Finish);
                    let removal = status.removal.get_or_insert_default();
                    removal.confirmed = Some(confirmed);
                    removal.not_wiped = not_wiped;
                    set_progressing(status, generation, RemovalStep::Finish, message);
                })
                .await?;
                events::step(ctx, &written, history::outcome(&written).as_str()).await;
                failpoint::hit("after-wipe-seen");
                return Ok(settled(observed, written));
            }
            Step::Wait { step, message } => wait(ctx, key, run, &observed, step, &message).await?,
            Step::Finish => finish_removal(ctx, key, run, &observed).await?,
            Step::LetGo { why, not_wiped } => {
                let_go(ctx, key, run, &observed, why, not_wiped).await?
            }
        };
        Ok(outcome.into())
    }
}

/// In `Observe` mode, ends a removal that can still be canceled, so that no wipe stays queued.
fn halt(observed: &Observed) -> Option<Step> {
    let cluster = observed.cluster.as_ref().filter(|c| c.is_observed())?;
    let snapshot = &observed.snapshot;
    let consent = &snapshot.machine.consent;
    let can_end = snapshot.governing == ClusterState::Cluster
        && snapshot.intent.is_none()
        && !observed.machine.is_past_leave();
    (can_end && consent.allow_delete && !consent.cancel).then(|| {
        // A deletion from before the switch asked for a removal, which the user may want to repeat.
        let deleted = observed.machine.metadata.deletion_timestamp.as_ref();
        let since = cluster.observing().map(|c| &c.last_transition_time);
        let has_left = deleted
            .zip(since)
            .is_some_and(|(at, since)| at.0 >= since.0)
            && ichor_rules::mode::has_left(cluster, &observed.machine);
        Step::LetGo {
            why: if has_left {
                LetGo::Orphaned
            } else {
                LetGo::Cancelled
            },
            not_wiped: has_left
                && was_managed(snapshot)
                && !matches!(snapshot.target, TargetFact::Maintenance { .. }),
        }
    })
}

/// Continues with the machine whose intent was just cleared.
fn settled(observed: Observed, written: TalosMachine) -> Pass<Observed> {
    let mut known = observed.with_machine(written);
    known.snapshot.intent = None;
    Pass::Continue(Box::new(known))
}

async fn block(
    ctx: &Context,
    key: &Key,
    run: &mut Run<State>,
    observed: &Observed,
    reason: BlockedReason,
    message: &str,
    undo_cordon: bool,
) -> Result<Outcome, PassError> {
    let generation = observed.machine.metadata.generation;
    if undo_cordon {
        uncordon(key, observed).await?;
    }
    let past_leave = observed.snapshot.machine.did(RemovalStep::LeaveEtcd);
    let starts_again = !past_leave && observed.snapshot.intent.is_none();
    let report = write(&ctx.client, &observed.machine, |status| {
        set_blocked(status, generation, reason, message);
        if let Some(erased) = &observed.erased {
            erased.store(status);
        }
        if observed.is_refused && starts_again {
            let removal = status.removal.get_or_insert_default();
            removal.blocked_since.get_or_insert_with(stamp);
        } else if let Some(removal) = &mut status.removal {
            removal.blocked_since = None;
        }
        if let Some(removal) = &mut status.removal {
            let waits_for_death = matches!(
                reason,
                BlockedReason::NodeUnreachable | BlockedReason::BelowDeclaredCount
            );
            let dead_in = observed.dead_in.filter(|_| waits_for_death);
            removal.dead_at = dead_in.map(|after| steady(deadline(after), removal.dead_at.take()));
        }
        update_ready(status, generation, &observed.snapshot);
        if starts_again && undo_cordon {
            reopen(status, &BEFORE_LEAVE);
        } else if starts_again {
            // The drain stays finished until the next lock. Otherwise, the next pass would take the
            // lock to drain, only to be blocked again afterward.
            reopen(status, &[RemovalStep::Lock]);
        }
    });
    run.block(ctx, report).await?;
    if starts_again && undo_cordon {
        run.state.drain.restart();
    }
    if reason == BlockedReason::Yielded {
        run.state.drain.fact = DrainFact::Open;
    }
    ctx.metrics.count_blocked(reason.as_str());
    Ok(Outcome::After(match reason {
        BlockedReason::DrainFailed => ctx.settings.drain_retry,
        // No watch reports these changes, so poll more often.
        BlockedReason::OutcomeUnknown | BlockedReason::Rejoining => {
            ctx.settings.retry.min(ctx.settings.wipe_poll * 4)
        }
        _ => ctx.settings.retry,
    }))
}

async fn uncordon(key: &Key, observed: &Observed) -> Result<(), PassError> {
    let Some(client) = &observed.kubernetes else {
        return Ok(());
    };
    let name = match &observed.snapshot.node {
        NodeFact::Present { name, .. } => Some(name.clone()),
        _ => node_name(&observed.machine, None),
    };
    if let Some(name) = name {
        crate::drain::uncordon(client, &name, &key.uid, Duration::from_secs(10)).await?;
    }
    Ok(())
}

async fn acquire(
    ctx: &Context,
    key: &Key,
    run: &mut Run<State>,
    observed: &Observed,
) -> Result<Outcome, PassError> {
    let generation = observed.machine.metadata.generation;
    // A control plane's removal and a teardown may end a transition.
    let completes = observed.snapshot.machine.is_control_plane()
        || !matches!(observed.snapshot.governing, ClusterState::Cluster);
    let lock = match run.request_lock(ctx, observed.priority, completes).await {
        Ok(lock) => lock,
        Err(refused) => {
            let (reason, message) = (refused.reason, &refused.message);
            let undo_cordon = reason == BlockedReason::IchorUpgraded;
            block(ctx, key, run, observed, reason, message, undo_cordon).await?;
            return Ok(Outcome::After(refused.again));
        }
    };
    if let (Some(before), Some(cluster)) = (lock.predecessor(), &observed.cluster) {
        record_predecessor(ctx, cluster, &observed.machines, before).await?;
    }
    run.hold(ctx, lock);
    failpoint::hit("after-acquire");
    if !observed.snapshot.machine.did(RemovalStep::Lock) {
        let begun = |status: &mut TalosMachineStatus| {
            reopen(status, &[RemovalStep::Check, RemovalStep::Drain]);
            finish(status, RemovalStep::Lock);
            begin(status, RemovalStep::Check);
            let message = "acquired the cluster lock; checking the safety rules again";
            set_progressing(status, generation, RemovalStep::Check, message);
        };
        let mut written = write(&ctx.client, &observed.machine, begun).await;
        // The webhook records the removal's requester at about this time.
        if let Err(error) = &written
            && is_conflict(error)
        {
            let api: Api<TalosMachine> = Api::namespaced(ctx.client.clone(), &key.namespace);
            let now = api.get(&key.name).await?;
            if now.metadata.uid == observed.machine.metadata.uid {
                written = write(&ctx.client, &now, begun).await;
            }
        }
        events::step(ctx, &written?, "RemovalStarted").await;
    }
    Ok(Outcome::Again)
}

/// Waits with the lock held, polling Talos but not the API server.
async fn wait(
    ctx: &Context,
    key: &Key,
    run: &mut Run<State>,
    observed: &Observed,
    step: RemovalStep,
    message: &str,
) -> Result<Outcome, PassError> {
    let generation = observed.machine.metadata.generation;
    let is_reported = observed
        .machine
        .condition(REMOVAL)
        .is_some_and(|c| c.status == ConditionStatus::True && c.reason == step);
    let stopped = observed.snapshot.intent.as_ref();
    let stopped = stopped.is_some_and(|intent| intent.seen_stopping);
    write(&ctx.client, &observed.machine, |status| {
        if let Some(intent) = &mut status.intent {
            intent.services_stopped = stopped;
        }
        if !is_reported {
            begin(status, step);
            set_progressing(status, generation, step, message);
        }
    })
    .await?;
    if !run.lock.is_held() {
        // The wait needs the lock, also after a restart.
        if let Outcome::After(wait) = acquire(ctx, key, run, observed).await? {
            return Ok(Outcome::After(wait));
        }
    }
    if step != RemovalStep::Confirm {
        tokio::time::sleep(ctx.settings.wipe_poll.min(Duration::from_secs(1))).await;
        return Ok(Outcome::Again);
    }
    let began = ctx.clock.now();
    let kind = std::mem::discriminant(&observed.snapshot.target);
    let stage = stage_of(&observed.snapshot.target);
    while next_probe(ctx, began).await {
        let Some(config) = &observed.config else {
            break;
        };
        let (target, _) = look(ctx, &observed.machine, Ok(config), false).await;
        // A machine is expected to become unreachable during its wipe.
        let changed = !matches!(target, TargetFact::Silent { .. })
            && (std::mem::discriminant(&target) != kind || stage_of(&target) != stage);
        run.state.note_probe(true, &target, ctx.clock.now());
        if changed {
            break;
        }
    }
    Ok(Outcome::Again)
}

fn stage_of(target: &TargetFact) -> Option<(&str, &str)> {
    let answer = target.answer()?;
    Some((&answer.stage, &answer.boot_id))
}

async fn finish_removal(
    ctx: &Context,
    key: &Key,
    run: &mut Run<State>,
    observed: &Observed,
) -> Result<Outcome, PassError> {
    let accepted_rejoin = observed.snapshot.machine.consent.accept_rejoin
        && matches!(observed.snapshot.target, TargetFact::Answers(_));
    let mut node = observed.snapshot.node.clone();
    // Nothing else would delete the Node. Only a teardown expects its API server to be gone.
    if let (NodeFact::Unknown { .. }, Some(client), ClusterState::Cluster) =
        (&node, &observed.kubernetes, &observed.snapshot.governing)
    {
        node = crate::probe::try_node_fact(client, &observed.machine, &observed.snapshot.target)
            .await?;
    }
    if accepted_rejoin {
        // The machine rejoined under the same name, so keep its Node.
        uncordon(key, observed).await?;
    } else if let (Some(client), NodeFact::Present { name, uid, .. }) =
        (&observed.kubernetes, &node)
        && observed.snapshot.owner.is_none()
    {
        delete_node(client, name, Some(uid.clone())).await?;
        failpoint::hit("after-node-deleted");
    }
    if let (Some(client), ClusterState::Cluster) =
        (&observed.kubernetes, &observed.snapshot.governing)
    {
        super::former_nodes::delete(client, &observed.snapshot.machine.identity).await?;
    }
    let recorded = match &observed.cluster {
        Some(cluster) => {
            let written = record_in_cluster(ctx, cluster, |status| {
                let machine = &observed.machine;
                recreate::removed(status, machine);
                history::add(status, machine, history::outcome(machine));
            });
            Some(written.await?)
        }
        None => None,
    };
    ctx.observed
        .note_end(&key.namespace, &key.cluster, &key.uid);
    finalizers::set(&ctx.client, &observed.machine, MACHINE_FINALIZER, false).await?;
    failpoint::hit("after-finalizer-cleared");
    if run.try_release(ctx).await.is_err() {
        // The cluster controller clears the Lease.
        ctx.wake_cluster(&key.namespace, &key.cluster);
    }
    failpoint::hit("after-release");
    if let Some(cluster) = recorded {
        events::ended(ctx, &cluster, key).await;
    }
    ctx.metrics.removals_finished.inc();
    tracing::info!(machine = key.name, confirmed = ?observed.snapshot.machine.confirmed, "removal finished");
    Ok(Outcome::Done)
}

async fn let_go(
    ctx: &Context,
    key: &Key,
    run: &mut Run<State>,
    observed: &Observed,
    why: LetGo,
    not_wiped: bool,
) -> Result<Outcome, PassError> {
    tracing::info!(
        machine = key.name,
        ?why,
        "removing the finalizer without changing the machine"
    );
    if let Err(error) = uncordon(key, observed).await {
        // A leftover cordon names this operation, and must not block the object's deletion.
        tracing::warn!(machine = key.name, error = %error, "failed to uncordon the Node");
        if why == LetGo::Cancelled {
            return Err(error);
        }
    }
    if why == LetGo::NamespaceTerminating {
        events::namespace_let_go(ctx, &observed.machine, &observed.machines).await;
    } else if not_wiped {
        // The record is deleted with the TalosCluster, but the Event outlasts it.
        if why == LetGo::Orphaned {
            record_not_wiped(ctx, observed.cluster.as_ref(), &observed.machine).await?;
        }
        events::let_go_unwiped(ctx, &observed.machine).await;
    }
    let recorded = match &observed.cluster {
        Some(cluster) if why == LetGo::Cancelled && was_managed(&observed.snapshot) => Some(
            recreate::record(ctx, cluster, &observed.machine, &observed.snapshot.target).await?,
        ),
        _ => None,
    };
    // Release first: a Lease that names a deleted machine counts as an abandoned removal.
    if let Err(error) = run.try_release(ctx).await
        && why != LetGo::NamespaceTerminating
    {
        let message = format!(
            "the removal cannot be canceled yet because releasing the cluster lock failed: {error}. The agent keeps retrying"
        );
        write(&ctx.client, &observed.machine, |status| {
            let reason = BlockedReason::ClusterLockHeld;
            let generation = observed.machine.metadata.generation;
            set_blocked(status, generation, reason, &message);
        })
        .await?;
        return Ok(Outcome::After(ctx.settings.retry));
    }
    finalizers::set(&ctx.client, &observed.machine, MACHINE_FINALIZER, false).await?;
    if let Some(cluster) = recorded {
        events::ended(ctx, &cluster, key).await;
        failpoint::hit("taken-back-gone");
        if let Err(error) = recreate::recreate_all(ctx, &cluster).await {
            tracing::warn!(machine = key.name, %error, "failed to recreate the TalosMachine; the cluster controller will retry");
            ctx.wake_cluster(&key.namespace, &key.cluster);
        }
    }
    Ok(Outcome::Done)
}

/// Keeps `before` if it differs only by jitter, which would cause a write in every pass.
fn steady(at: Time, before: Option<Time>) -> Time {
    let close = |before: &Time| before.0.duration_since(at.0).abs() < SignedDuration::from_secs(10);
    before.filter(close).unwrap_or(at)
}

#[cfg(test)]
mod tests {
    use super::super::report::{call_begins, call_taken_back};
    use super::*;

    #[test]
    fn only_steps_that_recheck_reuse_the_snapshot() {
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
        assert!(goes.iter().all(Removal::can_reuse), "{goes:?}");
        let looks = [
            // Only the rules prevent this call from removing another machine's voter.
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
            super::super::step::blocked(BlockedReason::Held, "held"),
        ];
        assert!(!looks.iter().any(Removal::can_reuse), "{looks:?}");
    }

    #[test]
    fn withdrawn_call_restores_the_status() {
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
        set_progressing(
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
        // Concurrent changes to other fields are preserved.
        let mut status = TalosMachineStatus::default();
        call_begins(&mut status, Some(1), &calls[2]);
        status.observed_generation = Some(7);
        call_taken_back(&mut status, None);
        assert_eq!(status.observed_generation, Some(7));
        assert_eq!((status.removal, status.conditions), (None, Vec::new()));
    }

    #[test]
    fn intent_key_survives_serialization() {
        let intent = ichor_api::machine::Intent {
            sender: None,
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
