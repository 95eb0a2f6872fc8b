//! Collects what `status` and `why` report about TalosOperations and their machines.

use std::time::Duration;

use ichor_api::common::find_condition;
use ichor_api::conditions::{BlockedReason, MachineReadyReason, PROGRESSING, READY, RolloutReason};
use ichor_api::operation::{NodeAction, OperationMachine, OperationPhase};
use ichor_api::reason::Reason;
use ichor_api::{Condition, TalosMachine, TalosOperation};
use ichor_text::count;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::age::seconds_between;
use crate::objects::{self, name_of};
use crate::{Finding, Group, Subject};

/// The agent notices within this many seconds that a machine is off.
const NOTICED: i64 = 120;
/// For how long an outcome that needs no action is reported.
const RECENT: Duration = Duration::from_hours(24);

/// The type of the operation in lowercase, such as `reboot`.
pub fn action(operation: &TalosOperation) -> String {
    if operation.spec.etcd_snapshot.is_some() {
        return "backup".to_owned();
    }
    operation
        .spec
        .operation()
        .unwrap_or("operation")
        .to_lowercase()
}

/// The machine of a single-machine operation.
pub fn single_machine(operation: &TalosOperation) -> Option<&str> {
    Some(&operation.spec.node.as_ref()?.machine_ref.name)
}

/// The machine that the operation resets.
pub fn reset_machine(operation: &TalosOperation) -> Option<&str> {
    let node = operation.spec.node.as_ref()?;
    (node.action == NodeAction::Reset).then_some(node.machine_ref.name.as_str())
}

/// Whether `matter` belongs to the operation `name`, or explains why the machine `name` is waiting.
pub fn concerns(matter: &Finding<'_>, name: &str, group: &Group<'_>) -> bool {
    let Subject::Operation(operation) = matter.subject else {
        return false;
    };
    let own = name_of(&operation.metadata);
    let is_waiting = operation
        .entry(name)
        .is_some_and(|entry| entry.phase != OperationPhase::Complete);
    own == name
        || single_machine(operation) == Some(name)
        || (is_waiting && (matter.name == own || matter.needs_action(group)))
}

pub(crate) fn progressing(operation: &TalosOperation) -> Option<&Condition> {
    find_condition(&operation.status.as_ref()?.conditions, PROGRESSING)
}

/// Whether the agent has accepted the operation, but has not checked its first machine yet.
pub fn is_starting(operation: &TalosOperation) -> bool {
    progressing(operation).is_some_and(|c| c.reason == Reason::Pending)
}

/// Whether a rollout has finished one machine, and has not checked the next one yet.
pub fn is_between_machines(operation: &TalosOperation) -> bool {
    progressing(operation).is_some_and(|c| c.reason == Reason::Running)
}

/// The reason for which an unfinished operation makes no progress, if it makes none.
pub fn stopped_for(operation: &TalosOperation) -> Option<Reason> {
    let (reason, phase) = (progressing(operation)?.reason, operation.phase());
    let awaits_machine = reason == Reason::AwaitingDaemonSets;
    (!phase.is_over() && (phase == OperationPhase::Paused || awaits_machine || reason.is_wait()))
        .then_some(reason)
}

/// Whether a user's `resume` or `start` would let the operation continue.
pub fn awaits_user(operation: &TalosOperation) -> bool {
    let reason = progressing(operation).map(|c| c.reason).unwrap_or_default();
    operation.phase() == OperationPhase::Paused
        || matches!(reason, Reason::WindowClosed | Reason::RolloutPaused)
}

/// The state of the whole operation, reported under `name`.
fn overall<'a>(operation: &'a TalosOperation, name: &str) -> Finding<'a> {
    let (action, phase) = (action(operation), operation.phase());
    let subject = Subject::Operation(operation);
    let report =
        |reason: Reason, text: &str| subject.finding(name, reason, text).introduced(&action);
    match (&operation.status, progressing(operation)) {
        (Some(status), _) if phase == OperationPhase::Failed => {
            report(Reason::Failed, &status.message).since(&status.finished_at)
        }
        _ if let Some(obstacle) = operation.current_obstacle() => {
            subject.waiting(name, obstacle.clone()).introduced(&action)
        }
        // The machine's entry has the same message without the machine's name.
        (_, Some(step))
            if let Some(entry) = paused_by(operation).and_then(|m| operation.entry(m)) =>
        {
            report(step.reason, &entry.message).since(&step.last_transition_time)
        }
        (_, Some(step)) if !is_starting(operation) => report(step.reason, &step.message)
            .since(&step.last_transition_time)
            .moving(phase == OperationPhase::Running && !step.reason.is_wait()),
        _ => {
            let message = format!("{action} requested; waiting for the agent");
            let finding = subject.finding(name, Reason::Pending, message).moving(true);
            finding.since(&operation.metadata.creation_timestamp)
        }
    }
}

