//! Starts the upgrades that a TalosCluster's spec requests, one TalosOperation at a time.
//!
//! The decision is part of the cluster's status write, and the operation is created only after that
//! write. An operation records its end in the same status, so a decision on older facts conflicts.

mod decide;
#[cfg(test)]
mod tests;

use ichor_api::conditions::{UP_TO_DATE, UpgradeReason};
use ichor_api::upgrade::UpgradeStatus;
use ichor_api::{ConditionStatus, TalosCluster, TalosClusterStatus, TalosMachine, TalosOperation};
use kube::ResourceExt as _;

use self::decide::Facts;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::status::activity::operations;
use crate::status::{Conditions, events};
use crate::upgrade;

/// The result of one pass of the planner.
pub struct UpgradeCheck {
    status: UpgradeStatus,
    /// Absent if the spec requests nothing.
    condition: Option<(UpgradeReason, String)>,
    start: Option<Box<TalosOperation>>,
}

impl UpgradeCheck {
    pub async fn read(
        ctx: &Context,
        cluster: &TalosCluster,
        machines: &[TalosMachine],
    ) -> Result<Self, PassError> {
        let mut history = cluster.upgrade_history().iter();
        let is_upgrading = history.any(|record| record.outcome.is_none());
        let operations = if is_upgrading || cluster.manages_versions() {
            let namespace = cluster.namespace().unwrap_or_default();
            operations(ctx, &namespace, &cluster.name_any()).await?
        } else {
            Vec::new()
        };
        Ok(Facts {
            cluster,
            machines,
            operations: &operations,
        }
        .decide())
    }

    pub fn apply(&self, status: &mut TalosClusterStatus, cluster: &TalosCluster) {
        status.upgrade = Some(self.status.clone());
        let Some((reason, message)) = &self.condition else {
            status
                .conditions
                .retain(|condition| condition.type_ != UP_TO_DATE);
            return;
        };
        let value = match reason {
            UpgradeReason::VersionsMatch => ConditionStatus::True,
            UpgradeReason::MachineUnknown => ConditionStatus::Unknown,
            _ => ConditionStatus::False,
        };
        Conditions(&mut status.conditions, cluster.metadata.generation)
            .set(UP_TO_DATE, value, *reason, message);
    }

    pub async fn react(
        &self,
        ctx: &Context,
        before: &TalosCluster,
        after: &TalosCluster,
    ) -> Result<(), PassError> {
        if before.upgrade_is_due() && !after.upgrade_is_due() {
            ctx.wake_machines(&after.namespace().unwrap_or_default(), &after.name_any());
        }
        let mut earlier = before.status.iter().flat_map(|status| &status.conditions);
        if let Some(condition) = after.up_to_date()
            && !earlier.any(|c| c.type_ == UP_TO_DATE && c.reason == condition.reason)
        {
            events::up_to_date(ctx, after, condition).await;
        }
        // The same write may have detected a restore.
        if let Some(operation) = &self.start
            && after.restore_hold().is_none()
        {
            upgrade::create(ctx, operation).await?;
        }
        Ok(())
    }
}

/// Whether an upgrade would start, now or once its blockers are fixed.
pub fn is_pending(cluster: &TalosCluster, machines: &[TalosMachine]) -> bool {
    !ichor_upgrade::plan(cluster, machines).hops.is_empty()
}
