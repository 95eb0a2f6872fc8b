//! Records finished removals in the TalosCluster's status.

use crate::runtime::time;
use ichor_api::TalosMachine;
use ichor_api::cluster::{RemovalOutcome, RemovalRecord, TalosClusterStatus};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The number of records to keep: about 10 kB of the 1.5 MB that an object can hold.
const KEPT: usize = 50;

/// The outcome of the removal of `machine`, according to its status.
pub fn outcome(machine: &TalosMachine) -> RemovalOutcome {
    let removal = machine.removal();
    match removal {
        Some(removal) if removal.not_wiped => RemovalOutcome::NotWiped,
        Some(removal) if removal.confirmed == Some(true) => RemovalOutcome::Wiped,
        _ => RemovalOutcome::NotSeenAgain,
    }
}

/// Records the end of the removal of `machine`. Idempotent, because this agent or another may
/// repeat the final pass.
pub fn add(status: &mut TalosClusterStatus, machine: &TalosMachine, outcome: RemovalOutcome) {
    let meta = &machine.metadata;
    let uid = meta.uid.clone().unwrap_or_default();
    let list = &mut status.removals;
    if list.iter().any(|r| r.uid == uid && r.outcome == outcome) {
        return;
    }
    // Replace the record of a cancellation if the removal continued after all.
    list.retain(|r| r.uid != uid);
    let now = Time(time::now());
    let removal = machine.removal();
    list.push(RemovalRecord {
        machine: meta.name.clone().unwrap_or_default(),
        uid,
        operation: machine.reset().map(|reset| reset.operation.clone()),
        requested_by: match machine.reset() {
            Some(reset) => Some(reset.requested_by.clone()),
            None => removal.and_then(|r| r.requested_by.clone()),
        },
        requested_at: meta.deletion_timestamp.clone().unwrap_or(now.clone()),
        finished_at: now,
        outcome,
        rules_version: None,
    });
    list.drain(..list.len().saturating_sub(KEPT));
}

/// Describes `record` for an Event.
pub fn sentence(record: &RemovalRecord) -> String {
    let end = match record.outcome {
        RemovalOutcome::Wiped => "was removed and wiped",
        RemovalOutcome::NotSeenAgain => {
            "was removed and reset, but did not come back online to confirm the wipe"
        }
        RemovalOutcome::NotWiped => "was removed without being wiped",
        RemovalOutcome::TakenBack => "remains in the cluster because its removal was canceled",
        RemovalOutcome::Unknown => "was removed",
    };
    let seconds = record.finished_at.0.as_second() - record.requested_at.0.as_second();
    format!(
        "{} {end} (took {:#}, requested by {})",
        record.machine,
        SignedDuration::from_secs(seconds),
        record.requested_by.as_deref().unwrap_or("an unknown user")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use ichor_fake_kubernetes::objects::{self, typed};
    use serde_json::json;

    fn removed(n: usize, removal: serde_json::Value) -> TalosMachine {
        let metadata = json!({"uid": format!("uid-{n}"), "deletionTimestamp": objects::CREATED});
        let fields = json!({"metadata": metadata, "status": {"removal": removal}});
        typed(objects::machine(&format!("m-{n}"), "worker", 1), fields)
    }

    #[test]
    fn repeated_final_pass_adds_one_record() {
        let mut status = TalosClusterStatus::default();
        let machine = removed(1, json!({"confirmed": true, "requestedBy": "alice"}));
        add(&mut status, &machine, RemovalOutcome::TakenBack);
        add(&mut status, &machine, outcome(&machine));
        let first = status.clone();
        add(&mut status, &machine, outcome(&machine));
        assert_eq!(status, first);
        let [record] = &status.removals[..] else {
            panic!("{:?}", status.removals);
        };
        assert_eq!(record.outcome, RemovalOutcome::Wiped);
        assert_eq!(record.requested_by.as_deref(), Some("alice"));
    }

    #[test]
    fn last_fifty_records_are_kept() {
        let mut status = TalosClusterStatus::default();
        for n in 0..51 {
            let machine = removed(n, json!({"notWiped": true}));
            add(&mut status, &machine, outcome(&machine));
        }
        assert_eq!(status.removals.len(), KEPT);
        assert_eq!(status.removals[0].machine, "m-1");
        assert_eq!(status.removals[0].outcome, RemovalOutcome::NotWiped);
    }

    #[test]
    fn event_reports_outcome_duration_and_requester() {
        let at = |text: &str| Time(text.parse().unwrap());
        let record = RemovalRecord {
            machine: "cp-1".into(),
            uid: "u".into(),
            operation: None,
            requested_by: Some("alice".into()),
            requested_at: at("2026-01-01T00:00:00Z"),
            finished_at: at("2026-01-01T00:03:12.5Z"),
            outcome: RemovalOutcome::Wiped,
            rules_version: None,
        };
        assert_eq!(
            sentence(&record),
            "cp-1 was removed and wiped (took 3m 12s, requested by alice)"
        );
    }
}
