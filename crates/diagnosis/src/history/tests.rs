use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use serde_json::{Value, from_value, json};

use super::*;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// Updates the history, and checks that a later update of the stored result changes nothing.
fn record(
    history: &mut TalosHistoryStatus,
    status: Value,
    operations: &[TalosOperation],
    patches: &[PatchSummary],
) {
    let cluster: TalosCluster = from_value(json!({
        "metadata": {"name": "demo"}, "status": status,
        "spec": {"controlPlane": {"count": 1}, "talos": {"credentialsSecretRef": {"name": "t"}}},
    }))
    .unwrap();
    let group = crate::group_all([&cluster], [], operations, None).remove(0);
    update(history, &group, Some(patches), at(100_000));
    let mut again = from_value(json!(history)).unwrap();
    update(&mut again, &group, Some(patches), at(200_000));
    assert_eq!(*history, again);
}

fn upgrade(index: i64, status: Value) -> TalosOperation {
    from_value(json!({
        "metadata": {"name": format!("o{index}"), "uid": format!("u{index}"), "creationTimestamp": at(index)},
        "spec": {"clusterRef": {"name": "demo"}, "upgrade": {"talos": "v1.14.2"}},
        "status": status,
    })).unwrap()
}

fn condition(type_: &str, reason: &str, second: i64) -> Value {
    json!([{"type": type_, "status": "False", "reason": reason, "message": "hunter2", "lastTransitionTime": at(second)}])
}

fn patch(name: &str, generation: i64, state: &str) -> PatchSummary {
    PatchSummary::of(&from_value(json!({
        "metadata": {"name": name, "uid": name, "generation": generation, "creationTimestamp": at(1)},
        "spec": {"clusterRef": {"name": "demo"}, "target": {"role": "worker"}, "patch": "hunter2"},
        "status": {
            "conditions": condition("Ready", state, 5),
            "machines": [{"name": "m", "state": state, "reason": state, "message": "hunter2"}],
        },
    })).unwrap())
}

fn results(history: &TalosHistoryStatus) -> Value {
    history
        .changes
        .iter()
        .map(|own| json!([own.type_, own.result]))
        .collect()
}

#[test]
fn the_history_is_bounded_and_dropped_changes_do_not_return() {
    let machines: Value = (0..50)
        .map(|n| json!({"name": format!("{n:0>200}"), "phase": "Complete"}))
        .collect();
    let failed = |n| {
        upgrade(
            n,
            json!({"phase": "Failed", "finishedAt": at(100_000 + n), "message": "é".repeat(5000), "machines": machines}),
        )
    };
    let mut operations: Vec<_> = (1..=250).map(failed).collect();
    operations.push(upgrade(0, json!({"phase": "Pending"})));
    let mut history = TalosHistoryStatus::default();
    record(
        &mut history,
        json!({}),
        &operations,
        &[patch("old", 1, "Applied")],
    );
    assert_eq!(history.changes.len(), KEPT);
    assert_eq!(
        [&history.changes[0].name, &history.changes[1].name],
        ["o0", "o52"]
    );
    assert!(json!(history).to_string().len() < KEPT * 1200);

    let waiting: Vec<_> = (0..300)
        .map(|n| patch(&format!("p{n}"), 1, "Pending"))
        .collect();
    record(&mut history, json!({}), &operations, &waiting);
    assert_eq!(history.changes.len(), KEPT);
    assert!(history.changes.iter().any(|own| own.name == "o250"));
}

#[test]
fn each_edit_of_a_patch_is_one_change_without_its_values() {
    let mut history = TalosHistoryStatus::default();
    for (generation, state) in [
        (1, "Pending"),
        (1, "Applied"),
        (2, "Refused"),
        (3, "Applied"),
    ] {
        record(
            &mut history,
            json!({}),
            &[],
            &[patch("p", generation, state)],
        );
    }
    record(&mut history, json!({}), &[], &[]);
    assert_eq!(
        results(&history),
        json!([
            ["Patch", "Complete"],
            ["Patch", "Superseded"],
            ["Patch", "Complete"],
            ["PatchDeletion", "Complete"]
        ])
    );
    assert_eq!(
        history.changes[1].cause,
        Some(Obstacle::new(Reason::Refused, "").on("m"))
    );
    assert!(!json!(history).to_string().contains("hunter2"));
}

#[test]
fn a_restore_is_one_change_until_it_is_acknowledged() {
    let mut history = TalosHistoryStatus::default();
    for (second, reason) in (1..).zip([
        "ControlPlanesUnreachable",
        "AllControlPlanesRebooted",
        "RaftIndexDecreased",
        "Acknowledged",
    ]) {
        record(
            &mut history,
            json!({"conditions": condition("Restored", reason, second)}),
            &[],
            &[],
        );
    }
    assert_eq!(results(&history), json!([["Restore", "Complete"]]));
    assert_eq!(
        history.changes[0].cause,
        Some(Obstacle::new(Reason::RaftIndexDecreased, "").on(""))
    );
}

#[test]
fn an_override_outlives_its_record_and_a_lost_operation_has_no_result() {
    let mut history = TalosHistoryStatus::default();
    let reverted = json!({"verb": "update", "kind": "TalosConfigPatch", "name": "p", "user": "alice", "time": at(9), "state": "Reverted"});
    record(
        &mut history,
        json!({"overrides": [reverted]}),
        &[upgrade(1, json!({}))],
        &[],
    );
    record(&mut history, json!({}), &[], &[]);
    assert_eq!(
        results(&history),
        json!([["TalosUpgrade", "Unknown"], ["Override", "Reverted"]])
    );
}

#[test]
fn the_estimate_ignores_skipped_machines_and_interrupted_upgrades() {
    let machines = json!([{"name": "a", "phase": "Complete"}, {"name": "b", "phase": "Complete", "skipped": true}]);
    let complete = |n, took| {
        upgrade(
            n,
            json!({"phase": "Complete", "finishedAt": at(n + took), "machines": machines}),
        )
    };
    let closed = upgrade(
        2,
        json!({"phase": "Pending", "machines": machines, "conditions": condition("Progressing", "WindowClosed", 5)}),
    );
    let mut history = TalosHistoryStatus::default();
    record(&mut history, json!({}), &[complete(1, 100), closed], &[]);
    record(
        &mut history,
        json!({}),
        &[complete(2, 900), complete(3, 90_000)],
        &[],
    );
    let pace = Pace::of(&history.changes);
    assert_eq!(
        Component::ALL.map(|component| pace.seconds(component, 3)),
        [Some(300), None]
    );
}

#[test]
fn a_deletion_lasts_through_every_state_of_the_removal() {
    let mut history = TalosHistoryStatus::default();
    history.patches.insert("p".to_owned(), "p/1".to_owned());
    let mut result = |entries: Value| {
        let machine: TalosMachine = from_value(json!({
            "metadata": {"name": "m"}, "status": {"configuration": entries},
            "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"},
        }))
        .unwrap();
        let group = crate::group_all([], [&machine], [], None).remove(0);
        update(&mut history, &group, Some(&[]), at(100));
        (history.changes[0].done, history.changes[0].result)
    };
    let entry = |patch, state| json!([{"map": "LinkConfig", "key": "eth0", "value": "{}", "patch": patch, "state": state}]);
    assert_eq!(result(entry("p", "Applied")), (0, None));
    for state in ["Tried", "Failed", "Sending", "TakenBack"] {
        assert_eq!(result(entry("", state)), (0, None), "{state}");
    }
    assert_eq!(result(json!([])), (1, Some(ChangeResult::Complete)));
}
