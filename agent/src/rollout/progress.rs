//! Records each machine's progress in a TalosOperation, and derives the operation's phase and pause.
//!
//! A pause does not stop a reboot that was already sent, and the failure of that reboot is still reported.

use std::time::Duration;

use ichor_api::conditions::{PROGRESSING, RolloutReason};
use ichor_api::migration::RULES_VERSION;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase::{self, Complete, Failed, Paused, Pending, Running};
use ichor_api::operation::{OperationMachine, TalosOperationStatus};
use ichor_api::upgrade::UpgradeRequest;
use ichor_api::{ConditionStatus, TalosOperation};
use ichor_fleet::requests;
use ichor_rules::deletion::list;
use ichor_text::{count, printable};
use itertools::Itertools as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::engine::rollout::Progress;
use crate::runtime::time::{self, elapsed, minutes, stamp};
use crate::status::Conditions;
use ichor_api::reason::Reason;

pub fn pending(name: String) -> OperationMachine {
    OperationMachine {
        name,
        ..OperationMachine::default()
    }
}

/// Whether the machine is in flight, or has not recovered from its call.
pub fn is_active(entry: &OperationMachine) -> bool {
    entry.phase == Running || (entry.boot_id.is_some() && !entry.phase.is_over())
}

/// Whether the machine has finished without being skipped.
pub fn is_done(entry: &OperationMachine) -> bool {
    entry.phase == Complete && !entry.skipped
}

/// Whether the machine has paused an automatic Kubernetes upgrade because it was not ready.
pub fn awaits_recovery(operation: &TalosOperation, entry: &OperationMachine) -> bool {
    operation.is_automatic()
        && !operation.is_being_deleted()
        && entry.phase == Paused
        && entry.reason == Reason::ComponentNotReady
}

/// Whether an unfinished operation still needs its cordon on `machine`.
pub(crate) fn works_on(operation: &TalosOperation, machine: &str) -> bool {
    match &operation.spec.node {
        Some(node) => node.machine_ref.name == machine,
        None => operation.entry(machine).is_some_and(is_active),
    }
}

pub fn names(
    machines: &[OperationMachine],
    which: impl Fn(&OperationMachine) -> bool,
) -> Vec<String> {
    machines
        .iter()
        .filter(|m| which(m))
        .map(|m| m.name.clone())
        .collect()
}

