//! Checks whether the pod that made a drain time out would still block it.

use ichor_api::machine::DrainPodStatus;
use ichor_api::reason::Reason;
use ichor_rules::drain::{blocked_by, is_relaxed};
use kube::{Client, ResourceExt as _};

use super::calls::{budgets, pods_on};
use super::evict::{Answer, dry_run};
use super::{DrainError, DrainLimits};

/// What has become of the pod that blocked a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// The pod still cannot be evicted.
    Remains,
    /// Its PodDisruptionBudget allows an eviction, which may be only because the Node is uncordoned.
    Evictable,
    /// The pod has left, its PodDisruptionBudget was relaxed or deleted, or its eviction no longer fails.
    Released,
}

/// Reads the present state of `blocker` on `node`.
pub async fn blocker_now(
    client: &Client,
    node: &str,
    blocker: &DrainPodStatus,
) -> Result<Blocker, DrainError> {
    let limit = DrainLimits::default().read;
    let (pods, _) = pods_on(client, node, limit).await?;
    let Some(pod) = pods.iter().find(|pod| {
        pod.name_any() == blocker.name
            && pod.metadata.namespace.as_ref() == Some(&blocker.namespace)
    }) else {
        return Ok(Blocker::Released);
    };
    let Some(before) = &blocker.budget else {
        // A webhook that denies an eviction can depend on the cordon, like a PodDisruptionBudget.
        let has_failed = matches!(
            blocker.reason,
            Reason::Error | Reason::Throttled | Reason::SeveralBudgets
        );
        let is_admitted = has_failed && dry_run(client, pod, limit).await == Answer::Admitted;
        return Ok(if is_admitted {
            Blocker::Released
        } else {
            Blocker::Remains
        });
    };
    let covering = budgets(client, &[pod], limit).await?;
    let budget = covering
        .iter()
        .find(|budget| budget.name_any() == before.name);
    Ok(
        match budget.filter(|budget| !is_relaxed(budget, before, pod)) {
            None => Blocker::Released,
            Some(budget) if blocked_by(budget).allowed > 0 => Blocker::Evictable,
            Some(_) => Blocker::Remains,
        },
    )
}
