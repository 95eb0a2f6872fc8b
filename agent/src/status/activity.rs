//! Tells from stored objects which work is pending or in progress, so that procedures need not know each other.

use ichor_api::conditions::{IntentStep, JOINING, JoiningReason, MachineReadyReason, READY};
use ichor_api::{ConditionStatus, TalosMachine, TalosOperation};

use crate::error::PassError;
use crate::runtime::context::Context;

/// Whether a join has to start or continue.
pub fn needs_join(machine: &TalosMachine) -> bool {
    let waits = machine
        .condition(READY)
        .is_some_and(|ready| ready.reason == MachineReadyReason::Maintenance);
    let intent = machine.intent();
    (waits && machine.spec.join.is_some())
        || machine.condition(JOINING).is_some()
        || intent.is_some_and(|intent| {
            matches!(intent.call(), IntentStep::Join | IntentStep::ReplaceMember)
        })
}

/// Whether the machine is joining, or is waiting for the cluster lock to join.
pub fn is_joining(machine: &TalosMachine) -> bool {
    let held = JoiningReason::ClusterLockHeld;
    let joining = machine.condition(JOINING);
    joining.is_some_and(|c| c.status == ConditionStatus::True || c.reason == held)
}

/// Whether a removal has left etcd or sent its reset, or has a call whose outcome is unknown.
pub fn is_irreversible(machine: &TalosMachine) -> bool {
    machine.is_past_leave() || machine.status.as_ref().is_some_and(|s| s.intent.is_some())
}

/// The TalosOperations of `cluster`.
pub(crate) async fn operations(
    ctx: &Context,
    namespace: &str,
    cluster: &str,
) -> Result<Vec<TalosOperation>, PassError> {
    let selector = format!("spec.clusterRef.name={cluster}");
    Ok(ctx.reader.list(namespace, Some(&selector)).await?)
}

/// Reconciles the removals and joins of `cluster` now.
pub fn wake_removals(ctx: &Context, namespace: &str, cluster: &str) {
    let is_active = |m: &TalosMachine| m.is_being_deleted() || is_joining(m);
    ctx.wake_all(namespace, cluster, is_active);
}

/// Reconciles the cluster of `machine` now, with its removals and joins.
pub fn wake_siblings(ctx: &Context, machine: &TalosMachine) {
    let namespace = machine.metadata.namespace.as_deref().unwrap_or_default();
    wake_removals(ctx, namespace, &machine.spec.cluster_ref.name);
    ctx.wake_cluster(namespace, &machine.spec.cluster_ref.name);
}
