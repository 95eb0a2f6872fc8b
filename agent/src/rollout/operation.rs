//! Runs a TalosOperation: directly for one machine, and as a rollout for several.

use ichor_api::{TalosOperation, names};
use ichor_lock::Operation;

use super::member::Member;
use super::{progress, runner, targets, upgrade};
use crate::cluster::error::PassError;
use crate::cluster::finalizers;
use crate::engine::Outcome;
use crate::engine::procedure::drive;
use crate::engine::steps::Run;
use crate::procedures::reboot::Reboot;
use crate::runtime::context::Context;

/// Runs the operation until it ends or has to wait.
pub async fn run(ctx: &Context, operation: &TalosOperation) -> Result<Outcome, PassError> {
    if operation.phase().is_over() {
        return end(ctx, operation).await;
    }
    Box::pin(upgrade::record(ctx, operation)).await?;
    if operation.is_rollout()
        && operation.kubernetes_target().is_none()
        && progress::entries(operation).is_empty()
    {
        return Box::pin(targets::select(ctx, operation)).await;
    }
    let (holder, cluster) = (lock_operation(operation), &operation.spec.cluster_ref.name);
    let outcome = if let Some(node) = &operation.spec.node {
        let name = &node.machine_ref.name;
        let mut run = Run::of_target(ctx, holder.clone(), cluster, name, |s| &s.reboot).await;
        let outcome = drive(ctx, &Reboot(&Member, name), &mut run).await?;
        if outcome == Outcome::Gone {
            run.release(ctx).await;
        }
        outcome
    } else {
        Box::pin(runner::run(ctx, holder.clone(), cluster)).await?
    };
    if outcome.requeue().is_some() {
        return Ok(outcome);
    }
    match ctx
        .reader
        .get::<TalosOperation>(&holder.namespace, &holder.name)
        .await?
    {
        Some(ended) if ended.phase().is_over() => end(ctx, &ended).await,
        _ => Ok(Outcome::Gone),
    }
}

async fn end(ctx: &Context, operation: &TalosOperation) -> Result<Outcome, PassError> {
    Box::pin(upgrade::record(ctx, operation)).await?;
    finalizers::set(&ctx.client, operation, names::OPERATION_FINALIZER, false).await?;
    Ok(Outcome::Done)
}

pub(super) fn lock_operation(operation: &TalosOperation) -> Operation {
    let meta = &operation.metadata;
    Operation {
        kind: "TalosOperation".into(),
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone().unwrap_or_default(),
        purpose: operation.spec.operation().unwrap_or("none").to_lowercase(),
    }
}
