//! Reports a machine's progress to its operation.

use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;

use super::contract::Progress;
use super::observe::Observed;
use crate::runtime::context::Context;

pub(super) async fn report(
    ctx: &Context,
    observed: &Observed,
    phase: OperationPhase,
    reason: &str,
    message: &str,
    ended_boot: Option<&str>,
) -> kube::Result<TalosOperation> {
    let progress = Progress {
        machine: &observed.snapshot.machine,
        phase,
        reason,
        message,
        ended_boot,
    };
    observed
        .rollout
        .record(ctx, observed.subject(), progress)
        .await
}
