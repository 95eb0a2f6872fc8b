//! Deletes the Nodes that a removed machine left behind when it was renamed.

use ichor_api::machine::MachineIdentity;
use ichor_k8s::DirectReader;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client};

use crate::error::PassError;
use crate::probe::node::is_ready;
use crate::runtime::deletion::delete_by_uid;
use crate::runtime::errors::{is_conflict, is_not_found};

/// Another machine may use such a name by now, so the Node must be down and have the hardware UUID.
pub(super) async fn delete(client: &Client, identity: &MachineIdentity) -> Result<(), PassError> {
    let is_own = |node: &Node| {
        let info = node.status.as_ref().and_then(|s| s.node_info.as_ref());
        let uuids = info.zip(identity.hardware_uuid.as_ref());
        !is_ready(node)
            && uuids.is_some_and(|(info, own)| info.system_uuid.eq_ignore_ascii_case(own))
    };
    for name in &identity.former_node_names {
        let found = DirectReader::new(client.clone())
            .get_cluster::<Node>(name)
            .await?;
        if let Some(node) = found.filter(is_own) {
            delete_node(client, name, node.metadata.uid).await?;
        }
    }
    Ok(())
}

/// Deletes the Node with `uid`. Succeeds if that Node no longer exists.
pub async fn delete_node(client: &Client, name: &str, uid: Option<String>) -> kube::Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    match nodes.delete(name, &delete_by_uid(uid)).await {
        Err(error) if !is_not_found(&error) && !is_conflict(&error) => Err(error),
        _ => Ok(()),
    }
}
