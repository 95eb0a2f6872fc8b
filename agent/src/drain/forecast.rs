//! Finds a pod that would block a drain, and that the cordon would not release.
//!
//! Every other drain is tried, because an operator may release its pod after the cordon.
//!
//! An automatic rollout does not cordon a Node that has a permanent pod which the drain options refuse, a
//! `CloudNativePG` primary without a Ready replica, the last replica of a Longhorn volume, or a `KubeVirt` machine with
//! `LiveMigrate` that cannot migrate. The same applies to a pod whose disruption budget requires all pods of its
//! workload, or protects a pod that is not Ready.

use ichor_api::common::{DrainOptions, MESSAGE, one_line};
use ichor_api::machine::DrainPodStatus;
use ichor_api::reason::Reason;
use ichor_k8s::{DirectReader, kubevirt};
use ichor_rules::drain::{
    Disposition, DrainContext, DrainPolicy, Forecast, Operator, blocked_by, classify, explain_for,
    forecast, is_agent_pod, is_ready, outlasts_cordon, pod_name,
};
use ichor_text::printable;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};

use super::calls::{budgets, list, pods_on};
use super::evict::{Answer, dry_run};
use super::{DrainError, DrainLimits};

/// The first such pod on `node`. Its `since` is not set.
pub async fn lasting_blocker(
    client: &Client,
    node: &str,
    options: &DrainOptions,
    agent_namespace: &str,
    is_undo: bool,
    node_ready: Option<bool>,
) -> Result<Option<DrainPodStatus>, DrainError> {
    // An undo or a repair may be the fix for a pod that is not Ready, so its budget does not count.
    let only_ready = is_undo || node_ready != Some(true);
    let (policy, limits) = (DrainPolicy::new(options)?, DrainLimits::default());
    let reader = DirectReader::new(client.clone());
    let (pods, _) = pods_on(client, node, limits.read).await?;
    let budgets = budgets(client, &Vec::from_iter(&pods), limits.read).await?;
    for pod in pods
        .iter()
        .filter(|pod| !is_agent_pod(pod, agent_namespace))
    {
        let namespace = pod.namespace().unwrap_or_default();
        let restarts = pod
            .spec
            .as_ref()
            .and_then(|spec| spec.restart_policy.as_ref());
        let immovable = match kubevirt::why_immovable(&reader, pod).await {
            // Without permission to check, the drain is tried.
            Err(error) if error.is_forbidden() => None,
            cause => cause?.filter(|_| node_ready == Some(true)),
        };
        let (reason, budget, cause) = match (
            classify(pod, &policy, DrainContext::default()),
            forecast(pod, &budgets),
        ) {
            // A pod that runs to completion leaves by itself, and the cordon keeps the next one away.
            (Disposition::Refuse(why), _) if restarts.is_none_or(|policy| policy == "Always") => {
                (why.into(), None, why.explain().to_owned())
            }
            (Disposition::Evict, _) if let Some(cause) = immovable => {
                (Reason::NotMigratable, None, cause)
            }
            (Disposition::Evict, Forecast::Blocked(budget)) if is_ready(pod) || !only_ready => {
                let api = Api::namespaced(client.clone(), &namespace);
                // One pod that could release this one is enough.
                let mut is_found = false;
                let mut keep = |other| {
                    let releases =
                        !is_found && !outlasts_cordon(pod, budget, std::slice::from_ref(&other));
                    is_found |= releases;
                    releases.then_some(other)
                };
                let (others, _) =
                    list(&api, "pods", ListParams::default(), limits.read, &mut keep).await?;
                // A webhook that denies the eviction may move the pod itself.
                if !(outlasts_cordon(pod, budget, &others)
                    || guards_last_replica(&reader, pod, node).await?)
                    || !matches!(
                        dry_run(client, pod, limits.evict).await,
                        Answer::Budget { .. }
                    )
                {
                    continue;
                }
                (
                    Reason::Budget,
                    Some(blocked_by(budget)),
                    format!("blocked by {}", explain_for(pod, budget)),
                )
            }
            _ => continue,
        };
        return Ok(Some(DrainPodStatus {
            message: one_line(&printable(&format!("{}: {cause}", pod_name(pod))), MESSAGE),
            namespace,
            name: pod.name_any(),
            since: None,
            reason,
            budget,
        }));
    }
    Ok(None)
}

/// Whether Longhorn keeps `pod` for a volume's last replica. Without permission to check, the drain is tried.
async fn guards_last_replica(
    reader: &DirectReader,
    pod: &Pod,
    node: &str,
) -> Result<bool, DrainError> {
    if Operator::of(pod) != Some(Operator::Longhorn) {
        return Ok(false);
    }
    match Box::pin(ichor_storage::drain_blockers(reader, node)).await {
        Err(error) if error.is_forbidden() => Ok(false),
        volumes => Ok(!volumes?.is_empty()),
    }
}
