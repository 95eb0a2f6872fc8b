//! Cordons and uncordons a Node. An annotation records the operation that cordoned it, so Ichor
//! never removes another tool's cordon. kube's `cordon` has neither a marker nor a precondition.

use std::time::Duration;

use ichor_api::names::CORDONED_BY;
use ichor_k8s::conditions::is_cordoned;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch};
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};

use super::calls::{bounded, node};
use super::conditions::publish;
use super::{DrainError, Held};
use crate::runtime::errors::{is_conflict, is_not_found};
use crate::runtime::requests::patch_params;

/// The number of attempts to patch a Node. The kubelet writes the Node's status every few seconds,
/// so conflicts are normal.
pub(super) const TRIES: u32 = 8;

/// Cordons the Node and annotates it with `operation_uid`. A Node that is already cordoned, by
/// someone else or by an earlier pass, is left unchanged. Returns the Node, or `None` if it does
/// not exist.
pub(super) async fn ensure(
    held: Held<'_>,
    client: &Client,
    node_name: &str,
    operation_uid: &str,
    limit: Duration,
) -> Result<Option<Node>, DrainError> {
    let what = || format!("cordon Node {node_name}");
    for _ in 0..TRIES {
        let Some(found) = node(client, node_name, limit).await? else {
            return Ok(None);
        };
        if is_cordoned(&found) {
            return Ok(Some(found));
        }
        if !held() {
            return Err(DrainError::LockLost);
        }
        let patch = json!({
            "metadata": {
                "resourceVersion": found.resource_version(),
                "annotations": { CORDONED_BY: operation_uid },
            },
            "spec": { "unschedulable": true },
        });
        if patched(client, node_name, &patch, what, limit).await? {
            return Ok(Some(found));
        }
    }
    Err(DrainError::Contended { what: what() })
}

/// Removes Ichor's conditions and the cordon of `operation_uid` from the Node. A Node without this
/// operation's annotation stays cordoned. Idempotent.
///
/// A Node that was already uncordoned only loses the annotation. To keep a Node cordoned, remove
/// its annotation `ichor.maesh.dev/cordoned-by`.
pub async fn uncordon(
    client: &Client,
    node_name: &str,
    operation_uid: &str,
    limit: Duration,
) -> Result<(), DrainError> {
    let what = || format!("uncordon Node {node_name}");
    for _ in 0..TRIES {
        let Some(found) = node(client, node_name, limit).await? else {
            return Ok(());
        };
        let found = publish(client, found, None, limit).await;
        if found.annotations().get(CORDONED_BY).map(String::as_str) != Some(operation_uid) {
            return Ok(());
        }
        let mut patch = json!({
            "metadata": {
                "resourceVersion": found.resource_version(),
                "annotations": { CORDONED_BY: null },
            },
        });
        if is_cordoned(&found) {
            patch["spec"] = json!({ "unschedulable": null });
        }
        match patched(client, node_name, &patch, what, limit).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(DrainError::Api { source, .. }) if is_not_found(&source) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
    Err(DrainError::Contended { what: what() })
}

/// Patches the Node. Returns `false` if it has changed since it was read.
async fn patched(
    client: &Client,
    name: &str,
    patch: &Value,
    what: impl FnOnce() -> String,
    limit: Duration,
) -> Result<bool, DrainError> {
    let nodes: Api<Node> = Api::all(client.clone());
    let params = patch_params();
    let patch = Patch::Merge(patch);
    match bounded(what, limit, nodes.patch_metadata(name, &params, &patch)).await {
        Ok(_) => Ok(true),
        Err(DrainError::Api { source, .. }) if is_conflict(&source) => Ok(false),
        Err(error) => Err(error),
    }
}
