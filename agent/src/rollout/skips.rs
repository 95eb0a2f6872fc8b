//! Decides which machines a rollout leaves out, and applies a user's resume and skips. No I/O.

use ichor_api::installation::InstallReason;
use ichor_api::operation::OperationPhase::{Complete, Failed, Paused, Pending, Running};
use ichor_api::operation::{OperationMachine, TalosOperationStatus};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_fleet::requests::{applies_configuration, is_pause_requested, is_resumed};
use ichor_rollout::stored::name_of;
use ichor_rules::availability::is_off;
use ichor_text::count;

use super::{progress, supersede};
use crate::engine::rollout::{Progress, Subject};
use crate::procedures::reboot::has_work;
use crate::runtime::context::Context;
use crate::runtime::time::stamp;
use ichor_api::conditions::READY;
use ichor_api::reason::Reason;
use ichor_api::upgrade::Component;

const SUPERSEDED: &str = "the upgrade is held or its target has changed";

pub fn skipped_by_user(machine: &str) -> String {
    format!("a user skipped {machine}")
}

/// Why the rollout continues without a machine, if it does.
pub fn skip(subject: Subject<'_>) -> Option<String> {
    let (operation, name, cluster) = (subject.operation, subject.name, subject.cluster);
    let entry = operation.entry(name)?;
    let is_unsent = entry.boot_id.is_none();
    let is_superseded = cluster.is_some_and(|cluster| is_superseded(operation, cluster));
    let cause = match subject.machine {
        _ if operation.skips(name) => return Some(skipped_by_user(name)),
        None => "its TalosMachine does not exist in this cluster",
        Some(machine) if machine.is_being_deleted() => "it is being removed",
        Some(machine) if is_off(machine) && entry.phase == Pending && is_unsent => {
            "it is powered off"
        }
        Some(machine) if is_superseded && !is_committed(operation, entry, machine) => SUPERSEDED,
        Some(_) if let Some(cause) = cluster.and_then(|c| supersede::skip(operation, c, entry)) => {
            cause
        }
        Some(machine)
            if applies_configuration(operation) && is_unsent && !machine.waits_for_boot() =>
        {
            "it no longer needs a reboot"
        }
        Some(machine) if is_upgraded_otherwise(subject, entry, machine) => {
            "it already runs the target"
        }
        Some(_) => return None,
    };
    Some(format!("{name} was skipped, because {cause}"))
}

/// Why the rollout has left out its remaining machines, if a hold or an edit has stopped the rollout.
pub fn early_end(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: &TalosCluster,
) -> Option<String> {
    let (entries, mut machines) = (operation.entries(), ctx.watched_in(cluster));
    machines.retain(|m| !is_off(m) && !m.is_being_deleted());
    // A failure still needs action.
    let has_failed = entries.iter().any(|entry| entry.phase == Failed);
    let mut left_out = entries.iter().filter(|entry| {
        let is_due = machines.iter().any(|m| name_of(m) == entry.name);
        entry.skipped && is_due && !has_failed && !operation.skips(&entry.name)
    });
    let cause = left_out.find_map(|entry| {
        let superseded = is_superseded(operation, cluster).then_some(SUPERSEDED);
        superseded.or(supersede::skip(operation, cluster, entry))
    })?;
    let done = progress::names(entries, progress::is_done);
    let (done, total) = (done.len(), count(entries.len(), "machine"));
    Some(format!(
        "the rollout stopped after {done} of {total}, because {cause}"
    ))
}

/// Whether a machine whose installation paused an automatic upgrade is now healthy on the target.
fn is_upgraded_otherwise(
    subject: Subject<'_>,
    entry: &OperationMachine,
    machine: &TalosMachine,
) -> bool {
    let operation = subject.operation;
    operation.is_automatic()
        && has_failed_installation(entry)
        && machine.is(READY)
        && subject
            .cluster
            .is_some_and(|cluster| !has_work(operation, cluster, machine))
}