/// Applies one machine's progress to `status`. The entries of other machines are not changed.
pub fn record(status: &mut TalosOperationStatus, operation: &TalosOperation, new: Progress<'_>) {
    let (name, reason) = (new.machine, new.reason);
    let is_rollout = operation.is_rollout();
    // In a rollout, `Running` means that the machine holds a slot.
    let phase = if is_rollout && reason == Reason::Staging {
        Pending
    } else {
        new.phase
    };
    let is_at_gate = status
        .conditions
        .iter()
        .any(|c| RolloutReason::of(c.reason).is_some());
    let now = Time(time::now());
    status.operation = operation.spec.operation().map(str::to_owned);
    let machines = &mut status.machines;
    let at = machines.iter().position(|machine| machine.name == name);
    let at = at.unwrap_or_else(|| {
        machines.push(pending(name.to_owned()));
        machines.len() - 1
    });
    let machine = &mut machines[at];
    if is_rollout
        && phase == Pending
        && machine.phase == Pending
        && machine.reason == reason
        && machine.message == new.message
        && (machine.blocked_since.is_some() || is_at_gate)
    {
        // Repeating a wait must not replace the gate in the operation's message.
        return;
    }
    let was_paused = machine.phase == Paused;
    let has_recovered = machine.phase == Paused && phase == Complete && reason != Reason::Skipped;
    let has_failed = phase == Paused || (phase == Failed && machine.boot_id.is_some());
    machine.phase = phase;
    machine.skipped = reason == Reason::Skipped;
    machine.skipped_unrecovered =
        machine.skipped && operation.skips(name) && (machine.boot_id.is_some() || machine.retried);
    let since = machine
        .reason_since
        .take()
        .filter(|_| machine.reason == reason);
    machine.reason_since = reason.bound().map(|_| since.unwrap_or_else(|| now.clone()));
    machine.reason = reason;

    // Automatic work needs no consent to continue once the cause of its pause is gone.
    let pauses_rollout = has_failed || (has_recovered && !operation.is_automatic());
    let pauses = phase == Paused || (is_rollout && pauses_rollout && !operation.is_being_deleted());
    let message = new.message;
    message.clone_into(&mut machine.message);
    if phase == Running {
        status.obstacle = None;
        machine.started_at.get_or_insert(now.clone());
        status.started_at.get_or_insert(now.clone());
    }
    machine.finished_at = phase.is_over().then(|| now.clone());
    if new.requeues {
        machine.earlier_boot_id = machine.boot_id.take();
        machine.recovered_at = None;
    }
    if let Some(boot_id) = new.ended_boot {
        machine.boot_id = Some(boot_id.to_owned());
    }
    if let Some(daemon_sets) = new.daemon_sets {
        machine.daemon_sets = daemon_sets.to_vec();
    }
    // The pod explains a missed window until the next drain begins.
    let is_waiting = phase == Pending && machine.missed_windows.is_some();
    if new.blocking_pod.is_some() || (reason != Reason::DrainFailed && !is_waiting) {
        machine.blocking_pod = new.blocking_pod.cloned();
    }
    machine.unblocked &= phase == Paused;
    let is_draining = phase == Running && matches!(reason, Reason::Drain | Reason::DrainFailed);
    machine.drain = new.drain.filter(|_| is_draining).cloned().map(Box::new);
    if reason == Reason::AwaitingDaemonSets {
        machine.recovered_at.get_or_insert(now.clone());
    }
    if is_rollout {
        note_blocked(&mut machine.blocked_since, phase, reason);
    }
    let has_failures = machines.iter().any(|m| matches!(m.phase, Paused | Failed));
    if was_paused && phase == Complete && operation.is_automatic() && !has_failures {
        status.hold = None;
    }
    let done = machines.iter().filter(|m| m.phase == Complete).count();
    status.progress = Some(format!("{done}/{}", machines.len()));

    if !is_rollout {
        status.finished_at = phase.is_over().then_some(now);
        describe(status, operation, phase, reason, message);
    } else if pauses && !machines.iter().all(|m| m.phase.is_over()) {
        let message = format!("{name}: {message}");
        describe(status, operation, Paused, reason, &message);
    } else {
        summarize(status, operation, None);
    }
}

/// Pauses a requested rollout that could start no machine for `limit`, because consent expires.
pub fn note_refusal(
    status: &mut TalosOperationStatus,
    operation: &TalosOperation,
    refusal: &Obstacle,
    limit: Duration,
) {
    if !counts_as_blocked(refusal.reason) || operation.is_automatic() {
        return restart_waits(status);
    }
    let Some(next) = status.machines.iter_mut().find(|m| m.phase == Pending) else {
        return;
    };
    if elapsed(next.blocked_since.get_or_insert(stamp())) >= limit {
        let message = format!(
            "paused after being blocked for {}: {}",
            minutes(limit),
            refusal.message
        );
        describe(status, operation, Paused, refusal.reason, &message);
    }
}

fn restart_waits(status: &mut TalosOperationStatus) {
    for machine in status.machines.iter_mut().filter(|m| m.phase == Pending) {
        machine.blocked_since = None;
    }
}

/// Describes an unfinished rollout. `next` is why its next machine cannot start.
pub fn summarize(
    status: &mut TalosOperationStatus,
    operation: &TalosOperation,
    next: Option<&Obstacle>,
) {
    // The failure stays visible until it is resumed.
    if status.hold.is_some() {
        return;
    }
    let in_flight = status
        .machines
        .iter()
        .filter(|m| m.phase == Running)
        .count();
    if in_flight > 0 {
        // A dead machine must not pause a rollout that is still making progress.
        restart_waits(status);
    }
    let machines = &status.machines;
    // A blocked repair explains an exhausted limit, but must not hide a gate.
    let gate = next.and_then(|next| RolloutReason::of(next.reason));
    let is_gated = gate.is_some_and(|reason| reason != RolloutReason::MaxUnavailable);
    let current = machines
        .iter()
        .filter(|m| !m.phase.is_over() && !m.reason.is_unset())
        .min_by_key(|m| (m.phase != Running, m.blocked_since.is_none()));
    let (phase, reason, message) = if requests::is_pause_requested(operation) {
        let message = "the rollout was paused by a user".to_owned();
        (Paused, Reason::RolloutPaused, message)
    } else if let Some(machine) = current.filter(|_| in_flight > 0 || !is_gated) {
        let phase = if in_flight > 0 || machine.reason == Reason::Staging {
            Running
        } else {
            Pending
        };
        let others = if in_flight > 1 {
            format!("{} in progress; ", count(in_flight, "machine"))
        } else {
            String::new()
        };
        // A backup concerns the whole cluster, although one machine's start requests it.
        let message = if machine.reason == Reason::BackingUp {
            machine.message.clone()
        } else {
            format!("{others}{}: {}", machine.name, machine.message)
        };
        (phase, machine.reason, message)
    } else if let Some(next) = next {
        (Pending, next.reason, next.message.clone())
    } else {
        let message = "checking the remaining machines".to_owned();
        match status.started_at {
            Some(_) => (Running, Running.into(), message),
            None => (Pending, Pending.into(), message),
        }
    };
    let blocked_since = machines
        .iter()
        .filter_map(|m| m.blocked_since.clone())
        .min();
    describe(status, operation, phase, reason, &message);
    (status.hold, status.blocked_since) = (None, blocked_since);
}

