//! Tests how `status`, `why`, `drain`, `history` and `-w` report rollouts and resets.

use ichor_api::conditions::RolloutReason;
use ichor_api::names;
use serde_json::{Value, json};

use super::{DEMO, ROLLING, cluster, condition, power_off};
use crate::diagnosis::ago;

/// The status of a rollout that has finished `w-1` and has not started `w-10`.
fn rollout(phase: &str, reason: &str, others: &[(&str, &str, &str)]) -> Value {
    let mut machines = vec![
        json!({"name": "w-1", "phase": "Complete", "startedAt": ago(3997), "finishedAt": ago(1000)}),
    ];
    machines.extend(others.iter().map(|(name, phase, reason)| {
        json!({"name": name, "phase": phase, "reason": reason, "message": format!("step of {name}"), "startedAt": ago(910)})
    }));
    machines.push(json!({"name": "w-10", "phase": "Pending"}));
    let mut progressing = condition("Progressing", "False", reason);
    progressing["message"] = json!("the cause");
    json!({"phase": phase, "message": "the cause", "conditions": [progressing], "machines": machines})
}

#[test]
fn every_machine_in_flight_is_reported_and_is_no_incident() {
    let cluster = cluster();
    power_off(&cluster, "w-3");
    cluster.roll(rollout(
        "Running",
        "Drain",
        &[
            ("w-2", "Running", "Drain"),
            ("w-3", "Running", "ComingBack"),
        ],
    ));
    assert_eq!(
        cluster.json(0, "why top/rolling")["items"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(
        cluster.json(0, "status")["clusters"][0]["rollouts"][0]["inFlight"],
        json!(["w-2", "w-3"])
    );
    assert_eq!(cluster.json(0, "drain w-2")["draining"], true);
    assert_eq!(cluster.json(0, "drain w-3")["draining"], false);
    let status = cluster.exits(0, "status").out;
    let summary = status.split("\n\n").next().unwrap();
    let reboot = cluster.exits(0, "reboot --role worker").out;
    insta::assert_snapshot!(format!("{summary}\n\n{reboot}"));
}

#[test]
fn first_line_mentions_a_rollout_between_its_machines() {
    let cluster = cluster();
    for (phase, reason, ending) in [
        ("Pending", "Delay", "; reboot waiting"),
        ("Paused", "RolloutPaused", "; reboot paused"),
    ] {
        cluster.roll(rollout(phase, reason, &[]));
        let status = cluster.exits(0, "status").out;
        assert!(status.lines().next().unwrap().ends_with(ending), "{status}");
    }
}

#[test]
fn why_gives_the_cause_of_every_wait() {
    use RolloutReason::{HealthCheckFailed, HealthCheckForbidden, MaxUnavailable, StorageUnknown};
    let cluster = cluster();
    let mut advice = Vec::new();
    for reason in RolloutReason::ALL {
        let mut status = rollout("Pending", reason.as_str(), &[]);
        status["conditions"][0]["lastTransitionTime"] = json!(ago(60));
        cluster.roll(status);
        let needs_action = [
            HealthCheckFailed,
            HealthCheckForbidden,
            MaxUnavailable,
            StorageUnknown,
            RolloutReason::StorageFaulted,
            RolloutReason::BackupUnavailable,
            RolloutReason::DaemonSetNotReady,
        ]
        .contains(reason);
        let code = if needs_action { 4 } else { 0 };
        let why = cluster.json(code, "why");
        assert_eq!(why["items"][0]["reason"], reason.as_str());
        assert_eq!(why["items"][0]["message"], "reboot: the cause");
        assert_eq!(cluster.json(code, "why w-10"), why);
        assert_eq!(cluster.json(0, "why w-1")["items"], json!([]));
        advice.push(format!(
            "{reason}: {}",
            why["items"][0]["advice"]["command"]
        ));
    }
    insta::assert_snapshot!(advice.join("\n"));
}

#[test]
fn why_offers_to_skip_only_the_unavailable_workers() {
    let cluster = cluster();
    super::power_off(&cluster, "w-3");
    cluster.patch_spec(
        "talosclusters/demo",
        json!({"workers": {"maxUnavailable": 1}}),
    );
    cluster.roll(rollout("Pending", "MaxUnavailable", &[]));
    let why = cluster.json(4, "why w-10");
    assert_eq!(
        why["items"][0]["advice"]["command"],
        "kubectl ichor resume rolling --skip w-3"
    );
}

#[test]
fn a_wait_needs_action_after_its_bound() {
    let cluster = cluster();
    for (reason, seconds, code) in [
        ("StorageRecovering", 3000, 0),
        ("StorageRecovering", 4000, 4),
        ("WindowClosed", 400_000, 0),
    ] {
        let mut status = rollout("Pending", reason, &[]);
        status["conditions"][0]["lastTransitionTime"] = json!(ago(seconds));
        cluster.roll(status);
        cluster.exits(code, "why");
    }
}

#[test]
fn an_unreachable_machine_can_be_skipped_as_advised() {
    let cluster = cluster();
    power_off(&cluster, "w-2");
    for phase in ["Pending", "Paused"] {
        cluster.roll(rollout(
            phase,
            "NodeUnreachable",
            &[("w-2", phase, "NodeUnreachable")],
        ));
        let skip = "resume rolling --skip w-2";
        assert!(cluster.exits(4, "why w-10").out.contains(skip));
        cluster.exits(0, skip);
    }
    let log = cluster.exits(4, "reboot --role worker -w").out;
    let log: Vec<_> = log.lines().collect();
    assert_eq!(
        log[..5],
        [
            "demo: reboot requested",
            "[ 33%] w-1: reboot done in 49m",
            "[ 33%] w-2: step of w-2",
            "demo: reboot needs action",
            ""
        ]
    );
    assert!(
        cluster.exits(4, "why").out.contains(&log[6..].join("\n")) && log.len() > 8,
        "{log:?}"
    );
}

#[test]
fn a_failed_rollout_needs_attention_until_another_starts() {
    let cluster = cluster();
    cluster.roll(rollout("Failed", "Failed", &[("w-2", "Failed", "Failed")]));
    assert_eq!(cluster.json(4, "why")["items"][0]["reason"], "Failed");
    assert!(cluster.exits(0, "status").out.contains("rolling: Failed"));
    cluster.exits(0, "reboot --all");
    let complete = json!({"status": {"phase": "Complete", "message": "rebooted"}});
    cluster.api.put(super::patched(cluster.created(), complete));
    assert_eq!(cluster.json(0, "why")["items"], json!([]));
    cluster.patch(
        ROLLING,
        json!({"metadata": {"annotations": {names::AUTOMATIC: "configuration"}}}),
    );
    cluster.exits(4, "why");
}

#[test]
fn canceled_rollouts_and_resets_are_in_the_history_once() {
    let cluster = cluster();
    let (start, end) = (ago(1950), ago(970));
    cluster.roll(json!({"phase": "Complete", "finishedAt": ago(1210), "machines": [
        {"name": "w-1", "phase": "Complete"}, {"name": "w-2", "phase": "Complete", "skipped": true},
    ]}));
    cluster.pause_a_reboot();
    cluster.patch(
        "talosoperations/paused",
        json!({"spec": {"node": {"action": "Reset"}}, "status": {"phase": "Complete", "finishedAt": end}}),
    );
    cluster.patch_status(DEMO, json!({
        "canceledRollouts": [{"operation": "reboot-a", "uid": "a", "canceledAt": ago(610), "done": ["w-1"], "remaining": ["w-2"]}],
        "removals": [{"machine": "w-2", "uid": "u", "operation": "paused", "requestedBy": "bob", "requestedAt": start, "finishedAt": end, "outcome": "Wiped"}],
    }));
    for (key, at) in [(ROLLING, ago(1210)), ("top/paused", start)] {
        cluster.patch(key, json!({"metadata": {"creationTimestamp": at}}));
    }
    let table = cluster.exits(0, "history").out;
    let without_time = |line: &str| format!("{}{}", &line[..22], &line[45..]);
    insta::assert_snapshot!(
        table
            .lines()
            .map(without_time)
            .collect::<Vec<_>>()
            .join("\n")
    );
    assert_eq!(cluster.json(0, "history")[1]["done"], json!(["w-1"]));
    assert_eq!(
        cluster.json(0, "why")["items"][0]["reason"],
        "RolloutCanceled"
    );
    cluster.patch_status(
        DEMO,
        json!({"rolloutHold": {"operation": "reboot-a", "cause": "c", "token": "t"}}),
    );
    assert_eq!(
        cluster.json(0, "why")["items"][0]["advice"]["command"],
        "kubectl ichor resume tcl/demo"
    );
}

#[test]
fn a_reset_is_reported_as_the_removal_of_its_machine() {
    let cluster = cluster();
    cluster.pause_a_reboot();
    cluster.patch(
        "talosoperations/paused",
        json!({"spec": {"node": {"action": "Reset"}}, "status": {"hold": null}}),
    );
    cluster.patch("talosmachines/w-2", json!({
        "metadata": {"deletionTimestamp": ago(60)},
        "status": {"reset": {"operation": "paused", "requestedBy": "bob"}, "conditions": [condition("Removal", "False", "Held")]},
    }));
    let why = cluster.json(4, "why top/paused");
    assert_eq!(
        why["items"][0]["advice"]["command"],
        "kubectl ichor remove w-2 --queue"
    );
    assert_eq!(cluster.json(4, "why"), why);
    cluster.exits(1, "resume paused");
    assert!(cluster.writes().is_empty());
}
