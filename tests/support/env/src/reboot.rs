//! Helpers for the tests of reboots and shutdowns.

use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use kube::Api;
use kube::api::PostParams;
use serde_json::{Value, json};

use crate::TestEnv;

pub fn operations(env: &TestEnv) -> Api<TalosOperation> {
    Api::namespaced(env.admin.clone(), NAMESPACE)
}

/// Creates an operation on the cluster with this `spec` and returns its name.
pub async fn create(env: &TestEnv, mut spec: Value) -> String {
    spec["clusterRef"] = json!({"name": CLUSTER});
    let operation = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
        "metadata": {"generateName": "op-"}, "spec": spec,
    });
    let operation: TalosOperation = serde_json::from_value(operation).unwrap();
    let (api, params) = (operations(env), PostParams::default());
    let created = api.create(&params, &operation).await.unwrap();
    created.metadata.name.unwrap()
}

/// Waits until the operation is at `phase` with the reason `part`, or names `part`. Returns its message.
pub async fn until(env: &TestEnv, name: &str, phase: OperationPhase, part: &str) -> String {
    let check = |operation: &TalosOperation| {
        let status = operation.status.clone().unwrap_or_default();
        let (has_reason, message) = (
            status.conditions.iter().any(|c| c.reason.as_str() == part),
            status.message,
        );
        if operation.phase() == phase && (has_reason || message.contains(part)) {
            Ok(message)
        } else {
            Err(format!("{:?}: {message}", operation.phase()))
        }
    };
    let what = format!("{name} to be {phase:?}: {part}");
    env.history.operations.until(env, name, &what, check).await
}

/// The machine of each successful call of `method`.
pub fn told(env: &TestEnv, method: &str) -> Vec<String> {
    let calls = env.calls_of(method).into_iter();
    calls.filter(|c| c.code == "OK").map(|c| c.node).collect()
}