/// The findings of the operation itself and of its machines, whether or not `why` lists them.
pub fn own_findings(operation: &TalosOperation) -> Vec<Finding<'_>> {
    let name = single_machine(operation).or(paused_by(operation));
    let whole = overall(operation, name.unwrap_or(name_of(&operation.metadata)));
    let machines = operation.entries().iter().filter(|entry| stands_out(entry));
    let mut found: Vec<_> = machines
        .filter_map(|entry| on_machine(operation, &entry.name))
        .collect();
    if found.iter().all(|own| own.wait.reason != whole.wait.reason) {
        found.push(whole);
    }
    found
}

/// Whether the machine is in flight, failed or blocked, and not just waiting for its turn.
fn stands_out(entry: &OperationMachine) -> bool {
    match entry.phase {
        OperationPhase::Running | OperationPhase::Paused | OperationPhase::Unknown => true,
        OperationPhase::Pending => {
            BlockedReason::of(entry.reason).is_some()
                || (entry.reason.is_obstacle() && RolloutReason::of(entry.reason).is_none())
        }
        OperationPhase::Complete | OperationPhase::Failed | OperationPhase::Canceled => false,
    }
}

fn on_machine<'a>(operation: &'a TalosOperation, name: &str) -> Option<Finding<'a>> {
    if let Some(machine) = single_machine(operation) {
        return (machine == name).then(|| overall(operation, name));
    }
    let entry = operation.entry(name).filter(|entry| stands_out(entry))?;
    let finding = Subject::Operation(operation)
        .finding(name, entry.reason, &entry.message)
        .introduced(&action(operation))
        .since(entry.blocked_since.as_ref().or(entry.started_at.as_ref()));
    Some(finding.moving(entry.phase == OperationPhase::Running && !entry.reason.is_wait()))
}

/// The unfinished operation on `machine`, or the shutdown that powered it off.
pub fn of_an_operation<'a>(machine: &TalosMachine, group: &Group<'a>) -> Option<Finding<'a>> {
    let name = name_of(&machine.metadata);
    let unfinished = group.operations.iter().filter(|o| !o.phase().is_over());
    unfinished
        .filter_map(|operation| Some((operation.phase(), on_machine(operation, name)?)))
        .min_by_key(|(phase, _)| *phase == OperationPhase::Pending)
        .map(|(_, matter)| matter)
        .or_else(|| powered_off(machine, group))
}

/// A machine that became unreachable at about the time of its shutdown is off.
fn powered_off<'a>(machine: &TalosMachine, group: &Group<'a>) -> Option<Finding<'a>> {
    let name = name_of(&machine.metadata);
    let ready = machine
        .condition(READY)
        .filter(|ready| ready.reason == MachineReadyReason::NodeUnreachable)?;
    group.operations.iter().find_map(|operation| {
        let at = operation.status.as_ref()?.finished_at.as_ref()?;
        let is_off = single_machine(operation) == Some(name)
            && operation.spec.node.as_ref()?.action == NodeAction::Shutdown
            && operation.phase() == OperationPhase::Complete
            && seconds_between(at, ready.last_transition_time.0) < NOTICED;
        let shutdown = name_of(&operation.metadata);
        let message = format!("shut down by TalosOperation {shutdown}");
        let finding = Subject::Operation(operation).finding(name, Reason::PoweredOff, message);
        is_off.then(|| finding.since(at))
    })
}

/// The reboot or shutdown of `machine` that is running and not blocked.
pub fn running_operation<'a>(
    machine: &TalosMachine,
    group: &Group<'a>,
) -> Option<&'a TalosOperation> {
    let matter = of_an_operation(machine, group)?;
    let Subject::Operation(operation) = matter.subject else {
        return None;
    };
    (matter.moving && operation.phase() != OperationPhase::Pending).then_some(operation)
}

