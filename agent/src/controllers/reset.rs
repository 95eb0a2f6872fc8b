//! Runs a TalosOperation with `node.action: Reset` as a removal of its machine.
//!
//! The operation sends nothing to Talos. It records `status.reset` on the TalosMachine, deletes
//! that object, and mirrors the removal, which recreates the object without its approval.
//! Admission binds the operation to one UID, and an object can be deleted only once, so no retry
//! can wipe a machine twice.
//!
//! Every rule and annotation of a removal applies, and `spec.node.override` waives none. The operation is `Paused`
//! while the removal is held, and fails if the removal cannot be queued within an hour. Deleting the operation
//! cancels the removal, unless that is too late.

mod decide;
#[cfg(test)]
mod tests;

use std::time::Duration;

use ichor_api::machine::ResetRequest;
use ichor_api::operation::{NodeAction, OperationPhase};
use ichor_api::restore::HeldWorkKind;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};

use self::decide::{Facts, Report, Step, is_marked, next};
use crate::engine::Outcome;
use crate::error::PassError;
use crate::procedures::remove;
use crate::rollout;
use crate::runtime::context::Context;
use crate::runtime::errors::is_conflict;
use crate::runtime::requests::{api_of, reread};
use crate::runtime::time::{elapsed, stamp};
use crate::safeguards::mode::{self, Work};
use crate::safeguards::restore::Hold;
use crate::status::{events, finalizers, write};

/// The longest time for which the operation's status lags behind the removal.
const POLL: Duration = Duration::from_secs(2);

pub(super) fn is_reset(operation: &TalosOperation) -> bool {
    let node = operation.spec.node.as_ref();
    node.is_some_and(|node| node.action == NodeAction::Reset)
}

/// Performs the next step of the reset.
pub(super) async fn run(ctx: &Context, cached: &TalosOperation) -> Result<Outcome, PassError> {
    // The cache may not show yet that the operation has failed or was deleted.
    let Some(operation) = reread(&ctx.reader, cached).await? else {
        return Ok(Outcome::Gone);
    };
    if operation.phase().is_over() {
        finalizers::set(&ctx.client, &operation, names::OPERATION_FINALIZER, false).await?;
        return Ok(Outcome::Done);
    }
    match Box::pin(advance(ctx, &operation)).await {
        Err(PassError::Write(error)) if is_conflict(&error) => Ok(poll(ctx)),
        result => result,
    }
}

fn poll(ctx: &Context) -> Outcome {
    Outcome::After(ctx.settings.retry.min(POLL))
}

async fn advance(ctx: &Context, operation: &TalosOperation) -> Result<Outcome, PassError> {
    let Some(node) = &operation.spec.node else {
        return Ok(Outcome::Done);
    };
    let namespace = operation.metadata.namespace.as_deref().unwrap_or_default();
    let (name, cluster_name) = (&node.machine_ref.name, &operation.spec.cluster_ref.name);
    let machine: Option<TalosMachine> = ctx.reader.get(namespace, name).await?;
    // Read second: a removal records its result here before the TalosMachine disappears.
    let cluster: Option<TalosCluster> = ctx.reader.get(namespace, cluster_name).await?;
    let created = operation.metadata.creation_timestamp.as_ref();
    let step = next(&Facts {
        operation,
        name,
        machine: machine.as_ref(),
        cluster: cluster.as_ref(),
        age: created.map_or(Duration::MAX, elapsed),
        expires_after: ctx.settings.hold_after,
        awaits_admission: !super::operation::admission::is_overdue(operation),
    });
    let report = match step {
        Step::Report(report) => report,
        Step::Cancel(machine) => {
            remove::cancel(ctx, machine).await?;
            return Ok(poll(ctx));
        }
        Step::Start(machine, request) => {
            let admitted = mode::admit_disruption(ctx, namespace, cluster_name, Work::New).await;
            let held = cluster.as_ref().map_or(Ok(()), |cluster| {
                mode::check_migration(cluster, HeldWorkKind::Operation, &operation.name_any())
            });
            match held.and(admitted) {
                Ok(_) => return Box::pin(start(ctx, operation, machine, request)).await,
                Err(hold @ Hold::Observed(_)) => Report::new(
                    OperationPhase::Failed,
                    hold.reason(),
                    format!("{name} was not reset, because {hold}"),
                ),
                Err(hold) => Report::new(OperationPhase::Pending, hold.reason(), hold.to_string()),
            }
        }
    };
    Box::pin(publish(ctx, operation, machine.as_ref(), &report)).await
}

/// Deletes the version of the TalosMachine that carries `request`, and no other.
async fn start(
    ctx: &Context,
    operation: &TalosOperation,
    machine: &TalosMachine,
    request: ResetRequest,
) -> Result<Outcome, PassError> {
    let marked = write(&ctx.client, machine, |status| status.reset = Some(request)).await?;
    let (api, name) = (api_of(&ctx.client, &marked), marked.name_any());
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: marked.uid(),
        resource_version: marked.resource_version(),
    });
    let deleted = api.delete(&name, &params).await.map(drop);
    match deleted {
        Ok(()) => {
            tracing::info!(
                machine = name,
                operation = operation.name_any(),
                "reset started"
            );
            Ok(Outcome::Again)
        }
        Err(kube::Error::Api(status)) if status.code == 403 => {
            let report = Report::failed(format!("{name} was not reset: {}", status.message));
            publish(ctx, operation, Some(&marked), &report).await
        }
        Err(error) => Err(error.into()),
    }
}

async fn publish(
    ctx: &Context,
    operation: &TalosOperation,
    machine: Option<&TalosMachine>,
    report: &Report,
) -> Result<Outcome, PassError> {
    let (phase, message) = (report.phase, &report.message);
    if let Some(machine) = machine.filter(|_| phase.is_over()) {
        if is_marked(machine, operation) && !machine.is_being_deleted() {
            // This write also invalidates the precondition of a deletion that is still in transit.
            write(&ctx.client, machine, |status| status.reset = None).await?;
        }
        events::operation_ended(ctx, machine, operation, phase, message).await;
    }
    write(&ctx.client, operation, |status| {
        rollout::describe(status, operation, phase, report.reason, message);
        // The removal keeps its own hold and timer.
        let awaits_admission = status.admission.is_none() && !phase.is_over();
        let since = operation
            .status
            .as_ref()
            .and_then(|s| s.blocked_since.clone());
        let since = since.unwrap_or_else(stamp);
        (status.hold, status.blocked_since) = (None, awaits_admission.then_some(since));
        status.operation = Some(NodeAction::Reset.as_str().to_owned());
        let is_complete = phase == OperationPhase::Complete;
        status.progress = Some(format!("{}/1", u8::from(is_complete)));
        let now = stamp();
        if phase == OperationPhase::Running || is_complete {
            status.started_at.get_or_insert(now.clone());
        }
        status.finished_at = phase.is_over().then_some(now);
    })
    .await?;
    Ok(if phase.is_over() {
        Outcome::Again
    } else {
        poll(ctx)
    })
}
