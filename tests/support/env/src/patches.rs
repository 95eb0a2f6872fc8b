//! Creates TalosConfigPatches and waits for their results.

use ichor_api::{TalosConfigPatch, names};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_machine_config::on_record;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::TestEnv;

pub fn patches(env: &TestEnv) -> Api<TalosConfigPatch> {
    Api::namespaced(env.admin.clone(), NAMESPACE)
}

pub fn patch(name: &str, role: &str, text: &str) -> TalosConfigPatch {
    serde_json::from_value(json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": name},
        "spec": {"clusterRef": {"name": CLUSTER}, "target": {"role": role}, "patch": text},
    }))
    .unwrap()
}

/// Waits until the patch's `Ready` condition has `reason`, and returns its message.
pub async fn until(env: &TestEnv, name: &str, reason: &str) -> String {
    let check = |patch: &TalosConfigPatch| {
        let mut conditions = patch.status.iter().flat_map(|status| &status.conditions);
        match conditions.find(|c| c.type_ == "Ready") {
            Some(ready)
                if ready.reason.as_str() == reason
                    && ready.observed_generation == patch.metadata.generation =>
            {
                Ok(ready.message.clone())
            }
            _ => Err(format!("{:?}", patch.status)),
        }
    };
    let what = format!("{name} to be {reason}");
    env.history.patches.until(env, name, &what, check).await
}

/// Creates or updates a patch.
pub async fn apply(env: &TestEnv, patch: &TalosConfigPatch) {
    let (name, params) = (patch.name_any(), PatchParams::apply("test").force());
    let applied = patches(env)
        .patch(&name, &params, &Patch::Apply(patch))
        .await;
    applied.unwrap();
}

pub async fn delete(env: &TestEnv, name: &str) {
    let deleted = patches(env).delete(name, &DeleteParams::default()).await;
    deleted.unwrap();
}

/// Stores `text` in the Secret `name`, and returns a patch for workers that refers to it.
pub async fn from_secret(env: &TestEnv, name: &str, text: &str) -> TalosConfigPatch {
    let secrets: Api<Secret> = Api::namespaced(env.admin.clone(), NAMESPACE);
    let secret = Patch::Apply(json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": name, "labels": {names::CREDENTIALS: "configuration"}},
        "stringData": {"patch": text},
    }));
    secrets
        .patch(name, &PatchParams::apply("test").force(), &secret)
        .await
        .unwrap();
    let mut patch = patch(name, "worker", "");
    let source = json!({"secretKeyRef": {"name": name, "key": "patch"}});
    patch.spec.patch_from = serde_json::from_value(source).unwrap();
    patch
}

/// Waits until no machine has a recorded or pending change.
pub async fn until_unpatched(env: &TestEnv) {
    env.wait("all records to be empty", async || {
        for machine in env.machines().list(&ListParams::default()).await.unwrap() {
            if machine.waits_for_boot() || !on_record(&machine).is_empty() {
                return Err(format!("{}: {:?}", machine.name_any(), machine.status));
            }
        }
        Ok(())
    })
    .await;
    env.until_unlocked().await;
}
