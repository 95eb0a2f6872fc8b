//! Follows each machine until it has recovered from its last change, and blocks other machines meanwhile.

use std::sync::Arc;

use ichor_api::conditions::NODE_READY;
use ichor_api::operation::OperationPhase;
use ichor_api::reason::Reason;
use ichor_api::recovery::{Loss, LossKind, Recovery};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_machine_config::disruption::is_restarting;
use ichor_rules::membership::is_member;
use kube::{Client, ResourceExt as _};

use super::survey::unreadable;
use super::{gates, progress};
use crate::engine::Blocked;
use crate::probe::recovery::{NodeState, digest};
use crate::runtime::context::Context;
use crate::runtime::time::{elapsed, stamp};
use crate::status::{is_true, write};

/// Updates `status.recovery`.
pub async fn follow(ctx: &Context, machine: TalosMachine) -> kube::Result<TalosMachine> {
    if machine.status.as_ref().is_none_or(|s| s.recovery.is_none()) {
        return Ok(machine);
    }
    let mut next = machine.recovery().cloned().map(Box::new);
    if let Some(record) = &mut next {
        let operations = ctx.watched_operations(
            &machine.namespace().unwrap_or_default(),
            &machine.spec.cluster_ref.name,
        );
        record.skipped = is_skipped(&machine, record, &operations);
        if let Some(losses) = losses(ctx, &machine, record, &operations).await {
            let since = record.healthy_since.take().unwrap_or_else(stamp);
            record.healthy_since = losses.is_empty().then_some(since);
            record.losses = losses;
        } else if is_changing(&machine) {
            return Ok(machine);
        }
    }
    let watch = Some(ctx.settings.recovery_watch);
    let unproven = next.filter(|next| next.healthy_since.as_ref().map(elapsed) < watch);
    write(&ctx.client, &machine, |status| status.recovery = unproven).await
}

/// The current losses, or `None` while the change is in progress or the Node is unavailable.
async fn losses(
    ctx: &Context,
    machine: &TalosMachine,
    record: &Recovery,
    operations: &[Arc<TalosOperation>],
) -> Option<Vec<Loss>> {
    if is_changing(machine) || !is_true(machine, NODE_READY) {
        return None;
    }
    let (namespace, name) = (machine.namespace()?, &machine.spec.cluster_ref.name);
    let cluster = ctx.watched_cluster(&namespace, name)?;
    let managed = ctx.credentials.kubernetes(&cluster).await.ok()?;
    let state = NodeState::read_after(&managed, &machine.identity().node_name?, record)
        .await
        .ok()??;
    let is_recent = elapsed(&record.changed_at) < ctx.settings.return_wait;
    if is_recent && state.awaits_reboot(record) {
        return None;
    }
    // A check that begins to fail is attributed to the machines that have the latest change.
    let is_more_likely = |other: &Arc<TalosMachine>| {
        let later = other
            .recovery()
            .filter(|theirs| theirs.changed_at > record.changed_at);
        later.is_some_and(|theirs| {
            !is_recent
                || (&theirs.entries, &theirs.talos_target)
                    != (&record.entries, &record.talos_target)
        }) || (other.metadata.name != machine.metadata.name && is_in_flight(other, operations))
    };
    let is_suspect = record.healthy_since.is_none()
        || !ctx.watched_of(&namespace, name).iter().any(is_more_likely);
    let mut losses = state.losses(machine, record, &ctx.settings);
    losses.extend(failed_checks(&managed, &cluster, record, is_suspect).await);
    Some(losses)
}

/// The checks that passed before the change and fail now. Only with `may_begin` is any of them new.
async fn failed_checks(
    managed: &Client,
    cluster: &TalosCluster,
    record: &Recovery,
    may_begin: bool,
) -> Vec<Loss> {
    let mut losses = Vec::new();
    for (index, check) in cluster.rollout().health_checks.iter().enumerate() {
        let name = digest(check);
        let is_known = record.loss(LossKind::HealthCheck, &name).is_some();
        if (is_known || (may_begin && record.health_checks.contains(&name)))
            && gates::fails(managed, cluster, check)
                .await
                .unwrap_or(is_known)
        {
            let message =
                format!("health check spec.rollout.healthChecks[{index}] ({check}) fails");
            losses.push(record.lose(LossKind::HealthCheck, &name, &message, &stamp()));
        }
    }
    losses
}

/// Blocks while a Node has a loss, unless its machine is in flight, skipped or `ignored`.
pub async fn gate(
    ctx: &Context,
    managed: &Client,
    cluster: &TalosCluster,
    operation: Option<&TalosOperation>,
    ignored: &[String],
) -> Result<(), Blocked> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let mut machines = ctx.watched_of(&namespace, &name);
    machines.retain(|m| m.recovery().is_some() && is_member(m) && !ignored.contains(&m.name_any()));
    machines.sort_by_cached_key(|m| {
        (
            m.recovery().map(|record| record.changed_at.clone()),
            m.name_any(),
        )
    });
    let mut operations = ctx.watched_operations(&namespace, &name);
    if let Some(operation) = operation {
        // The cache may still show the previous machine as in flight.
        operations.retain(|other| other.metadata.uid != operation.metadata.uid);
        operations.push(Arc::new(operation.clone()));
    }
    machines.retain(|machine| !is_in_flight(machine, &operations));
    for (age, machine) in machines.iter().rev().enumerate() {
        let (Some(record), Some(node)) = (machine.recovery(), machine.identity().node_name) else {
            continue;
        };
        // The status of a machine can be a minute old, which matters most for the last one.
        if (age > 0 && record.healthy_since.is_some()) || is_skipped(machine, record, &operations) {
            continue;
        }
        let state = NodeState::read_after(managed, &node, record)
            .await
            .map_err(|e| unreadable(&e))?;
        let losses = state.map(|state| state.losses(machine, record, &ctx.settings));
        // A Node that is down has not recovered either.
        let mut losses = losses.as_ref().unwrap_or(&record.losses).iter();
        if let Some(loss) = losses.find(|loss| loss.blocks_others()) {
            if record.losses.is_empty() {
                ctx.wake(machine);
            }
            let message = format!(
                "waiting for {} to recover from its last change: {}",
                machine.name_any(),
                loss.message
            );
            return Err(Blocked::new(Reason::NotRecovered, message));
        }
    }
    Ok(())
}

fn is_changing(machine: &TalosMachine) -> bool {
    machine.intent().is_some() || is_restarting(machine)
}

fn is_in_flight(machine: &TalosMachine, operations: &[Arc<TalosOperation>]) -> bool {
    let unfinished = operations.iter().filter(|o| !o.phase().is_over());
    let mut entries =
        unfinished.filter_map(|o| progress::entry(o, machine.metadata.name.as_ref()?));
    entries.any(|entry| entry.phase == OperationPhase::Running)
}

/// Whether a user skipped the machine after its last change, when that required the verb `override`.
fn is_skipped(
    machine: &TalosMachine,
    record: &Recovery,
    operations: &[Arc<TalosOperation>],
) -> bool {
    let name = machine.name_any();
    let mut entries = operations.iter().filter_map(|o| progress::entry(o, &name));
    record.skipped
        || entries.any(|entry| {
            entry.skipped_unrecovered && entry.finished_at.as_ref() >= Some(&record.changed_at)
        })
}