/// What the operation does to a machine, as an infinitive and a participle.
fn verbs(operation: &TalosOperation) -> (&'static str, &'static str) {
    match operation.upgrade_request() {
        Some(UpgradeRequest::Rollback) => ("roll back", "rolled back"),
        Some(_) => ("upgrade", "upgraded"),
        None => ("reboot", "rebooted"),
    }
}

/// Ends a rollout. `canceled` describes why the rollout has stopped early.
pub fn finish(
    status: &mut TalosOperationStatus,
    operation: &TalosOperation,
    canceled: Option<String>,
) {
    let (verb, done) = verbs(operation);
    let failed = names(&status.machines, |m| m.phase == Failed);
    let skipped = names(&status.machines, |m| m.skipped);
    let (phase, message) = if let Some(message) = canceled {
        (OperationPhase::Canceled, message)
    } else if !failed.is_empty() {
        let failed = failed.join(", ");
        (Failed, format!("these machines failed to {verb}: {failed}"))
    } else if skipped.is_empty() {
        let message = format!("all machines have {done} and are healthy");
        (Complete, message)
    } else {
        let finished = count(status.machines.len() - skipped.len(), "machine");
        let message = format!("{finished} {done}; skipped: {}", list(&skipped));
        (Complete, message)
    };
    for machine in &mut status.machines {
        machine.workloads.clear();
    }
    status.obstacle = None;
    end(status, operation, phase, &message);
}

/// Sets the final phase of an operation.
pub fn end(
    status: &mut TalosOperationStatus,
    operation: &TalosOperation,
    phase: OperationPhase,
    message: &str,
) {
    status.finished_at = Some(Time(time::now()));
    describe(status, operation, phase, phase, message);
}

fn note_blocked(since: &mut Option<Time>, phase: OperationPhase, reason: Reason) {
    if phase != Paused && counts_as_blocked(reason) {
        since.get_or_insert(stamp());
    } else {
        *since = None;
    }
}

/// Sets the operation's phase, message and conditions.
pub(crate) fn describe(
    status: &mut TalosOperationStatus,
    operation: &TalosOperation,
    phase: OperationPhase,
    reason: impl Into<Reason>,
    message: &str,
) {
    let (now, reason) = (time::now(), reason.into());
    // Each pause has its own token, so one resume releases only one pause.
    status.hold = (phase == Paused).then(|| now.to_string());
    note_blocked(&mut status.blocked_since, phase, reason);
    if status.phase.replace(phase).is_none() {
        status.rules_version = Some(RULES_VERSION);
    }
    status.message = message.split('\n').map(printable).join("\n");
    let (all, generation) = (&mut status.conditions, operation.metadata.generation);
    let moves = (phase == OperationPhase::Running).into();
    Conditions(all, generation).set(PROGRESSING, moves, reason, message);
    if phase.is_over() {
        Conditions(all, generation).set(phase.as_str(), ConditionStatus::True, reason, message);
    }
}

/// Whether time with this reason counts towards the pause. Waiting for a turn does not.
fn counts_as_blocked(reason: Reason) -> bool {
    // The holds after a restore and after a migration ask for consent themselves.
    reason.is_obstacle() && !matches!(reason, Reason::Restored | Reason::IchorUpgraded)
}
