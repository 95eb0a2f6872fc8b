//! During an upgrade, a pod of this release reads the statuses that the next release writes.

use ichor_api::config_patch::TalosConfigPatchStatus;
use ichor_api::operation::TalosOperationStatus;
use ichor_api::{TalosClusterStatus, TalosMachineStatus};
use serde_json::{Value, from_value, json};

use crate::schema::current;

/// A value with every field of `schema`. Adds the JSON pointer of each enum to `enums`.
fn sample(schema: &Value, pointer: &str, enums: &mut Vec<String>) -> Value {
    if let Some(first) = schema["enum"].get(0) {
        enums.push(pointer.to_owned());
        return first.clone();
    }
    match schema["type"].as_str() {
        Some("array") if schema["items"]["x-kubernetes-preserve-unknown-fields"] == true => {
            json!([])
        }
        Some("array") => json!([sample(&schema["items"], &format!("{pointer}/0"), enums)]),
        // The saved spec of a TalosMachine.
        _ if schema["x-kubernetes-preserve-unknown-fields"] == true => {
            json!({"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"})
        }
        Some("string") => json!("2026-01-01T00:00:00Z"),
        Some("boolean") => json!(false),
        Some("object") => {
            let fields = schema["properties"].as_object().into_iter().flatten();
            let mut field = |name, schema| sample(schema, &format!("{pointer}/{name}"), enums);
            Value::Object(
                fields
                    .map(|(name, schema)| (name.clone(), field(name, schema)))
                    .collect(),
            )
        }
        _ => json!(0),
    }
}

fn decode(kind: &str, status: Value) -> serde_json::Result<()> {
    match kind {
        "TalosCluster" => from_value::<TalosClusterStatus>(status).map(drop),
        "TalosMachine" => from_value::<TalosMachineStatus>(status).map(drop),
        "TalosOperation" => from_value::<TalosOperationStatus>(status).map(drop),
        _ => from_value::<TalosConfigPatchStatus>(status).map(drop),
    }
}

#[test]
fn a_status_with_an_unknown_value_is_decoded() {
    let (schemas, mut refused) = (current(), Vec::new());
    for kind in [
        "TalosCluster",
        "TalosMachine",
        "TalosOperation",
        "TalosConfigPatch",
    ] {
        let mut enums = Vec::new();
        let status = sample(&schemas[kind]["properties"]["status"], "", &mut enums);
        decode(kind, status.clone()).expect(kind);
        // Kubernetes defines the values of a condition's status.
        for pointer in enums.iter().filter(|p| *p != "/conditions/0/status") {
            let mut later = status.clone();
            *later.pointer_mut(pointer).unwrap() = json!("Later");
            refused.extend(
                decode(kind, later)
                    .err()
                    .map(|_| format!("{kind} {pointer}")),
            );
        }
    }
    // Guessing one of these values could wipe a machine, or upgrade the wrong component.
    let expected = ["/teardown/policy", "/upgrade/history/0/component"];
    assert_eq!(refused, expected.map(|path| format!("TalosCluster {path}")));
}