fn has_failed_installation(entry: &OperationMachine) -> bool {
    use InstallReason::{FallbackBoot, InstallFailed, InstallUnconfirmed};
    entry.phase == Paused
        && matches!(
            InstallReason::of(entry.reason),
            Some(InstallFailed | InstallUnconfirmed | FallbackBoot)
        )
}

/// Whether an automatic upgrade gives way to a hold or to a new target. A user's pause and a failed
/// installation outlast a new target until a resume, unless the target is the running version again.
pub fn is_superseded(operation: &TalosOperation, cluster: &TalosCluster) -> bool {
    let is_stopped =
        is_pause_requested(operation) || operation.entries().iter().any(has_failed_installation);
    let is_reverted = operation.upgrade_request().is_some_and(|request| {
        let (status, component) = (cluster.upgrade_status(), request.component());
        let lowest = status.and_then(|status| match component {
            Component::Talos => status.talos_version.as_deref(),
            Component::Kubernetes => status.kubernetes_version.as_deref(),
        });
        let [lowest, own, target] = [lowest, request.to(), cluster.target_version(component)]
            .map(|v| v.map(|v| v.trim_start_matches('v')));
        target != own && target.is_none_or(|_| target == lowest)
    });
    operation.is_superseded(cluster)
        && (!is_stopped || is_reverted || cluster.upgrade_hold().is_some())
}

/// Whether the operation has begun a change on the machine that it must finish.
fn is_committed(
    operation: &TalosOperation,
    entry: &OperationMachine,
    machine: &TalosMachine,
) -> bool {
    if operation.kubernetes_target().is_some() {
        return entry.phase == Running;
    }
    let pending = machine.pending_installation();
    let is_rolled_back = machine.installation().is_some_and(|record| {
        record.rollback && Some(&record.operation_uid) != operation.metadata.uid.as_ref()
    });
    // The machine's own record keeps its losses for the next operation.
    let is_damaged =
        entry.reason == Reason::DaemonSetNotReady && machine.is_damaged_by_installation();
    (entry.boot_id.is_some() && !has_fallen_back(entry) && !is_rolled_back && !is_damaged)
        || pending
            .is_some_and(|record| Some(&record.operation_uid) == operation.metadata.uid.as_ref())
}

fn has_fallen_back(entry: &OperationMachine) -> bool {
    entry.reason == InstallReason::FallbackBoot
}

/// Stores a resume and the skips of failed machines, and returns the names of those machines.
pub fn apply(status: &mut TalosOperationStatus, operation: &TalosOperation) -> Vec<String> {
    let skipped = progress::names(&status.machines, |m| {
        matches!(m.phase, Paused | Failed) && operation.skips(&m.name)
    });
    for machine in &skipped {
        let message = &skipped_by_user(machine);
        let mut new = Progress::new(machine, Complete, Reason::Skipped, message);
        new.daemon_sets = Some(&[]);
        progress::record(status, operation, new);
    }
    if is_resumed(operation) && !operation.is_being_deleted() {
        resume(status, operation);
    }
    skipped
}

/// Ends the pause, and retries the machines that caused it.
pub fn resume(status: &mut TalosOperationStatus, operation: &TalosOperation) {
    status.hold = None;
    for machine in &mut status.machines {
        match (machine.phase, &machine.boot_id) {
            (Paused, Some(_)) if !has_fallen_back(machine) => {
                machine.phase = Running;
                machine.recovered_at = machine.recovered_at.take().map(|_| stamp());
                machine.reason_since = Some(stamp());
                machine.reason = Reason::ComingBack;
                "resumed; waiting for the machine".clone_into(&mut machine.message);
            }
            (Paused, _) | (Failed, Some(_)) => {
                *machine = OperationMachine {
                    retried: machine.retried || machine.boot_id.is_some(),
                    earlier_boot_id: machine.boot_id.take().or(machine.earlier_boot_id.take()),
                    workloads: std::mem::take(&mut machine.workloads),
                    ..progress::pending(machine.name.clone())
                };
            }
            (Pending | Running, _) => machine.blocked_since = None,
            _ => {}
        }
    }
    progress::summarize(status, operation, None);
}
