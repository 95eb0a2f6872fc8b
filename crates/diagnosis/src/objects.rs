//! Reads optional fields of Ichor's objects.

use ichor_api::cluster::{EtcdMemberStatus, EtcdStatus, RolloutHold};
use ichor_api::operation::{OperationMachine, OperationPhase};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The object's name, or an empty string.
pub fn name_of(meta: &ObjectMeta) -> &str {
    meta.name.as_deref().unwrap_or_default()
}

/// The object's namespace, or an empty string.
pub fn namespace_of(meta: &ObjectMeta) -> &str {
    meta.namespace.as_deref().unwrap_or_default()
}

/// The machine's Node name, from the status or else from the spec.
pub fn node_of(machine: &TalosMachine) -> Option<String> {
    let recorded = machine.identity().node_name;
    recorded.or_else(|| machine.spec.node_name.clone())
}

/// Whether the operation is a rollout that has neither ended nor been canceled.
pub fn is_active_rollout(operation: &TalosOperation) -> bool {
    operation.is_rollout() && !operation.phase().is_over() && !operation.is_being_deleted()
}

/// Whether `kubectl ichor pause` has paused the rollout.
pub fn is_paused_by_user(operation: &TalosOperation) -> bool {
    is_active_rollout(operation) && operation.annotation(names::PAUSE) == Some("true")
}

/// The hold after an automatic rollout was canceled.
pub fn hold(cluster: &TalosCluster) -> Option<&RolloutHold> {
    cluster.status.as_ref()?.rollout_hold.as_ref()
}

/// Returns the etcd member that the agent has matched to this machine.
pub fn member_of<'e>(machine: &TalosMachine, etcd: &'e EtcdStatus) -> Option<&'e EtcdMemberStatus> {
    let name = name_of(&machine.metadata);
    let id = machine.identity().etcd_member_id;
    let removal = machine.removal();
    // The cluster's status can briefly list a member that has already left.
    let left = removal.and_then(|removal| removal.left_member_id.as_ref());
    etcd.members.iter().find(|m| {
        left != Some(&m.id)
            && (m.machine.as_deref() == Some(name)
                || (m.machine.is_none() && id.as_ref() == Some(&m.id)))
    })
}

/// The first machine on which the operation has paused.
pub(crate) fn paused_entry(operation: &TalosOperation) -> Option<&OperationMachine> {
    let mut entries = operation.entries().iter();
    entries.find(|entry| entry.phase == OperationPhase::Paused)
}

/// Whether the operation has restarted `machine`, and has not seen it recover.
pub fn has_not_recovered(operation: &TalosOperation, machine: &str) -> bool {
    operation.entry(machine).is_some_and(|entry| {
        entry.phase != OperationPhase::Complete
            && (entry.boot_id.is_some()
                || entry.retried
                || (operation.kubernetes_target().is_some() && entry.started_at.is_some()))
    })
}
