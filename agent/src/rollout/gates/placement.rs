//! Finds the zones and the agent replicas that limit which workers go down together.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::TalosCluster;
use ichor_k8s::reader::ReadError;
use ichor_rules::drain::is_agent_pod;
use k8s_openapi::api::core::v1::Pod;

use super::workloads::NOT_TERMINATED;
use crate::runtime::context::Context;

/// The zone of the Node that has these labels.
pub fn zone(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels
        .get("topology.kubernetes.io/zone")
        .map(String::as_str)
}

/// The Nodes of `cluster` that run a replica of this agent.
pub async fn agent_nodes(
    ctx: &Context,
    cluster: &TalosCluster,
) -> Result<BTreeSet<String>, ReadError> {
    if !cluster.is_local() {
        return Ok(BTreeSet::new());
    }
    let namespace = &ctx.instance.pod_namespace;
    let pods: Vec<Pod> = ctx.reader.list(namespace, Some(NOT_TERMINATED)).await?;
    let replicas = pods.into_iter().filter(|pod| is_agent_pod(pod, namespace));
    Ok(replicas.filter_map(|pod| pod.spec?.node_name).collect())
}
