//! Marks simulated pods as Running and Ready, and completes their deletion.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;
use tokio::sync::Semaphore;

use super::{BROKEN_ON, BROKEN_WITH, ENDS, NodeIdentity, READY};
use crate::wait::bounded;

/// The maximum number of concurrent requests. It makes 200 pods ready in a few seconds without
/// overloading the API server.
const AT_ONCE: usize = 32;

/// How long one request may take.
const LIMIT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Work {
    client: Client,
    stop_time: Duration,
    // The UIDs of the pods that have an operation in progress.
    busy: Arc<Mutex<HashSet<(String, bool)>>>,
    room: Arc<Semaphore>,
}

impl Work {
    pub fn new(client: Client, stop_time: Duration) -> Self {
        Self {
            client,
            stop_time,
            busy: Arc::default(),
            room: Arc::new(Semaphore::new(AT_ONCE)),
        }
    }

    /// Reconciles the pod in the background, unless that is already in progress.
    pub fn look_at(&self, pod: &Pod, node: &NodeIdentity) {
        let Some(uid) = pod.uid() else { return };
        let ending = pod.metadata.deletion_timestamp.is_some();
        if ending {
            if pod.annotations().get(ENDS).is_some_and(|v| v == "never") {
                return;
            }
        } else if is_as_it_should_be(pod, node) {
            return;
        }
        let key = (uid.clone(), ending);
        if !self.busy().insert(key.clone()) {
            return;
        }
        let work = self.clone();
        let (name, namespace) = (pod.name_any(), pod.namespace().unwrap_or_default());
        let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
        let patch = (!ending).then(|| running(pod, node));
        tokio::spawn(async move {
            let api: Api<Pod> = Api::namespaced(work.client.clone(), &namespace);
            let result = if let Some(patch) = patch {
                let _room = work.room.acquire().await;
                let (params, patch) = (PatchParams::default(), Patch::Strategic(patch));
                bounded(LIMIT, api.patch_status(&name, &params, &patch))
                    .await
                    .map(drop)
            } else {
                let grace = Duration::from_secs(u64::try_from(grace).unwrap_or(0));
                tokio::time::sleep(grace.min(work.stop_time)).await;
                let _room = work.room.acquire().await;
                bounded(LIMIT, finish(&api, &name, &uid)).await
            };
            if let Err(error) = result {
                tracing::debug!(
                    namespace,
                    name,
                    error,
                    "the kubelet stand-in will try again"
                );
            }
            work.busy().remove(&key);
        });
    }

    fn busy(&self) -> std::sync::MutexGuard<'_, HashSet<(String, bool)>> {
        self.busy.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Completes a pod's deletion, as a kubelet does after the containers have stopped.
pub(crate) async fn finish(api: &Api<Pod>, name: &str, uid: &str) -> Result<(), kube::Error> {
    let params = DeleteParams {
        grace_period_seconds: Some(0),
        preconditions: Some(Preconditions {
            uid: Some(uid.to_owned()),
            resource_version: None,
        }),
        ..DeleteParams::default()
    };
    match api.delete(name, &params).await {
        Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
        done => done.map(drop),
    }
}

/// Marks a pod as terminated by a node shutdown. Static pods are exempt, because they restart.
pub(super) async fn terminate(client: &Client, pod: &Pod) {
    if pod
        .annotations()
        .contains_key("kubernetes.io/config.mirror")
    {
        return;
    }
    let api: Api<Pod> = Api::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    let patch = Patch::Strategic(json!({"status": {
        "phase": "Failed",
        "reason": "Terminated",
        "conditions": [{"type": "Ready", "status": "False"}],
    }}));
    let (name, params) = (pod.name_any(), PatchParams::default());
    if let Err(error) = bounded(LIMIT, api.patch_status(&name, &params, &patch)).await {
        tracing::debug!(name, error, "failed to mark the pod as terminated");
    }
}

/// Whether the pod is in phase `Failed`, which is final.
pub(crate) fn has_failed(pod: &Pod) -> bool {
    pod.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Failed")
}

fn wants_ready(pod: &Pod, node: &NodeIdentity) -> bool {
    pod.annotations().get(READY).is_none_or(|v| v != "false") && !crashes(pod, node)
}

fn crashes(pod: &Pod, node: &NodeIdentity) -> bool {
    let annotation = |key| pod.annotations().get(key);
    annotation(BROKEN_ON).is_some_and(|part| node.os_image.contains(part))
        || annotation(BROKEN_WITH)
            .zip(node.machine.as_ref())
            .is_some_and(|(part, machine)| machine.active_config().contains(part))
}

/// Every boot starts new containers.
fn container_id(node: &NodeIdentity) -> String {
    format!("containerd://{}", node.boot_id)
}

fn is_as_it_should_be(pod: &Pod, node: &NodeIdentity) -> bool {
    let Some(status) = &pod.status else {
        return false;
    };
    let phase = status.phase.as_deref().unwrap_or_default();
    if matches!(phase, "Succeeded" | "Failed") {
        return true;
    }
    let ready = status
        .conditions
        .iter()
        .flatten()
        .any(|c| c.type_ == "Ready" && c.status == "True");
    let mut containers = status.container_statuses.iter().flatten();
    let is_stale = containers.any(|c| {
        c.container_id
            .as_ref()
            .is_some_and(|id| *id != container_id(node))
    });
    phase == "Running" && ready == wants_ready(pod, node) && !is_stale
}

/// The status of a pod whose containers run.
fn running(pod: &Pod, node: &NodeIdentity) -> serde_json::Value {
    let mut patch = status(pod, wants_ready(pod, node), crashes(pod, node).into());
    // `pod` comes from a cache, and may have finished since.
    patch["metadata"] = json!({"resourceVersion": pod.resource_version()});
    let containers = patch["status"]["containerStatuses"].as_array_mut();
    for container in containers.into_iter().flatten() {
        container["containerID"] = json!(container_id(node));
    }
    patch
}

/// Reports a pod's containers as running, with the given readiness and restart count.
pub(crate) async fn report(
    api: &Api<Pod>,
    pod: &Pod,
    ready: bool,
    restarts: i32,
) -> Result<(), kube::Error> {
    if has_failed(pod) {
        return Ok(());
    }
    let patch = Patch::Strategic(status(pod, ready, restarts));
    api.patch_status(&pod.name_any(), &PatchParams::default(), &patch)
        .await
        .map(drop)
}

fn status(pod: &Pod, ready: bool, restarts: i32) -> serde_json::Value {
    let now = Timestamp::now();
    let (word, reason) = if ready {
        ("True", "")
    } else {
        ("False", "ContainersNotReady")
    };
    let condition = |type_: &str, status: &str, reason: &str| {
        let mut condition = json!({"type": type_, "status": status, "lastTransitionTime": now});
        if !reason.is_empty() {
            condition["reason"] = json!(reason);
        }
        condition
    };
    let containers = pod.spec.iter().flat_map(|s| &s.containers);
    let containers: Vec<_> = containers
        .map(|c| {
            json!({
                "name": c.name, "image": c.image, "imageID": "", "ready": ready, "started": true,
                "restartCount": restarts, "state": {"running": {"startedAt": now}},
            })
        })
        .collect();
    json!({"status": {
        "phase": "Running",
        "startTime": now,
        "conditions": [
            condition("PodScheduled", "True", ""),
            condition("Initialized", "True", ""),
            condition("ContainersReady", word, reason),
            condition("Ready", word, reason),
        ],
        "containerStatuses": containers,
    }})
}
