//! The TalosOperation controller: runs each operation, and deletes it some days after it ends.

pub(super) mod admission;
mod retention;

use std::sync::Arc;
use std::time::Duration;

use ichor_api::common::find_condition;
use ichor_api::conditions::{FAILED, PROGRESSING};
use ichor_api::operation::{OperationPhase, RESTORE_REFUSAL};
use ichor_api::reason::Reason;
use ichor_api::{TalosOperation, names};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::runtime::controller::Controller;
use kube::runtime::reflector::ObjectRef;
use tokio::sync::mpsc::UnboundedReceiver;

use self::admission::Verdict;
use super::{backup, changed, drive, reset, watched};
use crate::engine::Outcome;
use crate::error::PassError;
use crate::migrate;
use crate::rollout;
use crate::rollout::state::OperationState;
use crate::runtime::context::Context;
use crate::runtime::errors::is_not_found;
use crate::runtime::table::Table;
use crate::runtime::time;
use crate::status::{finalizers, write};

#[derive(Clone)]
pub struct State {
    pub rollouts: Table<OperationState>,
    pub backups: backup::State,
}

/// Why the operation must never start, if it must not.
fn why_declined(operation: &TalosOperation) -> Option<&'static str> {
    let snapshot = operation.spec.etcd_snapshot.as_ref();
    if snapshot.is_some_and(|snapshot| !snapshot.destination.is_empty()) {
        return Some(
            "no backup was taken, because etcdSnapshot.destination is deprecated in favor of spec.backup of the TalosCluster",
        );
    }
    if operation.spec.etcd_restore.is_some() {
        return Some(RESTORE_REFUSAL);
    }
    if snapshot.is_none() && operation.spec.node.is_none() && !operation.is_rollout() {
        return Some(
            "the operation was not run, because this release of Ichor does not support its type. Use talosctl instead",
        );
    }
    let progressing = find_condition(&operation.status.as_ref()?.conditions, PROGRESSING)?;
    (progressing.reason == Reason::NotActedOn).then_some(
        "the operation was not run, because an earlier release of Ichor declined it. Create a new operation if it is still needed",
    )
}

fn was_declined(operation: &TalosOperation) -> bool {
    let status = operation.status.as_ref();
    let failed = status.and_then(|status| find_condition(&status.conditions, FAILED));
    failed.is_some_and(|failed| failed.reason == Reason::NotActedOn)
}

/// Fails the operation, so that no later release starts it.
async fn decline(
    ctx: &Context,
    operation: &TalosOperation,
    reason: Reason,
    message: &str,
) -> Result<Option<Duration>, PassError> {
    let written = write(&ctx.client, operation, |status| {
        rollout::describe(status, operation, OperationPhase::Failed, reason, message);
        status.operation = operation.spec.operation().map(str::to_owned);
        status.finished_at = Some(Time(time::now()));
    });
    match written.await {
        Err(error) if !is_not_found(&error) => Err(error.into()),
        _ => Ok(Some(ctx.settings.retry)),
    }
}

async fn reconcile(
    operation: Arc<TalosOperation>,
    ctx: Arc<Context>,
    state: State,
) -> Result<Option<Duration>, PassError> {
    let meta = &operation.metadata;
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    if let Some(delay) = migrate::delay(&ctx, namespace, &operation.spec.cluster_ref.name).await? {
        return Ok(Some(delay));
    }
    if let Some(message) = why_declined(&operation).filter(|_| !operation.phase().is_over()) {
        return decline(&ctx, &operation, Reason::NotActedOn, message).await;
    }
    let uid = meta.uid.clone().unwrap_or_default();
    let finalizer = names::OPERATION_FINALIZER.to_owned();
    let begun = meta.finalizers.iter().flatten().any(|f| *f == finalizer);
    if !begun && operation.is_being_deleted() {
        ctx.forget(&uid);
        return Ok(None);
    }
    if !begun && operation.phase().is_over() {
        ctx.forget(&uid);
        return Box::pin(retention::expire(&ctx, &operation)).await;
    }
    // A user can add the finalizer to an operation that has nothing to clean up.
    if begun && (operation.spec.etcd_snapshot.is_some() || was_declined(&operation)) {
        finalizers::set(&ctx.client, operation.as_ref(), &finalizer, false).await?;
        return Ok(None);
    }
    // A reset checks its own record, which also identifies the machine.
    if !reset::is_reset(&operation) {
        match Box::pin(admission::check(&ctx, &operation)).await? {
            Verdict::Run => {}
            Verdict::Wait(delay) => return Ok(Some(delay)),
            Verdict::Decline(message) => {
                return decline(&ctx, &operation, Reason::NotActedOn, message).await;
            }
        }
        if let Some(message) = Box::pin(rollout::operation::refusal(&ctx, &operation)).await? {
            return decline(&ctx, &operation, Reason::ObserveMode, &message).await;
        }
    }
    if operation.spec.etcd_snapshot.is_some() {
        // If leadership ends meanwhile, the next leader starts again.
        let work = Box::pin(backup::operation::run(&ctx, &state.backups, &operation));
        let again = ctx.stopping.run_until_cancelled(work).await;
        let again = again.unwrap_or(Ok(None))?;
        if operation.is_automatic() {
            // An upgrade waits for this backup.
            ctx.wake_operations(namespace, &operation.spec.cluster_ref.name);
        }
        return Ok(again);
    }
    let mut operation = operation.as_ref().clone();
    if !begun {
        match finalizers::set(&ctx.client, &operation, &finalizer, true).await? {
            Some(guarded) => operation = guarded,
            None => return Ok(None),
        }
    }
    let outcome = if reset::is_reset(&operation) {
        Box::pin(reset::run(&ctx, &operation)).await?
    } else {
        let state = state.rollouts.get(&uid);
        Box::pin(rollout::operation::run(&ctx, &state, &operation)).await?
    };
    if matches!(outcome, Outcome::Done | Outcome::Gone) {
        ctx.forget(&uid);
    }
    Ok(outcome.requeue())
}

/// Reconciles operations for one term of leadership.
pub async fn run(ctx: Context, state: State, wakes: UnboundedReceiver<ObjectRef<TalosOperation>>) {
    let (store, stream) = watched::<TalosOperation>(&ctx, |operation| {
        let admission = operation.status.as_ref().and_then(|s| s.admission.as_ref());
        changed(operation, admission.map(|_| "admitted"))
    });
    let _ = ctx.cache.operations.set(store.clone());
    let controller = Controller::for_stream(stream, store)
        .reconcile_on(tokio_stream::wrappers::UnboundedReceiverStream::new(wakes));
    let pass = |operation, ctx| reconcile(operation, ctx, state.clone());
    drive(&ctx, controller, pass).await;
}
