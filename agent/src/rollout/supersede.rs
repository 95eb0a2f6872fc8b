//! Ends automatic reboots whose policy or configuration has changed.
//!
//! After a switch to `reboots: Manual`, the remaining machines are skipped, unless a user has paused the operation.

use ichor_api::cluster::Reboots;
use ichor_api::conditions::MachineReadyReason;
use ichor_api::operation::{OperationMachine, OperationPhase};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_fleet::requests::{self, is_for_configuration};
use ichor_machine_config::boot::is_reverting;
use ichor_rollout::stored::{restores_workloads_at_boot, undoes_at_boot};
use kube::ResourceExt as _;

use super::cancel;
use crate::runtime::context::Context;
use crate::runtime::errors::{is_conflict, is_not_found};
use crate::status::write;

pub fn is_marked(operation: &TalosOperation) -> bool {
    operation.status.as_ref().is_some_and(|s| s.superseded)
}

/// A user's pause outlasts every edit.
fn follows_spec(operation: &TalosOperation) -> bool {
    operation.is_automatic()
        && is_for_configuration(operation)
        && !requests::is_pause_requested(operation)
}

/// Why the operation continues without the machine of `entry`, if it does.
pub fn skip(
    operation: &TalosOperation,
    cluster: &TalosCluster,
    entry: &OperationMachine,
) -> Option<&'static str> {
    let is_unsent = entry.boot_id.is_none();
    if is_marked(operation) && (is_unsent || entry.recovered_at.is_some()) {
        return Some("the configuration has changed");
    }
    let policy = cluster.spec.configuration.as_ref().map(|c| c.reboots);
    (follows_spec(operation) && is_unsent && policy != Some(Reboots::Automatic))
        .then_some("spec.configuration.reboots is no longer Automatic")
}

/// Sets `status.superseded` on each automatic reboot that would block a corrected configuration.
pub async fn mark(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> kube::Result<()> {
    let namespace = cluster.namespace().unwrap_or_default();
    for operation in ctx.watched_operations(&namespace, &cluster.name_any()) {
        if follows_spec(&operation)
            && !is_marked(&operation)
            && is_corrected(&operation, machines)
            && let Err(error) = write(&ctx.client, &*operation, |s| s.superseded = true).await
            // The next pass has a newer copy.
            && !is_conflict(&error)
            && !is_not_found(&error)
        {
            return Err(error);
        }
    }
    Ok(())
}

fn is_corrected(operation: &TalosOperation, machines: &[TalosMachine]) -> bool {
    if operation.phase() == OperationPhase::Failed {
        let changes = operation.status.as_ref().and_then(|s| s.changes.as_ref());
        // The revert of the failed boot is a new change too.
        return machines.iter().any(TalosMachine::waits_for_boot)
            && !machines.iter().any(is_reverting)
            && changes.is_some_and(|changes| !cancel::covers(changes, machines));
    }
    let undone: Vec<_> = machines
        .iter()
        .filter(|m| awaits_undo(m))
        .map(TalosMachine::name_any)
        .collect();
    let entries = operation.entries();
    // A machine that awaits only its DaemonSets needs nothing more from the operation.
    let next = entries
        .iter()
        .find(|e| !e.phase.is_over() && e.recovered_at.is_none());
    !operation.phase().is_over()
        && !undone.is_empty()
        && !entries.is_empty()
        && next.is_none_or(|e| e.phase != OperationPhase::Running && !undone.contains(&e.name))
}

/// Whether a reboot of the machine would undo the change that has damaged it.
pub fn awaits_undo(machine: &TalosMachine) -> bool {
    (undoes_at_boot(machine) || restores_workloads_at_boot(machine))
        && !is_unreachable(machine)
        && !machine.is_being_deleted()
}

/// A reboot of such a machine could only be skipped, and would then be requested again.
pub fn is_unreachable(machine: &TalosMachine) -> bool {
    machine.ready_reason() == Some(MachineReadyReason::NodeUnreachable)
}
