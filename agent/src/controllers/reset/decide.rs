//! Chooses the next step of a reset from the stored objects. Does no I/O.

use std::time::Duration;

use ichor_api::cluster::RemovalOutcome;
use ichor_api::conditions::{BlockedReason, REMOVAL, RemovalStep};
use ichor_api::machine::ResetRequest;
use ichor_api::operation::OperationAdmission;
use ichor_api::operation::OperationPhase::{self, Complete, Failed, Paused, Pending, Running};
use ichor_api::reason::Reason;
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, TalosOperation, names};
use ichor_rules::belonging::{Belonging, belonging};
use ichor_text::printable;
use kube::ResourceExt as _;

use crate::runtime::time::minutes;

pub(super) struct Facts<'a> {
    pub operation: &'a TalosOperation,
    /// The name of the target TalosMachine.
    pub name: &'a str,
    /// The object that has this name now, whatever its UID.
    pub machine: Option<&'a TalosMachine>,
    pub cluster: Option<&'a TalosCluster>,
    /// The time since the operation was created.
    pub age: Duration,
    pub expires_after: Duration,
    /// Whether the webhook can still write a missing admission record.
    pub awaits_admission: bool,
}

pub(super) enum Step<'a> {
    Start(&'a TalosMachine, ResetRequest),
    Cancel(&'a TalosMachine),
    Report(Report),
}

/// The status of the operation.
pub(super) struct Report {
    pub phase: OperationPhase,
    pub reason: Reason,
    pub message: String,
}

impl Report {
    pub fn new(
        phase: OperationPhase,
        reason: impl Into<Reason>,
        message: impl Into<String>,
    ) -> Self {
        Self {
            phase,
            reason: reason.into(),
            message: message.into(),
        }
    }

    pub fn failed(message: String) -> Self {
        Self::new(Failed, Failed, message)
    }
}

/// Whether the machine's `status.reset` names this operation.
pub(super) fn is_marked(machine: &TalosMachine, operation: &TalosOperation) -> bool {
    machine
        .reset()
        .is_some_and(|reset| reset.operation == operation.name_any())
}

pub(super) fn next<'a>(facts: &Facts<'a>) -> Step<'a> {
    let operation = facts.operation;
    let Some(admission) = operation.status.as_ref().and_then(|s| s.admission.as_ref()) else {
        return Step::Report(without_admission(facts));
    };
    let is_target = |m: &&TalosMachine| m.metadata.uid.as_ref() == Some(&admission.machine_uid);
    let Some(machine) = facts.machine.filter(is_target) else {
        return Step::Report(result(facts, admission));
    };
    if machine.is_being_deleted() && is_marked(machine, operation) {
        let can_cancel = !machine.is_past_leave() && !machine.consents(names::CANCEL_REMOVAL);
        return if operation.is_being_deleted() && can_cancel {
            Step::Cancel(machine)
        } else {
            Step::Report(mirror(machine))
        };
    }
    if let Some(cause) = obstacle(facts, machine) {
        let message = format!("{} was not reset, because {cause}", facts.name);
        return Step::Report(Report::failed(message));
    }
    let request = ResetRequest {
        operation: operation.name_any(),
        requested_by: admission.requested_by.clone(),
    };
    Step::Start(machine, request)
}

/// Earlier releases stored resets with the promise that they would not run, and wrote no record.
fn without_admission(facts: &Facts<'_>) -> Report {
    let name = printable(facts.name);
    if facts.machine.is_none() {
        Report::failed(format!("TalosMachine {name} does not exist"))
    } else if facts.operation.is_being_deleted() {
        Report::failed(format!("the reset of {name} was canceled"))
    } else if facts.awaits_admission {
        let message = "waiting for the webhook to record who requested the reset";
        Report::new(Pending, RemovalStep::Check, message)
    } else {
        let message = format!(
            "{name} was not reset, because the operation has no admission record: it is older than the TalosMachine or this release of Ichor, or the webhook was interrupted. {RETRY}"
        );
        Report::new(Failed, Reason::NotActedOn, message)
    }
}

/// Why the removal must not start.
fn obstacle(facts: &Facts<'_>, machine: &TalosMachine) -> Option<String> {
    let cluster = facts.cluster.filter(|cluster| !cluster.is_being_deleted());
    Some(if facts.operation.is_being_deleted() {
        "the operation was deleted".to_owned()
    } else if machine.is_being_deleted() {
        "it is already being removed".to_owned()
    } else if facts.age >= facts.expires_after {
        let limit = minutes(facts.expires_after);
        format!("the operation did not start within {limit}. {RETRY}")
    } else if belonging(machine, cluster) != Belonging::Governed {
        "its TalosCluster was deleted or recreated".to_owned()
    } else if !machine.has_finalizer() || machine.identity().node_id.is_none() {
        // The removal would delete such an object without wiping the machine.
        "it is not approved or has not joined the cluster".to_owned()
    } else {
        return None;
    })
}

fn mirror(machine: &TalosMachine) -> Report {
    let Some(removal) = machine.condition(REMOVAL) else {
        let message = "waiting for the machine's removal to start";
        return Report::new(Pending, RemovalStep::Lock, message);
    };
    let phase = if removal.reason == BlockedReason::Held {
        Paused
    } else if removal.status == ConditionStatus::True
        || machine.has_finished(RemovalStep::Lock)
        || machine.is_past_return()
    {
        Running
    } else {
        Pending
    };
    Report::new(phase, removal.reason, &removal.message)
}

/// The status once the admitted TalosMachine is gone.
fn result(facts: &Facts<'_>, admission: &OperationAdmission) -> Report {
    let (name, uid) = (facts.name, &admission.machine_uid);
    let status = facts.cluster.and_then(|cluster| cluster.status.as_ref());
    let mut removals = status.into_iter().flat_map(|status| &status.removals);
    let own = &facts.operation.metadata.name;
    let Some(record) = removals.find(|r| r.uid == *uid && r.operation == *own) else {
        return Report::failed(format!(
            "the reset did not finish, because TalosMachine {name} was deleted or replaced. {RETRY}"
        ));
    };
    let is_saved = status.is_some_and(|s| s.taken_back.iter().any(|entry| entry.uid == *uid));
    // A cluster that is being deleted recreates nothing.
    if is_saved && !facts.cluster.is_some_and(TalosCluster::is_being_deleted) {
        let message = format!("recreating TalosMachine {name}");
        return Report::new(Running, RemovalStep::Finish, message);
    }
    let complete = |result: &str| {
        let message = format!(
            "{name} {result} (requested by {}). The machine rejoins after an approval",
            printable(&admission.requested_by)
        );
        Report::new(Complete, Complete, message)
    };
    match record.outcome {
        RemovalOutcome::Wiped => complete("has left the cluster and was wiped"),
        RemovalOutcome::NotSeenAgain => {
            complete("was reset, but did not come back online to confirm the wipe")
        }
        RemovalOutcome::NotWiped => Report::failed(format!(
            "{name} has left the cluster without being wiped, so it keeps its data and keys"
        )),
        RemovalOutcome::TakenBack => Report::failed(format!("the reset of {name} was canceled")),
        RemovalOutcome::Unknown => {
            Report::failed(format!("the result of the reset of {name} is unknown"))
        }
    }
}

const RETRY: &str = "If the reset is still needed, request it again";
