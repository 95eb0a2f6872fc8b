//! Records each machine's progress in a TalosOperation, and derives the operation's phase and pause.

use std::time::Duration;

use ichor_api::conditions::{BlockedReason, PROGRESSING};
use ichor_api::operation::{OperationMachine, OperationPhase, TalosOperationStatus};
use ichor_api::{ConditionStatus, TalosOperation, names};
use ichor_rules::shell::Command;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use crate::cluster::status::Conditions;
use crate::procedures::reboot::Progress;
use crate::runtime::time::deadline;

pub fn pending(name: String) -> OperationMachine {
    OperationMachine {
        name,
        phase: OperationPhase::Pending,
        message: String::new(),
        boot_id: None,
        started_at: None,
        finished_at: None,
    }
}

/// Applies one machine's progress to `status`. The entries of other machines are not changed.
pub fn record(
    status: &mut TalosOperationStatus,
    operation: &TalosOperation,
    progress: Progress<'_>,
) {
    let (name, phase, reason) = (progress.machine, progress.phase, progress.reason);
    let now = Timestamp::now();
    status.operation = operation.spec.operation().map(str::to_owned);
    let machines = &mut status.machines;
    let at = machines.iter().position(|machine| machine.name == name);
    let at = at.unwrap_or_else(|| {
        machines.push(pending(name.to_owned()));
        machines.len() - 1
    });
    let machine = &mut machines[at];
    machine.phase = phase;
    machine.message = match phase {
        OperationPhase::Paused => format!("{}. {}", progress.message, resume(operation)),
        _ => progress.message.to_owned(),
    };
    if phase == OperationPhase::Running {
        machine.started_at.get_or_insert(Time(now));
    } else if phase.is_over() {
        machine.finished_at.get_or_insert(Time(now));
    }
    if let Some(boot_id) = progress.ended_boot {
        machine.boot_id = Some(boot_id.to_owned());
    }
    let (phase, message) = overall(operation, machines, at);
    let reason = if phase.is_over() {
        phase.as_str()
    } else {
        reason
    };
    let done = machines
        .iter()
        .filter(|m| m.phase == OperationPhase::Complete);
    status.progress = Some(format!("{}/{}", done.count(), machines.len()));
    status.started_at = machines.iter().find_map(|m| m.started_at.clone());
    status.finished_at = phase.is_over().then_some(Time(now));
    let generation = operation.metadata.generation;
    describe(status, generation, phase, reason, &message);
}

/// The operation's phase and message after a change to `machines[at]`.
fn overall(
    operation: &TalosOperation,
    machines: &[OperationMachine],
    at: usize,
) -> (OperationPhase, String) {
    use OperationPhase::{Complete, Failed, Paused, Running};
    let OperationMachine {
        name,
        phase,
        message,
        boot_id,
        ..
    } = &machines[at];
    if operation.spec.reboot.is_none() {
        return (*phase, message.clone());
    }
    let message = format!("{name}: {message}");
    let stops = || (Paused, format!("{message}. {}", resume(operation)));
    let last = machines.iter().all(|machine| machine.phase.is_over());
    let failed: Vec<&str> = machines
        .iter()
        .filter(|machine| machine.phase == Failed)
        .map(|machine| machine.name.as_str())
        .collect();
    match phase {
        Failed if operation.is_being_deleted() => (Failed, message),
        // The machine did not reboot as requested, or came back only after the operation had paused.
        Failed if !last && boot_id.is_some() => stops(),
        Complete if !last && is_paused(operation) => stops(),
        Complete | Failed if !last => (Running, message),
        Complete | Failed if failed.is_empty() => (
            Complete,
            "all machines have rebooted and are healthy".to_owned(),
        ),
        Complete | Failed => (
            Failed,
            format!("these machines failed to reboot: {}", failed.join(", ")),
        ),
        phase => (*phase, message),
    }
}

/// Whether the operation waits for `kubectl ichor resume`.
pub fn is_paused(operation: &TalosOperation) -> bool {
    let hold = operation.status.as_ref().and_then(|s| s.hold.as_deref());
    hold.is_some() && hold != operation.annotation(names::RESUME)
}

fn resume(operation: &TalosOperation) -> String {
    let command = Command::new("kubectl ichor resume")
        .arg(operation.name_any())
        .namespace(operation.namespace().unwrap_or_default());
    format!("To resume: {command}")
}

/// Sets the operation's phase, message and conditions.
pub(crate) fn describe(
    status: &mut TalosOperationStatus,
    generation: Option<i64>,
    phase: OperationPhase,
    reason: &str,
    message: &str,
) {
    let now = Timestamp::now();
    status.hold = match phase {
        // Each pause has its own token, so one resume releases only one pause.
        OperationPhase::Paused => Some(now.to_string()),
        _ => None,
    };
    let since = status.blocked_since.take();
    if phase != OperationPhase::Paused && counts_as_blocked(reason) {
        status.blocked_since = since.or(Some(deadline(Duration::ZERO)));
    }
    status.phase = Some(phase);
    message.clone_into(&mut status.message);
    let all = &mut status.conditions;
    let moves = (phase == OperationPhase::Running).into();
    Conditions(all, generation).set(PROGRESSING, moves, reason, message);
    if phase.is_over() {
        Conditions(all, generation).set(phase.as_str(), ConditionStatus::True, reason, message);
    }
}

/// Whether time with this reason counts towards the pause. Waiting for a turn does not.
fn counts_as_blocked(reason: &str) -> bool {
    use BlockedReason::{ClusterLockHeld, ClusterTransitioning, Restored, Yielded};
    BlockedReason::parse(reason).is_some_and(|r| {
        !matches!(
            r,
            ClusterLockHeld | ClusterTransitioning | Restored | Yielded
        )
    })
}
