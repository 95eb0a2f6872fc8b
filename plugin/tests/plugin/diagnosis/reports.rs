//! Plans and explanations of removals, reboots, drift and restore holds.

use ichor_fake_kubernetes::objects::{self, patched};
use serde_json::{Value, json};

use super::{READY, ago, condition, expect, installed, item, report};
use crate::support::cluster::DEMO;
use crate::support::{Cluster, ichor, status};

/// Three control planes that run no workloads, and one worker.
fn cluster() -> Cluster {
    let server = installed();
    server.keep_control_planes(3);
    server.api.put(objects::worker("worker-1", 1));
    server.patch_status("tm/worker-1", json!({"identity": {"nodeID": "worker-1"}}));
    server.set_conditions("tm/worker-1", &[READY]);
    server
}

fn unapprove(server: &Cluster, key: &str) {
    server.patch(
        key,
        json!({"spec": {"approved": false}, "metadata": {"finalizers": null}}),
    );
}

fn reboot_control_planes(server: &Cluster, name: &str, status: Value) {
    let spec = json!({"reboot": {"target": {"role": "controlplane"}}});
    server.put_operation(name, spec, status);
}

/// The rolling reboot `reboot-1`, which has finished cp-1 and is working on cp-2.
fn rebooting(server: &Cluster, reason: &str) {
    let status = json!({
        "phase": "Running",
        "conditions": [condition("Progressing", "True", reason)],
        "machines": [{"name": "cp-1", "phase": "Complete"}, {"name": "cp-2", "phase": "Running", "reason": reason}],
    });
    reboot_control_planes(server, "reboot-1", status);
}

#[test]
fn a_removal_plan_states_what_is_wiped_and_whether_the_machine_powers_off() {
    let texts = [Some(true), Some(false), None].map(|powers_off| {
        let server = installed();
        server.patch_status("tm/cp-4", json!({"powersOffAfterReset": powers_off}));
        let reset = &server.json(0, "plan remove cp-4")["reset"];
        assert_eq!(reset["partitions"], json!(["STATE", "EPHEMERAL"]));
        assert_eq!(reset["powersOff"], json!(powers_off));
        expect(
            ichor(&server, "remove cp-4 --dry-run=client"),
            0,
            &["EPHEMERAL"],
            &[],
        );
        ichor(&server, "plan remove cp-4").out
    });
    insta::assert_snapshot!(texts.join("\n"));
}

#[test]
fn plans_that_wipe_nothing_describe_no_reset() {
    let server = cluster();
    unapprove(&server, "tm/worker-1");
    for (action, flag) in [
        ("reboot cp-1", " -w"),
        ("shutdown cp-1", " -w"),
        ("remove worker-1", ""),
    ] {
        let plan = server.json(0, &format!("plan {action}"));
        assert_eq!(plan["reset"], Value::Null);
        assert_eq!(
            plan["next"]["command"],
            format!("kubectl ichor {action}{flag}")
        );
    }
}

#[test]
fn a_machine_that_its_reset_powered_off_must_be_powered_on_before_approval() {
    let server = cluster();
    server.patch(
        "tm/worker-1",
        json!({"spec": {"approved": false}, "status": null}),
    );
    report(&server, "tm/worker-1", &[["Ready", "False", "NotApproved"]]);
    let removal = json!({"machine": "worker-1", "uid": "old", "outcome": "NotSeenAgain", "requestedAt": ago(900), "finishedAt": ago(600)});
    server.patch_status(DEMO, json!({"removals": [removal]}));
    let why = || server.json(4, "why worker-1")["items"][0].clone();
    assert_eq!(why()["reason"], "AwaitingPowerOn");
    insta::assert_snapshot!(why()["advice"]["text"].as_str().unwrap());
    for command in ["status", "status worker-1"] {
        expect(ichor(&server, command), 0, &["AwaitingPowerOn"], &[]);
    }
    server.patch_status("tm/worker-1", json!({"maintenance": {"fingerprint": "f"}}));
    assert_eq!(why()["reason"], "NotApproved");
    server.remove("tm/worker-1");
    assert_eq!(server.json(0, "status worker-1")["outcome"], "NotSeenAgain");
}

#[test]
fn the_plan_for_the_last_worker_agrees_with_the_command() {
    for schedulable in ["auto", "false"] {
        let server = cluster();
        server.patch_spec(DEMO, json!({"schedulable": schedulable}));
        for action in ["reboot", "shutdown"] {
            let plan = server.json(3, &format!("plan {action} worker-1"));
            assert_eq!(
                item(&plan["checks"], "rule", "last-worker")["reason"],
                "LastWorker"
            );
            let command = format!("{action} worker-1");
            assert_eq!(
                plan["next"]["command"],
                format!("kubectl ichor {command} --allow-downtime -w")
            );
            let run = |flags| ichor(&server, &format!("{command} {flags}")).code;
            assert_eq!((run(""), run("--override")), (3, 0));
            server.remove(&format!(
                "top/{}",
                server.created()["metadata"]["name"].as_str().unwrap()
            ));
        }
        // Admission waives the rule when a user with the verb deletes the machine.
        let plan = server.json(0, "plan remove worker-1");
        assert_eq!(plan["next"]["command"], "kubectl ichor remove worker-1");
    }
}

