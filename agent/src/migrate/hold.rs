//! Lists the work that an earlier release left waiting, and that the current rules could start.
//!
//! Three kinds of work are held: work that a build before 0.3.0 left waiting, an upgrade to a version that the earlier
//! release did not know, and the unstaging of a setting that damaged another machine. A machine whose change has begun
//! finishes that change, and so does a trial. New operations and backups continue, but a new target version or patch
//! waits together with the held one.
//!
//! `kubectl ichor resume tcl/NAME` releases the work, and needs only permission to update the TalosCluster. That resume
//! does not also end a pause or a cancellation, so the user repeats the command for those.

use ichor_api::cluster::Reboots;
use ichor_api::conditions::{ConfigurationReason, JOINING, REMOVAL, UP_TO_DATE, UpgradeReason};
use ichor_api::migration::{MigrationHold, RULES_VERSION};
use ichor_api::operation::{NodeAction, OperationPhase};
use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_fleet::queue::reported_reason;
use ichor_fleet::requests::{is_for_configuration, obeys_schedule};
use ichor_machine_config::ParsedPatch;
use ichor_machine_config::boot::must_unstage;
use ichor_machine_config::patch_text::PatchError;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::or_none;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::time;
use crate::status::activity::operations;

/// The hold of a cluster that is being migrated, if any of its work must wait.
pub(super) async fn new(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Result<Option<MigrationHold>, PassError> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let operations = or_none(operations(ctx, &namespace, &name).await)?;
    Ok(of(waiting(cluster, machines, &operations), time::stamp()))
}

/// The stored hold without the work that has ended, unless a user has resumed the hold.
pub(super) async fn remaining(
    ctx: &Context,
    cluster: &TalosCluster,
) -> Result<Option<MigrationHold>, PassError> {
    let Some(hold) = cluster.migration_hold() else {
        return Ok(None);
    };
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let operations = or_none(operations(ctx, &namespace, &name).await)?;
    let machines = ctx.reader.machines_of(&namespace, &name).await?;
    let mut held = hold.held.clone();
    held.retain(|work| {
        let operation = operations.iter().find(|o| o.name_any() == work.name);
        let machine = machines.iter().find(|m| m.name_any() == work.name);
        match work.kind {
            HeldWorkKind::Operation => operation.is_some_and(|o| !o.phase().is_over()),
            HeldWorkKind::Removal => machine.is_some_and(|m| is_removed(cluster, m)),
            HeldWorkKind::Join => machine.is_some_and(|m| m.condition(JOINING).is_some()),
            HeldWorkKind::Configuration => machine.is_some_and(|m| !is_configured(ctx, m)),
            _ => !ichor_upgrade::plan(cluster, machines.iter()).is_up_to_date(),
        }
    });
    Ok(of(held, hold.since.clone()))
}

/// Whether the machine has all its patches. It can seem so while the Secret of one is unreadable.
fn is_configured(ctx: &Context, machine: &TalosMachine) -> bool {
    let is_unread =
        |p: &ParsedPatch| matches!(p.entries, Err(PatchError::Secret(_))) && p.reaches(machine);
    reported_reason(machine).is_none_or(|reason| reason == ConfigurationReason::Applied)
        && ctx.patches().is_some_and(|all| !all.iter().any(is_unread))
}

fn of(held: Vec<HeldWork>, since: Time) -> Option<MigrationHold> {
    (!held.is_empty()).then_some(MigrationHold { since, held })
}

fn is_old(rules_version: Option<i32>) -> bool {
    rules_version < Some(RULES_VERSION)
}

