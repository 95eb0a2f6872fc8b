//! Runs an `etcdSnapshot` operation. It has no finalizer, because there is nothing to undo.

use std::time::Duration;

use ichor_api::TalosOperation;
use ichor_api::backup::{BackupRecord, BackupTrigger};
use ichor_api::conditions::BackupReason as Reason;
use ichor_api::operation::OperationPhase as Phase;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::State;
use super::attempt::{Bucket, Request};
use super::failure::Failure;
use super::status::{self, Outcome};
use crate::error::PassError;
use crate::rollout;
use crate::runtime::context::Context;
use crate::runtime::requests::reread;
use crate::runtime::time;
use crate::status::write;

const ATTEMPTS: u32 = 3;

/// Makes one attempt.
pub(crate) async fn run(
    ctx: &Context,
    state: &State,
    operation: &TalosOperation,
) -> Result<Option<Duration>, PassError> {
    let retries = state.operations.get(&operation.uid().unwrap_or_default());
    let mut retries = retries.lock().await;
    if let Some(delay) = retries.remaining(ctx) {
        return Ok(Some(delay));
    }
    let mut delay = ctx.settings.retry;
    match attempt(ctx, state, operation).await? {
        Some(Outcome::Taken { backup, .. }) => {
            let message = format!("verified and stored as {}", backup.key);
            report(
                ctx,
                operation,
                Phase::Complete,
                Reason::Verified,
                &message,
                Some(backup),
            )
            .await?;
        }
        Some(Outcome::Failed(failure)) => {
            delay = retries.fail(ctx);
            let (reason, cause, count) = (failure.reason(), failure.cause(), retries.failures);
            let (phase, message) = if count >= ATTEMPTS || reason == Reason::BackupNotConfigured {
                (Phase::Failed, cause)
            } else {
                (
                    Phase::Pending,
                    format!("attempt {count} of {ATTEMPTS} failed, retrying in {delay:?}: {cause}"),
                )
            };
            report(ctx, operation, phase, reason, &message, None).await?;
        }
        Some(Outcome::Listed(_)) | None => {}
    }
    Ok(Some(delay))
}

/// Returns `None` if the operation has ended or was deleted.
async fn attempt(
    ctx: &Context,
    state: &State,
    operation: &TalosOperation,
) -> Result<Option<Outcome>, PassError> {
    let Some(cluster) = ctx.reader.cluster_of(operation).await? else {
        return Ok(Some(Outcome::Failed(Failure::NotConfigured)));
    };
    let schedule = state.schedules.get(&cluster.uid().unwrap_or_default());
    let _bucket = schedule.lock().await;
    // The recipients may have changed while another backup ran.
    let Some(cluster) = reread(&ctx.reader, &cluster).await? else {
        return Ok(Some(Outcome::Failed(Failure::NotConfigured)));
    };
    if !report(
        ctx,
        operation,
        Phase::Running,
        Reason::BackingUp,
        "taking, verifying and uploading a snapshot",
        None,
    )
    .await?
    {
        return Ok(None);
    }
    let machine = operation
        .spec
        .etcd_snapshot
        .as_ref()
        .and_then(|snapshot| snapshot.machine_ref.as_ref());
    let request = Request {
        trigger: if operation.is_automatic() {
            BackupTrigger::Upgrade
        } else {
            BackupTrigger::Manual
        },
        operation: operation.uid(),
        requested_by: operation
            .requested_by()
            .filter(|_| !operation.is_automatic()),
        machine: machine.map(|machine| machine.name.as_str()),
    };
    let result = async { Bucket::open(ctx, &cluster).await?.take(&request).await }.await;
    // The failure of one chosen machine does not mean that the cluster cannot be backed up.
    let is_conclusive = result.is_ok() || machine.is_none();
    let outcome = result.unwrap_or_else(Outcome::Failed);
    if is_conclusive {
        status::record(ctx, &cluster, &outcome).await?;
    }
    Ok(Some(outcome))
}

/// Updates the status, and returns whether the operation was still unfinished.
async fn report(
    ctx: &Context,
    operation: &TalosOperation,
    phase: Phase,
    reason: Reason,
    message: &str,
    backup: Option<BackupRecord>,
) -> Result<bool, PassError> {
    let current = reread(&ctx.reader, operation).await?;
    let Some(current) = current.filter(|o| !o.phase().is_over() && !o.is_being_deleted()) else {
        ctx.forget(&operation.uid().unwrap_or_default());
        return Ok(false);
    };
    let now = time::now();
    write(&ctx.client, &current, |status| {
        rollout::describe(status, &current, phase, reason, message);
        status.operation = current.spec.operation().map(str::to_owned);
        status.started_at.get_or_insert(Time(now));
        status.finished_at = phase.is_over().then_some(Time(now));
        status.backup = backup;
    })
    .await?;
    if phase.is_over() {
        // The operation may be deleted before its next reconcile.
        ctx.forget(&operation.uid().unwrap_or_default());
    }
    Ok(true)
}