#[test]
fn every_view_explains_a_restore_hold() {
    const CAUSE: &str = "etcd was restored from a snapshot";
    const RESUME: &str = "kubectl ichor resume tcl/demo";
    const CANCEL: &str = "kubectl ichor cancel worker-1";
    let held = json!([
        {"kind": "Removal", "name": "worker-1"},
        {"kind": "Operation", "name": "reboot-1"},
        {"kind": "Join", "name": "worker-2"},
        {"kind": "Configuration", "name": "cp-1"},
        {"kind": "Configuration", "name": "cp-3"},
    ]);
    let server = cluster();
    let restored = patched(
        condition("Restored", "True", "RaftIndexDecreased"),
        json!({"message": CAUSE}),
    );
    let detection = json!({"hold": "token", "held": held});
    server.patch_status(
        DEMO,
        json!({"conditions": [restored], "restoreDetection": detection}),
    );
    server.patch(
        "tm/worker-1",
        json!({"metadata": {"deletionTimestamp": ago(600)}}),
    );
    report(
        &server,
        "tm/worker-1",
        &[READY, ["Removal", "False", "Restored"]],
    );
    rebooting(&server, "Restored");
    for command in [
        "why",
        "why worker-1",
        "why cp-1",
        "why cp-2",
        "doctor",
        "plan reboot cp-3",
    ] {
        expect(ichor(&server, command), 4, &[CAUSE, CANCEL, RESUME], &[]);
    }
    expect(
        ichor(&server, "status"),
        0,
        &[CAUSE, RESUME, "reboot-1", "kubectl ichor why"],
        &[],
    );
    expect(ichor(&server, "status worker-1"), 0, &[CANCEL, RESUME], &[]);
    assert_eq!(ichor(&server, "why").out.matches(RESUME).count(), 1);
    assert_eq!(
        item(&server.json(4, "why")["items"], "kind", "TalosCluster")["held"],
        held
    );
    insta::assert_snapshot!(ichor(&server, "plan reboot cp-3").out);
}

#[test]
fn a_planned_reboot_is_no_incident_unless_another_member_fails() {
    let unhealthy = |member: usize| {
        let server = cluster();
        rebooting(&server, "Reboot");
        server.fail_member(member);
        report(&server, DEMO, &[["Healthy", "False", "EtcdUnhealthy"]]);
        server
    };
    expect(
        ichor(&unhealthy(1), "status"),
        0,
        &["Rebooting", "1 of 2"],
        &["EtcdUnhealthy"],
    );
    assert_eq!(unhealthy(1).json(0, "why")["needsAttention"], false);
    assert_eq!(
        unhealthy(2).json(4, "why")["items"][0]["reason"],
        "EtcdUnhealthy"
    );
}

#[test]
fn drain_reports_the_drain_of_a_reboot() {
    let server = cluster();
    rebooting(&server, "DrainFailed");
    let drain = server.json(0, "drain cp-2");
    assert_eq!(drain["draining"], true);
    assert_eq!(drain["operation"], "reboot-1");
    expect(
        ichor(&server, "drain cp-2"),
        0,
        &["DrainFailed", "kubectl ichor plan reboot cp-2"],
        &[],
    );
    assert_eq!(server.json(0, "drain cp-1")["draining"], false);
}

#[test]
fn drift_is_reported_for_every_machine() {
    let server = cluster();
    let target = json!({"role": null, "machines": ["cp-1", "cp-2"]});
    put_patch(&server, "sysctls", target, "machine: {sysctls: {a.b: '1'}}");
    for (key, found) in [("tm/cp-1", Some("2")), ("tm/cp-2", None)] {
        report(
            &server,
            key,
            &[READY, ["ConfigApplied", "False", "Conflict"]],
        );
        let entry = json!({"map": "machine.sysctls", "key": "a.b", "value": "1", "found": found, "patch": "sysctls", "state": "Conflict"});
        server.patch_status(key, json!({"configuration": [entry]}));
    }
    expect(ichor(&server, "why"), 4, &["cp-1", "cp-2"], &[]);
    let diff = server.json(4, "config diff");
    assert_eq!(
        item(&diff["machines"][0]["differences"], "state", "Conflict")["found"],
        "2"
    );
    assert_eq!(diff["stale"], false);
    insta::assert_snapshot!(ichor(&server, "config diff").out);
    server.patch_status(DEMO, json!({"etcd": {"observedAt": ago(600)}}));
    assert_eq!(server.json(0, "config diff cp-3")["stale"], true);
    assert_eq!(
        server.json(4, "why cp-3")["items"][0]["reason"],
        "AgentNotReporting"
    );
}

