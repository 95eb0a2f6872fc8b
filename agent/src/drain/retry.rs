//! Checks whether the pod that made a drain time out would still block it.

use ichor_api::machine::DrainPodStatus;
use ichor_api::reason::Reason;
use ichor_rules::drain::is_relaxed;
use kube::{Client, ResourceExt as _};

use super::calls::{budgets, pods_on};
use super::evict::{Answer, dry_run};
use super::{DrainError, DrainLimits};

/// Whether `blocker` has left `node`, or its PodDisruptionBudget was relaxed or deleted. A pod
/// whose eviction failed is released once a dry run succeeds.
pub async fn is_released(
    client: &Client,
    node: &str,
    blocker: &DrainPodStatus,
) -> Result<bool, DrainError> {
    let limit = DrainLimits::default().read;
    let (pods, _) = pods_on(client, node, limit).await?;
    let Some(pod) = pods.iter().find(|pod| {
        pod.name_any() == blocker.name
            && pod.metadata.namespace.as_ref() == Some(&blocker.namespace)
    }) else {
        return Ok(true);
    };
    let Some(before) = &blocker.budget else {
        // A webhook that denies an eviction can depend on the cordon, like a PodDisruptionBudget.
        let has_failed = matches!(
            blocker.reason,
            Reason::Error | Reason::Throttled | Reason::SeveralBudgets
        );
        return Ok(has_failed && dry_run(client, pod, limit).await == Answer::Admitted);
    };
    let covering = budgets(client, &[pod], limit).await?;
    let budget = covering.iter().find(|own| own.name_any() == before.name);
    Ok(budget.is_none_or(|budget| is_relaxed(budget, before, pod)))
}
