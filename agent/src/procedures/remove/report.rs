//! Updates a TalosMachine's status during its removal. No I/O.

use ichor_api::common::find_condition;
use ichor_api::conditions::{READY, REMOVAL, RemovalStep};
use ichor_api::machine::{RemovalStatus, TalosMachineStatus};
use ichor_api::names;

use super::facts::{Call, Snapshot};
use crate::probe::facts::{NodeFact, TargetFact};
use crate::status::Conditions;
use crate::status::removal::{begin, set_progressing};

/// Keeps `Ready` current, because nothing else probes a machine that is being removed.
pub(crate) fn update_ready(
    status: &mut TalosMachineStatus,
    generation: Option<i64>,
    seen: &Snapshot,
) {
    use ichor_api::conditions::MachineReadyReason as Reason;
    let was = |reason: Reason| {
        find_condition(&status.conditions, READY).is_some_and(|c| c.reason == reason)
    };
    let (reason, message) = match (&seen.target, &seen.node) {
        (TargetFact::Silent { why }, _) => (Reason::NodeUnreachable, why.clone()),
        (TargetFact::Answers(_), NodeFact::Present { name, ready, .. }) if !ready => {
            (Reason::NodeNotReady, format!("Node {name} is not Ready"))
        }
        (TargetFact::Answers(answer), node)
            if answer.running
                && (was(Reason::NodeUnreachable)
                    || (was(Reason::NodeNotReady) && matches!(node, NodeFact::Present { .. }))) =>
        {
            (Reason::Healthy, "the machine is healthy".to_owned())
        }
        _ => return,
    };
    let ready = (reason == Reason::Healthy).into();
    Conditions(&mut status.conditions, generation).set(READY, ready, reason, &message);
}

/// Records that `call` is about to be sent.
pub fn call_begins(status: &mut TalosMachineStatus, generation: Option<i64>, call: &Call) {
    let step = match call {
        Call::LeaveEtcd { .. } | Call::RemoveMember { .. } => RemovalStep::LeaveEtcd,
        Call::Reset { .. } => RemovalStep::Reset,
    };
    begin(status, step);
    let removal: &mut RemovalStatus = status.removal.get_or_insert_default();
    if let Call::Reset { wipe, .. } = call {
        removal.wiped.clone_from(wipe);
    }
    let message = match call {
        Call::LeaveEtcd { member_id } => format!(
            "leaving etcd (member {})",
            names::format_etcd_id(*member_id)
        ),
        Call::RemoveMember { member_id } => format!(
            "removing etcd member {} through another control plane",
            names::format_etcd_id(*member_id)
        ),
        Call::Reset { wipe, .. } => format!("wiping the partitions {}", wipe.join(", ")),
    };
    set_progressing(status, generation, step, &message);
}

/// Undoes [`call_begins`] and clears the intent, restoring the progress in `before`.
pub fn call_taken_back(status: &mut TalosMachineStatus, before: Option<&TalosMachineStatus>) {
    status.intent = None;
    let was = before.and_then(|before| before.removal.as_ref());
    if let (Some(removal), Some(was)) = (&mut status.removal, was) {
        removal.step.clone_from(&was.step);
        removal.steps.clone_from(&was.steps);
        removal.wiped.clone_from(&was.wiped);
    } else {
        status.removal = was.cloned();
    }
    status.conditions.retain(|c| c.type_ != REMOVAL);
    let condition = before.and_then(|before| find_condition(&before.conditions, REMOVAL));
    status.conditions.extend(condition.cloned());
}
