//! Publishes the standard Node conditions `DrainInProgress` and `Drained`, which Kubernetes defines
//! since 1.37 and older API servers also store. They end when the agent uncordons the Node.

use std::time::Duration;

use ichor_text::shell::Command;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, Patch};
use kube::{Client, ResourceExt as _};
use serde_json::json;

use super::calls::bounded;
use crate::runtime::requests::patch_params;
use crate::runtime::time;

/// Distinguishes Ichor's conditions from those that other controllers set.
const REASON: &str = "DrainedByIchor";

/// Sets the Node's drain conditions, or removes them if `drained` is `None`. Returns the updated
/// Node. Nothing depends on the conditions, so a failure is only logged.
pub(super) async fn publish(
    client: &Client,
    node: Node,
    drained: Option<bool>,
    limit: Duration,
) -> Node {
    let name = node.name_any();
    let there = node.status.as_ref().and_then(|s| s.conditions.as_deref());
    let is_there = |type_: &str| {
        let mut conditions = there.unwrap_or_default().iter();
        conditions.any(|c| c.type_ == type_ && c.reason.as_deref() == Some(REASON))
    };
    let now = Time(time::now());
    let holds = [
        ("DrainInProgress", drained == Some(false)),
        ("Drained", drained == Some(true)),
    ];
    let changes = holds
        .into_iter()
        .filter(|(type_, holds)| is_there(type_) != *holds);
    let changes: Vec<_> = changes
        .map(|(type_, holds)| {
            if !holds {
                return json!({ "type": type_, "$patch": "delete" });
            }
            json!(NodeCondition {
                type_: type_.to_owned(),
                status: "True".to_owned(),
                reason: Some(REASON.to_owned()),
                message: Some(format!(
                    "Ichor started a drain of this Node. For details: {}",
                    Command::new("kubectl ichor status").arg(&name)
                )),
                last_heartbeat_time: Some(now.clone()),
                last_transition_time: Some(now.clone()),
            })
        })
        .collect();
    if changes.is_empty() {
        return node;
    }
    let nodes: Api<Node> = Api::all(client.clone());
    let params = patch_params();
    let patch = Patch::Strategic(json!({ "status": { "conditions": changes } }));
    let what = || format!("update the conditions of Node {name}");
    match bounded(what, limit, nodes.patch_status(&name, &params, &patch)).await {
        Ok(node) => node,
        Err(error) => {
            tracing::warn!(error = %error, "failed to publish the Node's drain conditions");
            node
        }
    }
}
