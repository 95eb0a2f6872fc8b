//! TalosConfigPatches, as a person writes them.

use ichor_api::TalosConfigPatch;
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use kube::Api;
use serde_json::json;

use super::Stage;

pub fn patches(stage: &Stage) -> Api<TalosConfigPatch> {
    Api::namespaced(stage.admin.clone(), NAMESPACE)
}

pub fn patch(name: &str, role: &str, text: &str) -> TalosConfigPatch {
    serde_json::from_value(json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": name},
        "spec": {"clusterRef": {"name": CLUSTER}, "target": {"role": role}, "patch": text},
    }))
    .unwrap()
}

/// Waits until the patch is `Ready` for `reason`.
pub async fn until(stage: &Stage, name: &str, reason: &str) -> String {
    let check = |patch: &TalosConfigPatch| {
        let mut conditions = patch.status.iter().flat_map(|status| &status.conditions);
        match conditions.find(|c| c.type_ == "Ready") {
            Some(ready) if ready.reason == reason => Ok(ready.message.clone()),
            _ => Err(format!("{:?}", patch.status)),
        }
    };
    let what = format!("{name} to be {reason}");
    stage.history.patches.until(stage, name, &what, check).await
}
