//! Tests the decisions of a reset.

use std::time::Duration;

use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use serde_json::{Value, from_value, json};

use super::decide::{Facts, Step, next};

const TIME: &str = "2026-01-01T00:00:00Z";

#[derive(Clone)]
struct Objects {
    operation: Value,
    machine: Value,
    cluster: Value,
    age_seconds: u64,
}

impl Objects {
    fn admitted() -> Self {
        Self {
            operation: json!({
                "metadata": {"name": "wipe", "namespace": "default"},
                "spec": {"clusterRef": {"name": "demo"}},
                "status": {"admission": {"machineUID": "first", "requestedBy": "alice"}},
            }),
            machine: json!({
                "metadata": {"name": "m", "uid": "first", "finalizers": [names::MACHINE_FINALIZER]},
                "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"},
                "status": {"identity": {"nodeID": "node", "clusterUID": "cluster"}},
            }),
            cluster: json!({
                "metadata": {"name": "demo", "uid": "cluster"},
                "spec": {"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "t"}}},
            }),
            age_seconds: 1,
        }
    }

    fn step(&self) -> String {
        let operation: TalosOperation = from_value(self.operation.clone()).unwrap();
        let machine: Option<TalosMachine> = from_value(self.machine.clone()).unwrap();
        let cluster: Option<TalosCluster> = from_value(self.cluster.clone()).unwrap();
        match next(&Facts {
            operation: &operation,
            name: "m",
            machine: machine.as_ref(),
            cluster: cluster.as_ref(),
            age: Duration::from_secs(self.age_seconds),
            expires_after: Duration::from_secs(3600),
            awaits_admission: self.age_seconds < 60,
        }) {
            Step::Start(..) => "Start".to_owned(),
            Step::Cancel(_) => "Cancel".to_owned(),
            Step::Report(report) => format!("{}/{}", report.phase.as_str(), report.reason),
        }
    }
}

#[test]
fn a_reset_starts_only_in_the_situation_in_which_it_was_requested() {
    assert_eq!(Objects::admitted().step(), "Start");
    let changes: [fn(&mut Objects); 10] = [
        |o| o.age_seconds = 3600,
        |o| o.operation["metadata"]["deletionTimestamp"] = json!(TIME),
        |o| o.machine = Value::Null,
        |o| o.machine["metadata"]["uid"] = json!("second"),
        |o| o.machine["metadata"]["deletionTimestamp"] = json!(TIME),
        |o| o.machine["metadata"]["finalizers"] = json!([]),
        |o| o.machine["status"] = json!({}),
        |o| o.cluster = Value::Null,
        |o| o.cluster["metadata"]["uid"] = json!("other"),
        |o| o.cluster["metadata"]["deletionTimestamp"] = json!(TIME),
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut objects = Objects::admitted();
        change(&mut objects);
        assert_eq!(objects.step(), "Failed/Failed", "change {index}");
    }
}

#[test]
fn a_reset_that_an_earlier_release_stored_never_starts() {
    let mut objects = Objects::admitted();
    objects.operation["status"] = Value::Null;
    assert_eq!(objects.step(), "Pending/Check");
    objects.age_seconds = 60;
    assert_eq!(objects.step(), "Failed/NotActedOn");
}

#[test]
fn a_reset_mirrors_its_removal_and_cancels_it_only_before_the_leave() {
    let mut objects = Objects::admitted();
    objects.age_seconds = 7200;
    objects.machine["metadata"]["deletionTimestamp"] = json!(TIME);
    objects.machine["status"]["reset"] = json!({"operation": "wipe", "requestedBy": "alice"});
    for (status, reason, phase) in [
        ("False", "Held", "Paused"),
        ("False", "Restored", "Pending"),
        ("True", "Reset", "Running"),
    ] {
        objects.machine["status"]["conditions"] = json!([
            {"type": "Removal", "status": status, "reason": reason, "message": "", "lastTransitionTime": TIME}
        ]);
        assert_eq!(objects.step(), format!("{phase}/{reason}"));
    }
    objects.operation["metadata"]["deletionTimestamp"] = json!(TIME);
    assert_eq!(objects.step(), "Cancel");

    let mut other = objects.clone();
    other.machine["status"]["reset"]["operation"] = json!("other");
    assert_eq!(other.step(), "Failed/Failed");

    objects.machine["status"]["removal"] =
        json!({"steps": [{"name": "LeaveEtcd", "startedAt": TIME, "finishedAt": TIME}]});
    assert_eq!(objects.step(), "Running/Reset");
}

#[test]
fn a_reset_completes_only_if_its_own_removal_reset_the_machine() {
    for (operation, outcome, expected) in [
        (Some("wipe"), "Wiped", "Complete/Complete"),
        (Some("wipe"), "NotSeenAgain", "Complete/Complete"),
        (Some("wipe"), "NotWiped", "Failed/Failed"),
        (Some("wipe"), "TakenBack", "Failed/Failed"),
        (None, "Wiped", "Failed/Failed"),
    ] {
        let mut objects = Objects::admitted();
        objects.machine["metadata"]["uid"] = json!("second");
        objects.cluster["status"] = json!({"removals": [{
            "machine": "m", "uid": "first", "operation": operation, "outcome": outcome,
            "requestedAt": TIME, "finishedAt": TIME,
        }]});
        assert_eq!(objects.step(), expected, "{operation:?} {outcome}");
    }
}
