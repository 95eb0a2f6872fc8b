//! Evaluates the health checks outside rollouts, so that a mistake shows before a window opens.

use ichor_api::conditions::CONFIG_APPLIED;
use ichor_api::health::HealthCheckStatus;
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine};
use kube::ResourceExt as _;

use crate::probe::health;
use crate::runtime::context::Context;
use crate::runtime::time::{elapsed, stamp};

/// The next value of `status.healthChecks`.
pub async fn status(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Option<HealthCheckStatus> {
    cluster.rollout().health_checks.first()?;
    if let Some(stored) = cluster.health_check_status() {
        let is_recent = stored
            .checked_at
            .as_ref()
            .is_some_and(|at| elapsed(at) < ctx.settings.observe);
        if is_recent || (stored.failures.is_empty() && !has_work(ctx, cluster, machines)) {
            return Some(stored.clone());
        }
    }
    let managed = ctx.credentials.kubernetes(cluster).await.ok()?;
    let mut status = HealthCheckStatus::default();
    let failures = health::failures(&managed, cluster).await;
    status.failures = failures.into_iter().map(|check| check.stored).collect();
    (status.observed_generation, status.checked_at) = (cluster.metadata.generation, Some(stamp()));
    Some(status)
}

fn has_work(ctx: &Context, cluster: &TalosCluster, machines: &[TalosMachine]) -> bool {
    let namespace = cluster.namespace().unwrap_or_default();
    let operations = ctx.watched_operations(&namespace, &cluster.name_any());
    let mut applied = machines.iter().filter_map(|m| m.condition(CONFIG_APPLIED));
    operations
        .iter()
        .any(|o| o.is_rollout() && !o.phase().is_over())
        || applied.any(|c| c.status != ConditionStatus::True)
}
