//! Runs a TalosOperation: directly for one machine, and as a rollout for several.

use std::sync::Arc;
use std::time::Duration;

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_fleet::requests;
use ichor_machine_config::boot::is_reverting;
use ichor_rollout::stored::name_of;
use ichor_rules::mode;

use super::admission::{lock_operation, next_to_boot};
use super::state::OperationState;
use super::survey::Survey;
use super::{gates, paused_drain, progress, runner, targets};
use crate::engine::Outcome;
use crate::engine::procedure::drive;
use crate::error::PassError;
use crate::procedures::reboot::Reboot;
use crate::runtime::context::Context;
use crate::runtime::table::locked;
use crate::runtime::time;
use crate::status::finalizers;

/// Runs the operation until it ends or has to wait.
pub async fn run(
    ctx: &Context,
    state: &Arc<OperationState>,
    operation: &TalosOperation,
) -> Result<Outcome, PassError> {
    if operation.phase().is_over() {
        return end(ctx, state, operation).await;
    }
    state.stages.record(ctx, operation).await?;
    if operation.is_rollout()
        && operation.kubernetes_target().is_none()
        && operation.entries().is_empty()
    {
        return Box::pin(targets::select(ctx, operation)).await;
    }
    let (holder, cluster) = (lock_operation(operation), &operation.spec.cluster_ref.name);
    // Determined first, in case the window opens just after the pass has found it closed.
    let opening = ctx
        .watched_cluster(&holder.namespace, cluster)
        .filter(|_| requests::obeys_schedule(operation))
        .and_then(|cluster| gates::next_opening(&cluster, time::now()));
    let outcome = if let Some(node) = &operation.spec.node {
        if operation.phase() == OperationPhase::Paused
            && let Some(watched) = ctx.watched_cluster(&holder.namespace, cluster)
        {
            let survey = Survey::watched(ctx, &holder.namespace, cluster);
            Box::pin(paused_drain::review(ctx, operation, &watched, &survey)).await?;
        }
        let name = &node.machine_ref.name;
        let mut run = state
            .open_target(holder.clone(), cluster, name, |s| &s.reboot)
            .await
            .sharing(&state.pool);
        let outcome = drive(ctx, &Reboot(state.clone(), name), &mut run).await?;
        if outcome == Outcome::Gone {
            run.release(ctx).await;
        }
        outcome
    } else {
        Box::pin(runner::run(ctx, state, holder.clone(), cluster)).await?
    };
    if let (Outcome::After(delay), Some(opening)) = (outcome, opening) {
        let closed_for = Duration::try_from(opening.duration_since(time::now()));
        return Ok(Outcome::After(delay.min(closed_for.unwrap_or_default())));
    }
    if outcome.requeue().is_some() {
        return Ok(outcome);
    }
    let latest: Option<TalosOperation> = ctx.reader.get(&holder.namespace, &holder.name).await?;
    match latest {
        Some(ended) if ended.phase().is_over() => end(ctx, state, &ended).await,
        _ => Ok(Outcome::Gone),
    }
}

/// Why a user's request fails in `Observe` mode, once none of its machines is in flight. Automatic
/// work waits instead, because the objects that cause it are still there.
pub async fn refusal(
    ctx: &Context,
    operation: &TalosOperation,
) -> Result<Option<String>, PassError> {
    let holder = lock_operation(operation);
    let (namespace, name) = (&holder.namespace, &operation.spec.cluster_ref.name);
    if ctx.observed_cluster(namespace, name).is_none()
        || mode::allows(operation)
        || requests::obeys_schedule(operation)
        || operation.phase().is_over()
        || operation.is_being_deleted()
        || operation.entries().iter().any(progress::is_active)
    {
        return Ok(None);
    }
    let cluster: Option<TalosCluster> = ctx.reader.get(namespace, name).await?;
    let machines = ctx.reader.machines_of(namespace, name).await?;
    let (own, node) = (holder.to_string(), operation.spec.node.as_ref());
    let is_in_flight = |machine: &TalosMachine| {
        let is_target = node.is_some_and(|node| name_of(machine) == node.machine_ref.name);
        machine
            .intent()
            .is_some_and(|intent| intent.operation == own)
            || (is_target && is_reverting(machine))
    };
    let find = |name: &str| machines.iter().find(|m| name_of(m) == name);
    let cluster = cluster.filter(|cluster| {
        cluster.is_observed()
            && !machines.iter().any(is_in_flight)
            && next_to_boot(operation, cluster, find).is_none()
    });
    Ok(cluster.map(|cluster| {
        format!(
            "the operation was not completed, because {}. Repeat the request in Manage mode",
            mode::cause(&cluster)
        )
    }))
}

async fn end(
    ctx: &Context,
    state: &OperationState,
    operation: &TalosOperation,
) -> Result<Outcome, PassError> {
    state.stages.record(ctx, operation).await?;
    Box::pin(crate::safeguards::restore::forget_boots(ctx, operation)).await?;
    locked(&ctx.cache.ended_operations).push(Arc::new(operation.clone()));
    finalizers::set(&ctx.client, operation, names::OPERATION_FINALIZER, false).await?;
    if operation.is_rollout() {
        // The planner creates the operation for the next step.
        let namespace = operation.metadata.namespace.as_deref().unwrap_or_default();
        ctx.wake_cluster_now(namespace, &operation.spec.cluster_ref.name);
    }
    Ok(Outcome::Done)
}
