//! Records the version of the rules that apply to a rollout.

use ichor_api::rules_version::CURRENT;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_fleet::requests;
use ichor_rules::legacy::Capability;

use crate::error::PassError;
use crate::runtime::context::Context;
use crate::status::write;

/// Sets `status.rulesVersion` if a rollout lacks it, and then returns the stored operation.
pub async fn record(
    ctx: &Context,
    operation: &TalosOperation,
) -> Result<Option<Box<TalosOperation>>, PassError> {
    let status = operation.status.as_ref();
    if !operation.is_rollout() || status.is_some_and(|s| s.rules_version.is_some()) {
        return Ok(None);
    }
    let version = if status.is_none_or(|s| s.phase.is_none()) {
        CURRENT
    } else if requests::hold(operation).is_none() || names_its_user(ctx, operation).await? {
        Capability::Supersede.withheld()
    } else {
        Capability::AutomaticResume.withheld()
    };
    let stored = write(&ctx.client, operation, |s| s.rules_version = Some(version)).await?;
    Ok(Some(Box::new(stored)))
}

/// The release that introduced automatic resumes also added users to the history of upgrades.
async fn names_its_user(ctx: &Context, operation: &TalosOperation) -> Result<bool, PassError> {
    let cluster = ctx.reader.cluster_of(operation).await?;
    let status = cluster.as_ref().and_then(TalosCluster::upgrade_status);
    let mut history = status.iter().flat_map(|status| &status.history);
    Ok(history.any(|record| {
        Some(&record.uid) == operation.metadata.uid.as_ref() && record.requested_by.is_some()
    }))
}
