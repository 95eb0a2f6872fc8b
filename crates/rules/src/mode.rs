//! Which requests `spec.mode: Observe` refuses, and how that is reported.

use ichor_api::conditions::{MachineReadyReason, NODE_READY};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, TalosOperation};
use ichor_text::shell::Command;
use serde_json::json;

use crate::roles::Ability;

/// The name of the rule in refusals and plans.
pub const RULE: &str = crate::Rule::ObserveMode.as_str();

/// Why work on `cluster` does not start.
pub fn cause(cluster: &TalosCluster) -> String {
    format!(
        "TalosCluster {} is in Observe mode, so Ichor changes no machine",
        cluster.metadata.name.as_deref().unwrap_or_default()
    )
}

/// The command that ends `Observe` mode, without a namespace.
pub fn manage_command(cluster: &str) -> Command {
    Command::new("kubectl patch tcl")
        .arg(cluster)
        .merge_patch(&json!({"spec": {"mode": "Manage"}}))
}

/// Why the effect of patches and upgrades on `cluster` is unknown, if it is.
pub fn unknown_effect(cluster: &TalosCluster) -> Option<&'static str> {
    (cluster.is_observed() && Ability::Manage.is_denied_in(cluster))
        .then_some("the talosconfig lacks the role os:admin, which reads machine configurations")
}

/// Whether `operation` may run in `Observe` mode. Only a backup may.
pub fn allows(operation: &TalosOperation) -> bool {
    operation.spec.etcd_snapshot.is_some()
}

/// Whether the machine was taken out of its cluster without Ichor. In `Observe` mode, deleting its
/// TalosMachine only ends the reports about it.
pub fn has_left(cluster: &TalosCluster, machine: &TalosMachine) -> bool {
    use MachineReadyReason::{Maintenance, NodeUnreachable};
    let etcd = cluster.status.as_ref().and_then(|s| s.etcd.as_ref());
    let is_listed = etcd.is_none_or(|etcd| {
        let mut members = etcd.members.iter();
        members.any(|member| member.machine == machine.metadata.name)
    });
    matches!(machine.ready_reason(), Some(Maintenance | NodeUnreachable))
        && machine
            .condition(NODE_READY)
            .is_some_and(|node| node.status == ConditionStatus::False)
        && !(machine.is_control_plane() && is_listed)
}

/// Whether the mode of `cluster` refuses a request to delete `machine`.
pub fn refuses_removal(cluster: &TalosCluster, machine: &TalosMachine) -> bool {
    cluster.is_observed()
        && machine.has_finalizer()
        && machine.identity().node_id.is_some()
        && !machine.is_being_deleted()
        && !has_left(cluster, machine)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ichor_api::conditions::READY;

    #[test]
    fn only_a_machine_that_has_left_can_be_deleted_in_observe_mode() {
        let cluster: TalosCluster = serde_json::from_value(json!({
            "metadata": {"name": "demo"},
            "spec": {"mode": "Observe", "controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "talos"}}},
            "status": {"etcd": {"members": [{"id": "1", "machine": "cp-1"}]}},
        }))
        .unwrap();
        for (name, role, ready, node, is_refused) in [
            ("worker-1", "worker", "Healthy", "True", true),
            ("worker-1", "worker", "NodeNotReady", "False", true),
            ("worker-1", "worker", "NodeUnreachable", "True", true),
            ("worker-1", "worker", "NodeUnreachable", "Unknown", true),
            ("worker-1", "worker", "NodeUnreachable", "False", false),
            ("cp-1", "controlplane", "NodeUnreachable", "False", true),
            ("cp-2", "controlplane", "Maintenance", "False", false),
        ] {
            let condition = |type_, status, reason| json!({"type": type_, "status": status, "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let conditions = [
                condition(READY, "False", ready),
                condition(NODE_READY, node, "Kubelet"),
            ];
            let machine = serde_json::from_value(json!({
                "metadata": {"name": name, "finalizers": [ichor_api::names::MACHINE_FINALIZER]},
                "spec": {"clusterRef": {"name": "demo"}, "role": role, "address": "192.0.2.1"},
                "status": {"identity": {"nodeID": "id"}, "conditions": conditions},
            }))
            .unwrap();
            let verdict = refuses_removal(&cluster, &machine);
            assert_eq!(verdict, is_refused, "{name} {ready} {node}");
        }
    }
}
