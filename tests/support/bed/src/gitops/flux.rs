//! Flux objects, owner labels and statuses for the simulated controller.

use futures::StreamExt as _;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use serde_json::{Value, json};

use super::{Applied, BRANCH, FOLDER, NAME};

const NAMESPACE: &str = "flux-system";

/// The GitRepository and the Kustomization.
pub(super) fn objects(repository: &str) -> Vec<Value> {
    let metadata = json!({"name": NAME, "namespace": NAMESPACE});
    vec![
        json!({"apiVersion": "source.toolkit.fluxcd.io/v1", "kind": "GitRepository", "metadata": metadata,
            "spec": {"url": repository, "interval": "1m", "ref": {"branch": BRANCH}}}),
        json!({"apiVersion": "kustomize.toolkit.fluxcd.io/v1", "kind": "Kustomization", "metadata": metadata,
            "spec": {"interval": "10m", "prune": true, "path": format!("./{FOLDER}"),
                "sourceRef": {"kind": "GitRepository", "name": NAME}}}),
    ]
}

/// The Kustomization's ownership labels. Its inventory is the authoritative record.
pub(super) fn mark() -> Value {
    json!({"labels": {
        "kustomize.toolkit.fluxcd.io/name": NAME,
        "kustomize.toolkit.fluxcd.io/namespace": NAMESPACE,
    }})
}

fn ready(message: &str, now: &str) -> Value {
    json!([{"type": "Ready", "status": "True", "reason": "ReconciliationSucceeded",
        "message": message, "lastTransitionTime": now}])
}

/// The Kustomization's status after `revision` was applied.
pub(super) fn status(revision: &str, now: &str, all: &[Applied]) -> Value {
    let entries: Vec<Value> = all
        .iter()
        .map(|(kind, namespace, name)| {
            json!({"id": format!("{namespace}_{name}_ichor.maesh.dev_{kind}"), "v": "v1alpha1"})
        })
        .collect();
    let digest = format!("sha1:{revision}");
    let revision = format!("{BRANCH}@sha1:{revision}");
    json!({"status": {
        "conditions": ready(&format!("Applied revision: {revision}"), now),
        "lastAppliedRevision": revision,
        "lastAttemptedRevision": revision,
        "inventory": {"entries": entries},
        // The agent reads the time of the last sync here to settle overrides.
        "history": [{
            "digest": digest, "firstReconciled": now, "lastReconciled": now,
            "lastReconciledDuration": "1s", "lastReconciledStatus": "ReconciliationSucceeded",
            "totalReconciliations": 1,
        }],
    }})
}

/// The GitRepository's status after `revision` was fetched.
pub(super) fn fetched(revision: &str, now: &str) -> Value {
    let of = format!("{BRANCH}@sha1:{revision}");
    let path = format!("gitrepository/{NAMESPACE}/{NAME}/{revision}.tar.gz");
    json!({"status": {
        "conditions": ready(&format!("stored artifact for revision '{of}'"), now),
        "artifact": {
            "url": format!("http://source-controller.{NAMESPACE}.svc.cluster.local./{path}"),
            "path": path, "revision": of, "lastUpdateTime": now,
            "digest": format!("sha1:{revision}"),
        },
    }})
}

/// Acknowledges each request to fetch the GitRepository, as source-controller does.
pub(super) async fn acknowledge_requests(client: kube::Client) {
    let kind = GroupVersionKind::gvk("source.toolkit.fluxcd.io", "v1", "GitRepository");
    let api: Api<DynamicObject> =
        Api::namespaced_with(client, NAMESPACE, &ApiResource::from_gvk(&kind));
    let mut sources = watcher(api.clone(), watcher::Config::default())
        .default_backoff()
        .applied_objects()
        .boxed();
    while let Some(source) = sources.next().await {
        if let Some(token) = source.ok().and_then(|source| {
            source
                .metadata
                .annotations?
                .remove("reconcile.fluxcd.io/requestedAt")
        }) {
            let status = Patch::Merge(json!({"status": {"lastHandledReconcileAt": token}}));
            if let Err(error) = api
                .patch_status(NAME, &PatchParams::default(), &status)
                .await
            {
                eprintln!("failed to acknowledge a fetch of the GitRepository: {error}");
            }
        }
    }
}