fn waiting(
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    operations: &[TalosOperation],
) -> Vec<HeldWork> {
    let has_old_rules = is_old(cluster.upgrade_status().and_then(|s| s.rules_version));
    let old = operations
        .iter()
        .filter(|o| is_old_operation(o, has_old_rules));
    // When an automatic operation is superseded, the agent creates the next one.
    let has_old_automation = has_old_rules
        || old.clone().any(|o| {
            obeys_schedule(o) && !o.phase().is_over()
                || is_for_configuration(o) && o.phase() == OperationPhase::Failed
        });
    let mut held = Vec::new();
    let mut hold = |kind, name| held.push(HeldWork { kind, name });
    for operation in old.filter(|o| has_waiting_machine(o)) {
        hold(HeldWorkKind::Operation, operation.name_any());
    }
    let members = Vec::from_iter(machines);
    for machine in machines.iter().filter(|m| m.has_finalizer()) {
        let status = machine.status.as_ref();
        if is_removed(cluster, machine) {
            let drain = status.and_then(|s| s.drain.as_ref());
            let is_old = has_old_rules || drain.is_some_and(|drain| is_old(drain.rules_version));
            if is_old && !machine.is(REMOVAL) && !machine.is_past_return() {
                hold(HeldWorkKind::Removal, machine.name_any());
            }
        } else if machine.condition(JOINING).is_some() {
            if has_old_rules && !machine.is(JOINING) {
                hold(HeldWorkKind::Join, machine.name_any());
            }
        } else if must_unstage(machine, &members, &time::stamp()) {
            hold(HeldWorkKind::Configuration, machine.name_any());
        } else if awaits_configuration(cluster, machine) {
            let boot = status.and_then(|s| s.boot_wait.as_ref());
            if has_old_automation || boot.is_some_and(|boot| is_old(Some(boot.rules_version))) {
                hold(HeldWorkKind::Configuration, machine.name_any());
            }
        }
    }
    let plan = ichor_upgrade::plan(cluster, machines);
    // Only a user ends the hold of a canceled upgrade, unless that hold is about skipped machines.
    let is_canceled = cluster
        .upgrade_hold()
        .is_some_and(|h| h.machines.is_empty());
    if !plan.is_up_to_date()
        && !is_canceled
        && (has_old_automation || is_unblocked(cluster, machines, &plan))
    {
        hold(HeldWorkKind::Upgrade, cluster.name_any());
    }
    held.sort();
    held
}

fn is_old_operation(operation: &TalosOperation, has_old_rules: bool) -> bool {
    let version = operation.status.as_ref().and_then(|s| s.rules_version);
    let has_begun = operation.status.iter().any(|s| s.phase.is_some());
    let node = operation.spec.node.as_ref();
    // A reset has no rules version.
    let is_reset = node.is_some_and(|node| node.action == NodeAction::Reset);
    operation.spec.etcd_snapshot.is_none()
        && is_old(version)
        && (has_old_rules || (has_begun && !is_reset))
}

/// Whether the operation may still start a machine. A machine in flight always finishes.
fn has_waiting_machine(operation: &TalosOperation) -> bool {
    let phase = operation.phase();
    !phase.is_over() && (operation.is_rollout() || phase != OperationPhase::Running)
}

fn is_removed(cluster: &TalosCluster, machine: &TalosMachine) -> bool {
    machine.is_being_deleted() || cluster.is_being_deleted()
}

fn awaits_configuration(cluster: &TalosCluster, machine: &TalosMachine) -> bool {
    use ConfigurationReason::{IchorUpgraded, ObserveMode, Waiting};
    let reboots = cluster.spec.configuration.as_ref().map(|c| c.reboots);
    // A canceled automatic reboot needs a resume anyway.
    let is_canceled = cluster.status.iter().any(|s| s.rollout_hold.is_some());
    matches!(
        reported_reason(machine),
        Some(Waiting | ObserveMode | IchorUpgraded)
    ) || (machine.waits_for_boot() && reboots == Some(Reboots::Automatic) && !is_canceled)
}

/// Whether the earlier release stopped an upgrade for a cause that this release accepts.
fn is_unblocked(
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    plan: &ichor_upgrade::Plan,
) -> bool {
    use UpgradeReason::{
        BackupRequired, Downgrade, IchorUpgraded, MachineSkipped, MinorSkipped, UnknownVersion,
    };
    let reported = cluster.condition(UP_TO_DATE);
    match reported.and_then(|c| UpgradeReason::of(c.reason)) {
        Some(MinorSkipped) if plan.talos_is_independent => true,
        Some(reason @ (UnknownVersion | BackupRequired | Downgrade | MinorSkipped)) => {
            plan.blockers.iter().all(|b| b.reason != reason)
        }
        Some(MachineSkipped) => (cluster.upgrade_hold())
            .is_some_and(|hold| ichor_upgrade::without_skipped(cluster, machines, hold).is_some()),
        reason => reason == Some(IchorUpgraded),
    }
}
