//! Which Nodes can run pods, including those that Ichor does not manage.

use ichor_api::TalosMachine;
use ichor_api::conditions::SchedulableReason;
use ichor_k8s::conditions::{is_cordoned, is_ready};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

/// The facts about a Node that concern other machines.
#[derive(Clone, Debug)]
pub struct NodeSummary {
    /// The name of the Node.
    pub name: String,
    /// The version of its kubelet, without a vendor's suffix.
    pub kubelet: String,
    /// Whether it has the label of a control plane.
    pub is_control_plane: bool,
    /// Whether it is Ready.
    pub is_ready: bool,
    /// Whether it accepts pods while it is Ready.
    pub schedulable: SchedulableReason,
    /// Its label `topology.kubernetes.io/zone`.
    pub zone: Option<String>,
}

impl NodeSummary {
    /// Summarizes `node`.
    pub fn of(node: Node) -> Option<Self> {
        let info = node
            .status
            .as_ref()
            .and_then(|status| status.node_info.as_ref());
        let kubelet = info.and_then(|info| info.kubelet_version.split(['+', '-']).next());
        Some(Self {
            kubelet: kubelet.unwrap_or_default().to_owned(),
            is_control_plane: node
                .labels()
                .contains_key("node-role.kubernetes.io/control-plane"),
            is_ready: is_ready(&node),
            schedulable: schedulable(&node),
            zone: node.labels().get("topology.kubernetes.io/zone").cloned(),
            name: node.metadata.name?,
        })
    }

    /// Whether the Node is Ready, and neither cordoned, tainted nor under pressure.
    pub fn accepts_pods(&self) -> bool {
        self.is_ready && self.schedulable == SchedulableReason::AcceptsPods
    }
}

/// The Nodes that belong to none of `machines`, which are all machines of the cluster.
pub fn foreign<'n>(nodes: &'n [NodeSummary], machines: &[TalosMachine]) -> Vec<&'n NodeSummary> {
    let names = machines.iter().flat_map(|m| {
        [
            m.identity().node_name,
            m.spec.node_name.clone(),
            m.metadata.name.clone(),
        ]
    });
    let known: std::collections::BTreeSet<_> = names.flatten().collect();
    nodes
        .iter()
        .filter(|node| !known.contains(&node.name))
        .collect()
}

/// One of the [`foreign`] Nodes that can run the pods of a rebooting worker.
pub fn foreign_worker(nodes: &[NodeSummary], machines: &[TalosMachine]) -> Option<String> {
    let mut all = foreign(nodes, machines).into_iter();
    let worker = all.find(|node| node.accepts_pods() && !node.is_control_plane);
    worker.map(|node| node.name.clone())
}

/// The conditions that keep new pods off a Ready Node.
pub fn pressure(node: &Node) -> impl Iterator<Item = &str> {
    const TYPES: [&str; 4] = [
        "DiskPressure",
        "MemoryPressure",
        "PIDPressure",
        "NetworkUnavailable",
    ];
    let conditions = node.status.iter().flat_map(|s| &s.conditions).flatten();
    let present = conditions
        .filter(|c| c.status == "True")
        .map(|c| c.type_.as_str());
    present.filter(|type_| TYPES.contains(type_))
}

/// Whether the scheduler may place ordinary pods on the Node, if it is Ready.
pub fn schedulable(node: &Node) -> SchedulableReason {
    let mut taints = node.spec.iter().flat_map(|spec| &spec.taints).flatten();
    // Kubernetes' own taints mirror the cordon and the Node's conditions, and lag behind them.
    let is_tainted = taints.any(|taint| {
        taint.effect != "PreferNoSchedule" && !taint.key.starts_with("node.kubernetes.io/")
    });
    if is_cordoned(node) {
        SchedulableReason::Cordoned
    } else if pressure(node).next().is_some() {
        SchedulableReason::UnderPressure
    } else if is_tainted {
        SchedulableReason::Tainted
    } else {
        SchedulableReason::AcceptsPods
    }
}
