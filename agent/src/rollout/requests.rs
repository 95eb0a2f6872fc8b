//! Decodes the change that a TalosOperation requests, and its pauses. No I/O.

use ichor_api::start::Start;
use ichor_api::target::MachineTarget;
use ichor_api::upgrade::{Component, UpgradeRequest};
use ichor_api::{TalosCluster, TalosOperation, names};
use ichor_lock::Operation;
use ichor_machine_config::boot;
use ichor_rollout::Gate;
use ichor_rollout::{Change, Hold, Kind};
use ichor_rules::legacy::Capability;

use crate::runtime::time;
use crate::runtime::waiters::Priority;

/// The name prefix of automatic reboots.
pub const AUTOMATIC: &str = "configuration-";

pub fn change(operation: &TalosOperation, cluster: Option<&TalosCluster>) -> Change {
    let talos = || cluster.map(|c| c.target_id(Component::Talos));
    Change {
        kind: match operation.upgrade_request() {
            Some(UpgradeRequest::Rollback) => Kind::Rollback,
            Some(UpgradeRequest::Kubernetes(version)) => Kind::Kubernetes(version.to_owned()),
            Some(_) => Kind::Talos(talos().unwrap_or_default()),
            None if applies_configuration(operation) => Kind::PendingReboot,
            None => Kind::Reboot,
        },
        automatic: obeys_schedule(operation),
        named: !operation.is_automatic() && target(operation).is_some_and(|t| t.machines.is_some()),
        predates_undo: !Capability::Undo.applies_to(operation),
        start: cluster
            .and_then(|c| Start::of(&operation.metadata, c, time::now()))
            .map(Into::into),
    }
}

pub fn target(operation: &TalosOperation) -> Option<&MachineTarget> {
    match (&operation.spec.reboot, &operation.spec.rollback) {
        (Some(reboot), _) => Some(&reboot.target),
        (_, Some(rollback)) => Some(&rollback.target),
        _ => operation.spec.upgrade.as_ref()?.target.as_ref(),
    }
}

/// Whether the agent requested the reboot for boot-time changes. Earlier releases set no mark.
pub fn is_for_configuration(operation: &TalosOperation) -> bool {
    operation.metadata.generate_name.as_deref() == Some(AUTOMATIC)
}

/// The token of the failure that paused the operation.
pub fn hold(operation: &TalosOperation) -> Option<&str> {
    operation.status.as_ref()?.hold.as_deref()
}

pub fn is_resumed(operation: &TalosOperation) -> bool {
    hold(operation).is_some() && hold(operation) == operation.annotation(names::RESUME)
}

pub fn is_pause_requested(operation: &TalosOperation) -> bool {
    operation.annotation(names::PAUSE) == Some("true")
}

/// Whether windows and `spec.rollout.paused` apply. Unlike a privilege, this needs no mark.
pub fn obeys_schedule(operation: &TalosOperation) -> bool {
    operation.is_automatic() || is_for_configuration(operation)
}

/// Whether the operation waits at `gate`, which is the pause or the window of `cluster`.
pub fn heeds(gate: Gate, operation: &TalosOperation, cluster: &TalosCluster) -> bool {
    obeys_schedule(operation) && !change(operation, Some(cluster)).is_waived(gate)
}

/// Why a rollout is paused. A resume takes effect once `skips::apply` has stored it.
pub fn pause(operation: &TalosOperation, cluster: Option<&TalosCluster>) -> Option<Hold> {
    if hold(operation).is_some() {
        return Some(Hold::Failed);
    }
    let by_cluster =
        cluster.is_some_and(|c| c.rollout().paused && heeds(Gate::Pause, operation, c));
    (by_cluster || is_pause_requested(operation)).then_some(Hold::Paused)
}

/// Whether the operation reboots machines only to apply their configuration.
pub fn applies_configuration(operation: &TalosOperation) -> bool {
    (operation.spec.reboot.is_some() && operation.is_automatic())
        || boot::is_only_pending(operation)
}

/// The operation's place in the queue for the cluster lock.
pub fn priority(operation: &TalosOperation) -> Priority {
    if operation.upgrade_request().is_some() || operation.planned_for().is_some() {
        Priority::Upgrade
    } else if obeys_schedule(operation) && operation.is_rollout() {
        Priority::Configuration
    } else {
        Priority::Reboot
    }
}

pub(super) fn lock_operation(operation: &TalosOperation) -> Operation {
    let meta = &operation.metadata;
    Operation {
        kind: "TalosOperation".into(),
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone().unwrap_or_default(),
        purpose: operation.spec.operation().unwrap_or("none").to_lowercase(),
    }
}
