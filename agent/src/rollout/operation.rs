//! Runs a TalosOperation over its machines, one at a time.

use std::time::Duration;

use ichor_api::operation::{NodeOperation, TalosOperationStatus};
use ichor_api::{TalosMachine, TalosOperation, names};
use ichor_lock::Operation;

use super::{boot_changes, progress, targets};
use crate::cluster::error::PassError;
use crate::cluster::finalizers;
use crate::engine::Outcome;
use crate::engine::procedure::drive;
use crate::engine::steps::Run;
use crate::procedures::reboot::{self, BootOutcome, Progress};
use crate::runtime::context::Context;
use crate::runtime::timers::Timers;

/// Runs the operation until it ends or has to wait.
pub async fn run(ctx: &Context, operation: &TalosOperation) -> Result<Outcome, PassError> {
    if operation.phase().is_over() {
        return end(ctx, operation).await;
    }
    let status = operation.status.as_ref();
    if let Some(rolling) = &operation.spec.reboot
        && status.is_none_or(|s| s.machines.is_empty())
    {
        return if operation.is_being_deleted() {
            end(ctx, operation).await
        } else {
            targets::select(ctx, operation, &rolling.target).await
        };
    }
    // The lock belongs to the operation, not to one of its machines.
    let cluster = &operation.spec.cluster_ref.name;
    let mut run = Run::open(ctx, lock_operation(operation), cluster).await;
    let outcome = drive(ctx, &reboot::Reboot(&Serial), &mut run).await?;
    if outcome == Outcome::Gone {
        run.release(ctx).await;
    }
    Ok(outcome)
}

struct Serial;

#[async_trait::async_trait]
impl reboot::Rollout for Serial {
    fn request(&self, operation: &TalosOperation) -> Option<NodeOperation> {
        operation.current()
    }

    fn is_paused(&self, operation: &TalosOperation) -> bool {
        progress::is_paused(operation)
    }

    fn before_reboot(
        &self,
        ctx: &Context,
        timer: &mut Timers<()>,
        operation: &TalosOperation,
        machine: &TalosMachine,
        all: &[TalosMachine],
    ) -> Option<String> {
        boot_changes::before_reboot(ctx, timer, operation, machine, all)
    }

    fn after_reboot(&self, machine: &TalosMachine, ended_boot: &str) -> BootOutcome {
        boot_changes::after_reboot(machine, ended_boot)
    }

    fn record(&self, status: &mut TalosOperationStatus, of: &TalosOperation, new: Progress<'_>) {
        progress::record(status, of, new);
    }

    async fn advance(
        &self,
        ctx: &Context,
        operation: &TalosOperation,
    ) -> Result<Outcome, PassError> {
        if operation.phase().is_over() {
            return end(ctx, operation).await;
        }
        // The next machine starts with new timers.
        ctx.forget(operation.metadata.uid.as_deref().unwrap_or_default());
        Ok(Outcome::After(Duration::ZERO))
    }
}

async fn end(ctx: &Context, operation: &TalosOperation) -> Result<Outcome, PassError> {
    finalizers::set(&ctx.client, operation, names::OPERATION_FINALIZER, false).await?;
    Ok(Outcome::Done)
}

fn lock_operation(operation: &TalosOperation) -> Operation {
    let meta = &operation.metadata;
    Operation {
        kind: "TalosOperation".into(),
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone().unwrap_or_default(),
        purpose: operation.spec.operation().unwrap_or("none").to_lowercase(),
    }
}
