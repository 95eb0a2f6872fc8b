//! Helpers for the tests of invalid objects.

use serde_json::{Value, json};

pub fn cluster(name: &str, secret: &str) -> Value {
    json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1",
        "kind": "TalosCluster",
        "metadata": {"name": name},
        "spec": {
            "controlPlane": {"count": 3},
            "talos": {"credentialsSecretRef": {"name": secret}},
        },
    })
}

pub fn worker(name: &str, cluster: &str, address: &str) -> Value {
    json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1",
        "kind": "TalosMachine",
        "metadata": {"name": name},
        "spec": {
            "clusterRef": {"name": cluster},
            "role": "worker",
            "approved": true,
            "address": address,
        },
    })
}
