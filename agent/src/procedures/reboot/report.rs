//! Reports a machine's progress to its operation.

use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;

use super::observe::Observed;
use crate::engine::rollout::Progress;
use crate::runtime::context::Context;
use crate::status::events;
use ichor_api::reason::Reason;

pub(super) async fn report(
    ctx: &Context,
    observed: &Observed,
    phase: OperationPhase,
    reason: Reason,
    message: &str,
) -> kube::Result<TalosOperation> {
    let message = &if phase != OperationPhase::Running && observed.snapshot.left_boot.is_none() {
        super::install::with_pending(observed.subject(), message)
    } else {
        message.to_owned()
    };
    let progress = Progress {
        // Only those that a finished machine has lost stay on record.
        daemon_sets: phase.is_over().then_some(&observed.lost),
        blocking_pod: observed
            .blocking_pod
            .as_ref()
            .filter(|_| reason == Reason::DrainFailed),
        drain: observed.drain.as_ref(),
        ..Progress::new(&observed.snapshot.machine, phase, reason, message)
    };
    record(ctx, observed, progress).await
}

pub(super) async fn record(
    ctx: &Context,
    observed: &Observed,
    progress: Progress<'_>,
) -> kube::Result<TalosOperation> {
    observed
        .rollout
        .record(ctx, observed.subject(), progress)
        .await
}

/// Records a Warning Event about the machine on its operation.
pub(super) async fn warn(ctx: &Context, observed: &Observed, reason: Reason, message: &str) {
    let machine = &observed.snapshot.machine;
    events::rollout_warning(ctx, &observed.operation, machine, reason, message).await;
}
