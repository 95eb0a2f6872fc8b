//! Argo CD objects, tracking annotations and statuses for the simulated controller.

use serde_json::{Value, json};

use super::{Applied, BRANCH, FOLDER, NAME};

const NAMESPACE: &str = "argocd";

/// `argocd-cm`, the project and the Application.
pub(super) fn objects(repository: &str) -> Vec<Value> {
    let metadata = |name: &str| json!({"name": name, "namespace": NAMESPACE});
    vec![
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata("argocd-cm"),
            "data": {"application.resourceTrackingMethod": "annotation"}}),
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": metadata("default"),
            "spec": {"sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}]}}),
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": metadata(NAME),
        "spec": {
            "project": "default",
            "destination": {"server": "https://kubernetes.default.svc", "namespace": crate::bed::objects::NAMESPACE},
            "source": source(repository),
            "syncPolicy": {"automated": {"prune": true}},
        }}),
    ]
}

fn source(repository: &str) -> Value {
    json!({"repoURL": repository, "path": FOLDER, "targetRevision": BRANCH})
}

/// Annotation and value by which the Application owns an object.
pub(super) fn mark((kind, namespace, name): &Applied) -> Value {
    let id = format!("{NAME}:ichor.maesh.dev/{kind}:{namespace}/{name}");
    json!({"annotations": {"argocd.argoproj.io/tracking-id": id}})
}

/// The Application's status after a sync of `revision` that succeeded.
pub(super) fn status(repository: &str, revision: &str, now: &str, all: &[Applied]) -> Value {
    let resources: Vec<Value> = all
        .iter()
        .map(|(kind, namespace, name)| {
            json!({"group": "ichor.maesh.dev", "version": "v1alpha1", "kind": kind,
                "namespace": namespace, "name": name, "status": "Synced"})
        })
        .collect();
    json!({"status": {
        "sync": {"status": "Synced", "revision": revision},
        "health": {"status": "Healthy"},
        "reconciledAt": now,
        "resources": resources,
        "operationState": {
            "phase": "Succeeded", "startedAt": now, "finishedAt": now,
            "operation": {"sync": {"revision": revision, "prune": true}, "initiatedBy": {"automated": true}},
            "syncResult": {"revision": revision, "source": source(repository)},
        },
    }})
}
