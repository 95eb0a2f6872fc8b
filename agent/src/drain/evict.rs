//! Sends one eviction and classifies the API server's response.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, DeleteParams, EvictParams, PostParams, Preconditions};
use kube::core::Status;

/// The cause types for a PodDisruptionBudget refusal and for a terminating namespace.
const DISRUPTION_BUDGET: &str = "DisruptionBudget";
const NAMESPACE_TERMINATING: &str = "NamespaceTerminating";

/// The result of one eviction, or why it was not sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The pod is being deleted.
    Admitted,
    /// The pod no longer exists, or was replaced by one with the same name.
    Gone,
    /// A PodDisruptionBudget refused. If `settled`, the refusal applies to every pod that it
    /// counts. Otherwise its status is out of date, or this pod just changed.
    Budget { text: String, settled: bool },
    /// More than one PodDisruptionBudget covers the pod.
    SeveralBudgets,
    /// The API server is throttling requests, or hit conflicts on the PodDisruptionBudget.
    Throttled(String),
    /// An admission webhook refuses for now, as KubeVirt's does until it has migrated a machine.
    Denied(String),
    /// The pod's namespace is terminating, which also deletes the pod.
    NamespaceTerminating,
    /// Any other error. The remaining evictions continue.
    Failed(String),
    /// Not sent: the API server would return `SeveralBudgets`. Holds the PodDisruptionBudget names.
    OverlappingBudgets(Vec<String>),
    /// Not sent: the pass ran out of time, or the lock was lost.
    NotYet,
    /// Not sent: the pod is the last Ready one of its ReplicaSet.
    LastReplica,
}

/// Sends one eviction with a UID precondition. It never retries, because a 429 is a
/// PodDisruptionBudget's decision regardless of `Retry-After`.
pub(super) async fn evict(
    client: &Client,
    pod: &Pod,
    grace_period_seconds: Option<u32>,
    limit: Duration,
) -> Answer {
    request(client, pod, grace_period_seconds, false, limit).await
}

/// The response that an eviction would get.
pub(super) async fn dry_run(client: &Client, pod: &Pod, limit: Duration) -> Answer {
    request(client, pod, None, true, limit).await
}

async fn request(
    client: &Client,
    pod: &Pod,
    grace_period_seconds: Option<u32>,
    dry_run: bool,
    limit: Duration,
) -> Answer {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let params = EvictParams {
        delete_options: Some(DeleteParams {
            dry_run,
            grace_period_seconds,
            preconditions: Some(Preconditions {
                uid: pod.metadata.uid.clone(),
                resource_version: None,
            }),
            ..DeleteParams::default()
        }),
        post_options: PostParams {
            dry_run,
            ..PostParams::default()
        },
    };
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let call = pods.evict(name, &params);
    match tokio::time::timeout(limit, call).await {
        Err(_) => Answer::Failed(format!("the request timed out after {} s", limit.as_secs())),
        // A failure can arrive with HTTP status 201 and appear only in the body.
        Ok(Ok(status)) if status.is_failure() => read(&status),
        Ok(Ok(_)) => Answer::Admitted,
        Ok(Err(kube::Error::Api(status))) => read(&status),
        Ok(Err(error)) => Answer::Failed(crate::runtime::errors::chain(&error)),
    }
}

fn causes<'s>(status: &'s Status, kind: &str) -> Vec<&'s str> {
    status
        .details
        .iter()
        .flat_map(|d| &d.causes)
        .filter(|c| c.reason == kind)
        .map(|c| c.message.as_str())
        .collect()
}

/// Classifies a refused eviction.
pub(super) fn read(status: &Status) -> Answer {
    let message = || {
        let text = status.message.trim();
        if text.is_empty() {
            format!("HTTP {}", status.code)
        } else {
            text.to_owned()
        }
    };
    match status.code {
        404 => Answer::Gone,
        409 if status.message.contains("UID in the precondition") => Answer::Gone,
        // The API server gives a webhook's refusal no cause or reason of its own.
        429 if status.message.starts_with("admission webhook ") => Answer::Denied(message()),
        429 => {
            let budget = causes(status, DISRUPTION_BUDGET);
            if budget.is_empty() {
                return Answer::Throttled(message());
            }
            let text = budget.join("; ");
            // Returned for a status that is older than its spec, or a pod that just became ready.
            let settled = !text.contains("is still being processed by the server");
            Answer::Budget { text, settled }
        }
        403 if !causes(status, NAMESPACE_TERMINATING).is_empty() => Answer::NamespaceTerminating,
        500 if status.message.contains("more than one PodDisruptionBudget") => {
            Answer::SeveralBudgets
        }
        // A server timeout is usually caused by conflicts on the PodDisruptionBudget's status.
        409 | 503 | 504 => Answer::Throttled(message()),
        _ => Answer::Failed(message()),
    }
}
