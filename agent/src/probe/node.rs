//! Reads a machine's Node and reports its state in the `NodeReady` and `Schedulable` conditions.

use ichor_api::conditions::{NODE_READY, NodeReadyReason, SCHEDULABLE, SchedulableReason};
use ichor_api::reason::Reason;
use ichor_api::{Condition, TalosCluster, names};
pub use ichor_k8s::conditions::is_ready;
use ichor_k8s::reader::ReadError;
use ichor_rules::nodes::schedulable;
use k8s_openapi::api::core::v1::Node;

use crate::runtime::context::Context;
use crate::runtime::credentials::CredentialsError;
use crate::runtime::errors::chain;
use crate::status::Conditions;

#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeError {
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error("{}", chain(.0))]
    Read(#[from] ReadError),
}

pub(crate) struct NodeSeen {
    pub uid: String,
    pub ready: bool,
    pub kubelet_version: String,
    /// The first internal IP address.
    pub address: Option<std::net::IpAddr>,
    /// The UID of the Ichor operation that cordoned the Node.
    pub cordoned_by: Option<String>,
    pub schedulable: SchedulableReason,
}

/// Whether the Node is missing or not Ready. `None` if the read failed.
pub(crate) fn is_down(read: &Result<Option<NodeSeen>, NodeError>) -> Option<bool> {
    let node = read.as_ref().ok()?;
    Some(!node.as_ref().is_some_and(|node| node.ready))
}

/// The Node of that name, or why it could not be read.
pub(crate) async fn node(
    ctx: &Context,
    cluster: &TalosCluster,
    name: Option<&str>,
) -> Result<Option<NodeSeen>, NodeError> {
    let reader = ichor_k8s::DirectReader::new(ctx.credentials.kubernetes(cluster).await?);
    let Some(name) = name else { return Ok(None) };
    let Some(node) = reader.get_cluster::<Node>(name).await? else {
        return Ok(None);
    };
    let (ready, schedulable) = (is_ready(&node), schedulable(&node));
    let annotations = node.metadata.annotations.unwrap_or_default();
    let status = node.status.unwrap_or_default();
    Ok(Some(NodeSeen {
        address: status
            .addresses
            .iter()
            .flatten()
            .find(|a| a.type_ == "InternalIP")
            .and_then(|a| a.address.parse().ok()),
        cordoned_by: annotations.get(names::CORDONED_BY).cloned(),
        schedulable,
        uid: node.metadata.uid.unwrap_or_default(),
        ready,
        kubelet_version: status
            .node_info
            .map(|i| i.kubelet_version)
            .unwrap_or_default(),
    }))
}

/// Sets both conditions, or removes those that are unknown.
pub(crate) fn set_conditions(
    conditions: &mut Vec<Condition>,
    generation: Option<i64>,
    ready: Option<bool>,
    schedulable: Option<SchedulableReason>,
) {
    let ready = ready.map(|ready| {
        use NodeReadyReason::{KubeletNotReady, KubeletReady};
        let (reason, message) = if ready {
            (KubeletReady, "the Node is Ready")
        } else {
            (KubeletNotReady, "the Node is not Ready or does not exist")
        };
        (ready, Reason::from(reason), message)
    });
    let schedulable = schedulable.map(|reason| {
        let message = match reason {
            SchedulableReason::AcceptsPods => "the Node accepts pods",
            SchedulableReason::Cordoned => "the Node is cordoned",
            SchedulableReason::UnderPressure => {
                "the Node has a pressure condition, or its network is unavailable"
            }
            SchedulableReason::Tainted => "the Node has a NoSchedule or NoExecute taint",
        };
        let accepts_pods = reason == SchedulableReason::AcceptsPods;
        (accepts_pods, Reason::from(reason), message)
    });
    for (type_, state) in [(NODE_READY, ready), (SCHEDULABLE, schedulable)] {
        if let Some((status, reason, message)) = state {
            Conditions(conditions, generation).set(type_, status.into(), reason, message);
        } else {
            conditions.retain(|condition| condition.type_ != type_);
        }
    }
}

/// The agent's namespace if the agent runs in `cluster`. Otherwise empty, which matches no pod.
pub fn own_namespace<'c>(ctx: &'c Context, cluster: Option<&TalosCluster>) -> &'c str {
    match cluster.and_then(TalosCluster::kubeconfig_secret) {
        Some(_) => "",
        None => &ctx.instance.pod_namespace,
    }
}
