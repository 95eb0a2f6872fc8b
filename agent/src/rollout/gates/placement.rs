//! Finds the agent replicas, which limit which workers go down together.

use std::collections::BTreeSet;

use ichor_api::TalosCluster;
use ichor_k8s::reader::ReadError;
use ichor_rules::drain::is_agent_pod;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;

use crate::runtime::context::Context;

/// The Nodes of `cluster` that run a replica of this agent.
pub async fn agent_nodes(
    ctx: &Context,
    cluster: &TalosCluster,
) -> Result<BTreeSet<String>, ReadError> {
    if !cluster.is_local() {
        return Ok(BTreeSet::new());
    }
    let namespace = &ctx.instance.pod_namespace;
    let mut nodes = BTreeSet::new();
    let mut add = |pod: Pod| {
        if is_agent_pod(&pod, namespace) {
            nodes.extend(pod.spec.and_then(|spec| spec.node_name));
        }
    };
    let params = ListParams::default().fields("status.phase!=Succeeded,status.phase!=Failed");
    ctx.reader.scan(Some(namespace), params, &mut add).await?;
    Ok(nodes)
}
