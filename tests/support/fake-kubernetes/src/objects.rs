//! Builds the objects that tests store. Those with a namespace are in `default`, and Ichor's belong
//! to the TalosCluster `demo`.

use ichor_api::names::{CLUSTER_FINALIZER, MACHINE_FINALIZER};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::merge;
use crate::resources::{CLUSTER, MACHINE, OPERATION, PATCH, Resource};

/// The creation time of every object, and the transition time of every condition.
pub const CREATED: &str = "2026-01-01T00:00:00Z";

/// The object after a JSON merge patch.
pub fn patched(mut object: Value, patch: Value) -> Value {
    merge(&mut object, &patch);
    object
}

/// An object with the UID `uid-NAME`. `fields` are merged into it.
pub fn object(resource: Resource, name: &str, fields: Value) -> Value {
    let mut object = json!({
        "apiVersion": resource.api_version, "kind": resource.kind,
        "metadata": {"name": name, "uid": format!("uid-{name}"), "resourceVersion": "1", "creationTimestamp": CREATED},
    });
    if resource.is_namespaced {
        object["metadata"]["namespace"] = "default".into();
    }
    patched(object, fields)
}

/// Like [`object`], in another namespace.
pub fn object_in(resource: Resource, namespace: &str, name: &str, fields: Value) -> Value {
    let object = object(
        resource,
        name,
        json!({"metadata": {"namespace": namespace}}),
    );
    patched(object, fields)
}

/// The object after a JSON merge patch, as a Rust type.
pub fn typed<T: DeserializeOwned>(object: Value, patch: Value) -> T {
    serde_json::from_value(patched(object, patch)).unwrap()
}

pub fn condition(kind: &str, status: &str, reason: &str) -> Value {
    json!({"type": kind, "status": status, "reason": reason, "message": "", "lastTransitionTime": CREATED})
}

/// A TalosCluster that wants three control planes.
pub fn cluster(name: &str) -> Value {
    let spec = json!({"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "talosconfig"}}});
    let metadata = json!({"finalizers": [CLUSTER_FINALIZER]});
    object(CLUSTER, name, json!({"metadata": metadata, "spec": spec}))
}

fn of_cluster(resource: Resource, name: &str, spec: Value) -> Value {
    let spec = patched(json!({"clusterRef": {"name": "demo"}}), spec);
    object(resource, name, json!({"spec": spec}))
}

/// An approved TalosMachine at `192.0.2.HOST` that the agent has not seen.
pub fn machine(name: &str, role: &str, host: u32) -> Value {
    let spec = json!({"role": role, "approved": true, "address": format!("192.0.2.{host}")});
    of_cluster(MACHINE, name, spec)
}

fn adopted(name: &str, role: &str, host: u32, conditions: Value) -> Value {
    let identity = json!({"clusterUID": "uid-demo", "nodeName": name});
    let status = json!({"identity": identity, "conditions": conditions, "directories": []});
    let fields = json!({"metadata": {"finalizers": [MACHINE_FINALIZER]}, "status": status});
    patched(machine(name, role, host), fields)
}

/// An adopted, healthy control plane.
pub fn control_plane(name: &str, host: u32) -> Value {
    let conditions = json!([condition("Ready", "True", "Healthy")]);
    adopted(name, "controlplane", host, conditions)
}

/// An adopted, healthy worker.
pub fn worker(name: &str, host: u32) -> Value {
    let conditions = json!([
        condition("Ready", "True", "Healthy"),
        condition("Schedulable", "True", "AcceptsPods")
    ]);
    adopted(name, "worker", host, conditions)
}

/// A TalosConfigPatch that sets a sysctl on the workers.
pub fn config_patch(name: &str) -> Value {
    let text = "machine:\n  sysctls:\n    vm.max_map_count: \"262144\"\n";
    let spec = json!({"target": {"role": "worker"}, "priority": 0, "patch": text});
    of_cluster(PATCH, name, spec)
}

pub fn operation(name: &str, spec: Value) -> Value {
    of_cluster(OPERATION, name, spec)
}