/// What no single machine reports: waiting rollouts, failed operations, pauses and cancellations.
pub fn matters<'a>(group: &Group<'a>) -> Vec<Finding<'a>> {
    let mut found = stopped_rollouts(group);
    found.extend(crate::findings::upgrade::pending(group));
    for operation in &group.operations {
        let name = paused_by(operation).unwrap_or(name_of(&operation.metadata));
        let matter = overall(operation, name);
        let is_reported = match operation.phase() {
            OperationPhase::Complete | OperationPhase::Canceled => false,
            OperationPhase::Failed
                if group.cluster.is_some_and(|c| operation.is_superseded(c))
                    || operation.status.as_ref().is_some_and(|s| s.superseded) =>
            {
                false
            }
            // The agent does not retry while the failed operation exists. The upgrade that
            // requested a backup reports the failure, and retries it.
            OperationPhase::Failed if operation.is_automatic() => {
                operation.spec.etcd_snapshot.is_none()
            }
            OperationPhase::Failed if operation.spec.etcd_snapshot.is_some() => {
                let last = group.cluster.and_then(|c| Some(&c.last_backup()?.taken_at));
                last < operation.metadata.creation_timestamp.as_ref()
                    && is_recent(group, matter.wait.since.as_ref())
            }
            OperationPhase::Failed => {
                !is_superseded(
                    group,
                    single_machine(operation),
                    operation.metadata.creation_timestamp.as_ref(),
                ) && (matter.needs_action(group) || is_recent(group, matter.wait.since.as_ref()))
            }
            _ => {
                let mut machines = operation.entries().iter().filter(|entry| stands_out(entry));
                operation.is_rollout()
                    && !machines.any(|entry| {
                        matter.moving
                            || entry.reason.is_unset()
                            || entry.reason == matter.wait.reason
                    })
            }
        };
        found.extend(is_reported.then_some(matter));
    }
    found
}

/// The machine whose failure paused a rollout before the next machine started.
fn paused_by(operation: &TalosOperation) -> Option<&str> {
    let failed = operation
        .entries()
        .iter()
        .filter(|entry| entry.phase == OperationPhase::Failed);
    let last = failed.max_by_key(|entry| entry.finished_at.as_ref())?;
    (operation.phase() == OperationPhase::Paused
        && progressing(operation)?.reason == Reason::Failed)
        .then_some(last.name.as_str())
}

/// Whether the machine has had another operation since `at`, or the cluster another rollout.
fn is_superseded(group: &Group<'_>, machine: Option<&str>, at: Option<&Time>) -> bool {
    group
        .operations
        .iter()
        .filter(|o| o.spec.etcd_snapshot.is_none())
        .any(|o| single_machine(o) == machine && o.metadata.creation_timestamp.as_ref() > at)
}

/// An undo creates its operation before it cancels the upgrade.
fn is_undo_since(operation: &TalosOperation, at: &Time) -> bool {
    let end = operation
        .status
        .as_ref()
        .and_then(|s| s.finished_at.as_ref());
    operation.undoes().is_some() && end.is_none_or(|end| end >= at)
}

/// Measures the age at the agent's last report.
fn is_recent(group: &Group<'_>, at: Option<&Time>) -> bool {
    group.age(at) < RECENT
}

fn stopped_rollouts<'a>(group: &Group<'a>) -> Vec<Finding<'a>> {
    let mut found = Vec::new();
    let Some(cluster) = group.cluster else {
        return found;
    };
    let mut add = |reason: Reason, message: String| {
        found.push(Subject::Rollouts.finding(group.name, reason, message));
    };
    if cluster.rollout().paused {
        add(
            Reason::RolloutPaused,
            "spec.rollout.paused stops automatic rollouts, except settings that restart nothing"
                .to_owned(),
        );
    }
    if let Some(hold) = objects::hold(cluster) {
        add(
            Reason::RolloutHeld,
            format!(
                "the automatic reboot {} was canceled, and does not restart until the pending configuration changes",
                hold.operation
            ),
        );
    } else if let Some(last) = group.status().and_then(|s| s.canceled_rollouts.last())
        && !last.done.is_empty()
        && is_recent(group, Some(&last.canceled_at))
        && !is_superseded(group, None, Some(&last.canceled_at))
        && !group
            .operations
            .iter()
            .any(|o| is_undo_since(o, &last.canceled_at))
    {
        let total = count(last.done.len() + last.remaining.len(), "machine");
        add(
            Reason::RolloutCanceled,
            format!(
                "{} was canceled after {} of {total}",
                last.operation,
                last.done.len()
            ),
        );
    }
    found
}
