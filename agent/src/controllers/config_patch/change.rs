//! Ranks a change of a patch's status by its urgency.

use std::collections::BTreeSet;

use ichor_api::conditions::{ConfigurationReason, PatchReason, READY};
use ichor_api::config_patch::{PatchState, PatchedMachine, TalosConfigPatchStatus};

/// The most significant difference between two statuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    None,
    /// What the pending machines wait for.
    Waits,
    /// Which machines have the patch.
    Progress,
    /// A condition, a failure, a new value to remove, or the end of all removals.
    Result,
}

impl Change {
    pub fn between(old: Option<&TalosConfigPatchStatus>, new: &TalosConfigPatchStatus) -> Self {
        match old {
            Some(old) if old == new => Self::None,
            Some(old) if result(old) == result(new) && !adds_removal(old, new) => {
                if progress(old) == progress(new) {
                    Self::Waits
                } else {
                    Self::Progress
                }
            }
            _ => Self::Result,
        }
    }
}

/// Whether `new` lists a removal that `old` does not. Once a removal is sent, only the stored status
/// tells which patch it belongs to, so this write cannot wait.
fn adds_removal(old: &TalosConfigPatchStatus, new: &TalosConfigPatchStatus) -> bool {
    fn removals(status: &TalosConfigPatchStatus) -> BTreeSet<(&String, &String)> {
        let machines = status.machines.iter();
        machines
            .flat_map(|m| m.removing.iter().map(move |title| (&m.name, title)))
            .collect()
    }
    !removals(new).is_subset(&removals(old))
}

/// The conditions without messages that count machines, the failed machines, and whether any
/// machine has a value to remove.
fn result(status: &TalosConfigPatchStatus) -> impl PartialEq {
    let counting = [PatchReason::Pending, PatchReason::RebootPending].map(Into::into);
    let conditions = status.conditions.iter().map(|c| {
        let message = Some(&c.message).filter(|_| !counting.contains(&c.reason));
        (
            &c.type_,
            c.status,
            &c.reason,
            c.observed_generation,
            message,
        )
    });
    let has_failed = |machine: &&PatchedMachine| {
        machine.state == PatchState::Refused || machine.reason == ConfigurationReason::NotWell
    };
    let failed = status.machines.iter().filter(has_failed);
    let failed: Vec<_> = failed
        .map(|machine| (&machine.name, &machine.reason))
        .collect();
    let removes = status
        .machines
        .iter()
        .any(|machine| !machine.removing.is_empty());
    let edit = (&status.observed_secret_version, &status.change);
    (conditions.collect::<Vec<_>>(), edit, failed, removes)
}

/// The rest of the status, without the reasons for waiting.
fn progress(status: &TalosConfigPatchStatus) -> impl PartialEq {
    let machines = status.machines.iter().map(|m| {
        let detail = (m.state != PatchState::Pending).then_some((&m.reason, &m.message));
        (&m.name, m.state, &m.removing, detail)
    });
    let mut conditions = status.conditions.iter();
    let ready = conditions.find(|c| c.type_ == READY && c.reason != PatchReason::Pending);
    let counts = (status.applied, status.staged, status.refused);
    (machines.collect::<Vec<_>>(), counts, ready)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status(reason: &str, state: &str, cause: &str) -> TalosConfigPatchStatus {
        let ready = json!({"type": READY, "status": "False", "reason": reason, "message": cause, "lastTransitionTime": "2027-01-04T00:00:00Z"});
        let machine = json!({"name": "worker-1", "state": state, "reason": cause});
        serde_json::from_value(json!({"conditions": [ready], "machines": [machine]})).unwrap()
    }

    #[test]
    fn results_and_failures_are_more_urgent_than_progress() {
        let old = status("Pending", "Pending", "Waiting");
        for (new, expected) in [
            (old.clone(), Change::None),
            (status("Pending", "Pending", "Sending"), Change::Waits),
            (status("Pending", "Applied", ""), Change::Progress),
            (status("Pending", "Pending", "NotWell"), Change::Result),
            (status("Refused", "Refused", "Refused"), Change::Result),
            (status("Applied", "Applied", ""), Change::Result),
        ] {
            assert_eq!(Change::between(Some(&old), &new), expected, "{new:?}");
        }
        assert_eq!(Change::between(None, &old), Change::Result);
    }

    #[test]
    fn new_removal_is_not_postponed() {
        let mut one = status("Pending", "Pending", "Waiting");
        one.machines[0].removing.push("a".to_owned());
        let mut two = one.clone();
        two.machines[0].removing.push("b".to_owned());
        assert_eq!(Change::between(Some(&one), &two), Change::Result);
        assert_eq!(Change::between(Some(&two), &one), Change::Progress);
    }
}