#[test]
fn a_reverted_boot_change_is_retried_only_on_the_machine_where_it_failed() {
    let server = reverted(&["tm/cp-1", "tm/cp-2"]);
    expect(
        ichor(&server, "why cp-2"),
        4,
        &["kubectl ichor resume cp-2"],
        &[],
    );
    expect(
        ichor(&server, "why cp-1"),
        4,
        &["kubectl get tcp"],
        &["ichor resume"],
    );
}

/// A cluster in which `machines` have reverted a change after cp-2 failed to boot with it.
fn reverted(machines: &[&str]) -> Cluster {
    let server = cluster();
    for key in machines {
        report(
            &server,
            key,
            &[READY, ["ConfigApplied", "False", "Reverted"]],
        );
    }
    let failure = json!({"bootID": "b", "cause": "etcd", "reverted": true});
    server.patch_status("tm/cp-2", json!({"bootFailure": failure}));
    server
}

fn put_patch(server: &Cluster, name: &str, target: Value, text: &str) {
    let fields = json!({"spec": {"target": target, "patch": text}});
    server.api.put(patched(objects::config_patch(name), fields));
}

fn put_etcd_patch(server: &Cluster) {
    let text = "cluster: {etcd: {extraArgs: {snapshot-count: '20000'}}}";
    put_patch(server, "etcd-tuning", json!({"role": "controlplane"}), text);
}

#[test]
fn only_the_canary_is_reported_as_staged() {
    let server = cluster();
    put_etcd_patch(&server);
    let change =
        json!({"map": "cluster.etcd.extraArgs", "key": "snapshot-count", "value": "20000"});
    server.patch_status("tm/cp-2", json!({"pendingBootChanges": [change]}));
    let staged = patched(change, json!({"patch": "etcd-tuning", "state": "Staged"}));
    server.patch_status("tm/cp-1", json!({"configuration": [staged]}));
    let diff = server.json(4, "config diff");
    for (name, state) in [("cp-1", "Staged"), ("cp-2", "Pending")] {
        assert_eq!(
            item(&diff["machines"], "name", name)["differences"][0]["state"],
            state
        );
    }
    insta::assert_snapshot!(ichor(&server, "config diff").out);
}

#[test]
fn a_failed_boot_is_attributed_to_its_machine_and_patch() {
    let server = reverted(&["tm/cp-1", "tm/cp-2", "tm/cp-3"]);
    put_etcd_patch(&server);
    let refused = json!({"name": "cp-2", "state": "Refused", "reason": "Reverted"});
    server.patch_status("tcp/etcd-tuning", json!({"machines": [refused]}));
    let status = json!({
        "phase": "Paused",
        "conditions": [condition("Progressing", "False", "Failed")],
        "machines": [{"name": "cp-2", "phase": "Failed"}, {"name": "cp-3", "phase": "Pending"}],
    });
    reboot_control_planes(&server, "rolling", status);
    let machines = ["cp-2: Failed", "cp-2: Reverted", "cp-1, cp-3: "];
    let wrong = ["cp-3: Failed", "cp-3: Reverted", "cp-2, cp-2"];
    expect(ichor(&server, "why"), 4, &machines, &wrong);
    expect(ichor(&server, "status"), 0, &machines, &wrong);
    let advice = [
        "etcd-tuning",
        "ichor resume cp-2",
        "ichor resume rolling",
        "ichor cancel rolling",
    ];
    expect(ichor(&server, "why cp-2"), 4, &advice, &[]);
}

#[test]
fn no_pending_reboot_points_to_the_settle_time() {
    let ran = ichor(&cluster(), "reboot --pending");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.err.contains("spec.configuration.settle"), "{ran:?}");
}

#[test]
fn a_second_control_plane_requires_a_higher_count_first() {
    let server = installed();
    server.keep_control_planes(2);
    server.patch_spec(DEMO, json!({"controlPlane": {"count": 1}}));
    unapprove(&server, "tm/cp-2");
    expect(
        ichor(&server, "status"),
        0,
        &[r#"{"count":3}"#],
        &["ichor approve"],
    );
}

#[test]
fn why_prints_the_restore_command_when_quorum_is_lost() {
    const RESTORE: &str = "kubectl ichor restore --nodes ";
    let server = cluster();
    let s3 = json!({"bucket": "b", "region": "auto", "credentialsSecretRef": {"name": "s3"}});
    server.patch_spec(DEMO, json!({"backup": {"s3": s3, "recipients": []}}));
    report(&server, DEMO, &[["Healthy", "False", "QuorumLost"]]);
    let backup = json!({
        "key": "demo/a.snap", "takenAt": ago(600), "trigger": "Manual",
        "size": 1, "databaseSize": 1, "revision": 1, "machine": "cp-1",
    });
    server.patch_status(DEMO, json!({"backup": {"verified": [backup]}}));
    let source = "--from s3://b/demo/a.snap --s3-region auto --identity KEY-FILE --dry-run";
    expect(
        ichor(&server, "why"),
        4,
        &[RESTORE, source, "service etcd"],
        &[],
    );

    server.always("", status(500, "", "etcdserver: request timed out"));
    expect(ichor(&server, "why"), 1, &[RESTORE, "etcdserver"], &[]);
}
