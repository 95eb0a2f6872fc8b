//! Plans and explanations of removals, reboots, drift and restore holds.

use serde_json::{Value, json};

use super::{
    ago, cluster_status, condition, document, expect, installed, item, list, machine_status, put,
    shrink,
};
use crate::support::{Server, State, ichor};

const OWN: &str = "/apis/ichor.maesh.dev/v1alpha1/namespaces/default";

/// Three control planes that run no workloads, and one worker.
fn cluster(change: impl FnOnce(&mut State)) -> Server {
    installed(|state| {
        let mut worker = state.machines["cp-4"].clone();
        shrink(state, 3);
        worker["metadata"]["name"] = json!("worker-1");
        worker["spec"]["role"] = json!("worker");
        worker["status"]["identity"]["etcdMemberID"] = Value::Null;
        state.machines.insert("worker-1".into(), worker);
        for resource in ["talosconfigpatches", "talosoperations"] {
            put(state, &format!("{OWN}/{resource}"), list(&[]));
        }
        change(state);
    })
}

fn spec(state: &mut State) -> &mut Value {
    &mut state.cluster.as_mut().unwrap()["spec"]
}

/// A rolling reboot that has finished cp-1 and is working on cp-2.
fn rebooting(state: &mut State, name: &str, reason: &str) {
    let operation = json!({
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"clusterRef": {"name": "demo"}, "reboot": {"target": {"role": "controlplane"}}},
        "status": {
            "phase": "Running",
            "conditions": [condition("Progressing", "True", reason)],
            "machines": [{"name": "cp-1", "phase": "Complete"}, {"name": "cp-2", "phase": "Running"}],
        },
    });
    put(state, &format!("{OWN}/talosoperations"), list(&[operation]));
}

#[test]
fn a_removal_plan_states_what_is_wiped_and_whether_the_machine_powers_off() {
    let texts = [Some(true), Some(false), None].map(|powers_off| {
        let server = installed(|state| {
            machine_status(state, "cp-4")["powersOffAfterReset"] = json!(powers_off);
        });
        let reset = &document(&server, "plan remove cp-4", 0)["reset"];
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
    let server = cluster(|state| {
        let worker = state.machines.get_mut("worker-1").unwrap();
        worker["spec"]["approved"] = json!(false);
        worker["metadata"]["finalizers"] = Value::Null;
    });
    for (action, flag) in [
        ("reboot cp-1", " -w"),
        ("shutdown cp-1", " -w"),
        ("remove worker-1", ""),
    ] {
        let plan = document(&server, &format!("plan {action}"), 0);
        assert_eq!(plan["reset"], Value::Null);
        assert_eq!(
            plan["next"]["command"],
            format!("kubectl ichor {action}{flag}")
        );
    }
}

#[test]
fn a_machine_that_its_reset_powered_off_must_be_powered_on_before_approval() {
    let server = cluster(|state| {
        let worker = state.machines.get_mut("worker-1").unwrap();
        worker["spec"]["approved"] = json!(false);
        worker["status"] = json!({"conditions": [condition("Ready", "False", "NotApproved")]});
        cluster_status(state)["removals"] = json!([{
            "machine": "worker-1", "uid": "old", "outcome": "NotSeenAgain",
            "requestedAt": ago(900), "finishedAt": ago(600),
        }]);
    });
    let why = || document(&server, "why worker-1", 4)["items"][0].clone();
    assert_eq!(why()["reason"], "AwaitingPowerOn");
    insta::assert_snapshot!(why()["advice"]["text"].as_str().unwrap());
    for command in ["status", "status worker-1"] {
        expect(ichor(&server, command), 0, &["AwaitingPowerOn"], &[]);
    }
    server.with(|state| {
        machine_status(state, "worker-1")["maintenance"] = json!({"fingerprint": "f"});
    });
    assert_eq!(why()["reason"], "NotApproved");
    server.with(|state| drop(state.machines.remove("worker-1")));
    assert_eq!(
        document(&server, "status worker-1", 0)["outcome"],
        "NotSeenAgain"
    );
}

#[test]
fn the_plan_for_the_last_worker_agrees_with_the_command() {
    for schedulable in ["auto", "false"] {
        let server = cluster(|state| {
            spec(state)["schedulable"] = json!(schedulable);
            // The agent starts each operation that the plugin creates.
            let mut created = Value::Null;
            state.fault = Some(Box::new(move |asked| {
                let creates = asked.method == "POST" && asked.uri.contains("/talosoperations");
                if creates {
                    created = asked.body.clone();
                    created["metadata"]["name"] = json!("op");
                    created["status"] = json!({"phase": "Running", "message": "draining"});
                }
                (creates || asked.uri.contains("/talosoperations/op"))
                    .then(|| (200, created.clone()))
            }));
            let allowed = json!({"spec": {}, "status": {"allowed": true}});
            put(
                state,
                "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
                allowed,
            );
        });
        for action in ["reboot", "shutdown"] {
            let plan = document(&server, &format!("plan {action} worker-1"), 3);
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
        }
        // Admission waives the rule when a user with the verb deletes the machine.
        let plan = document(&server, "plan remove worker-1", 0);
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
    let server = cluster(|state| {
        let status = cluster_status(state);
        status["conditions"] = json!([condition("Restored", "True", "RaftIndexDecreased")]);
        status["conditions"][0]["message"] = json!(CAUSE);
        status["restoreDetection"] = json!({"hold": "token", "held": held});
        let worker = state.machines.get_mut("worker-1").unwrap();
        worker["metadata"]["deletionTimestamp"] = json!(ago(600));
        worker["status"]["conditions"] = json!([
            condition("Ready", "True", "Healthy"),
            condition("Removal", "False", "Restored")
        ]);
        rebooting(state, "reboot-1", "Restored");
    });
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
        item(
            &document(&server, "why", 4)["items"],
            "kind",
            "TalosCluster"
        )["held"],
        held
    );
    insta::assert_snapshot!(ichor(&server, "plan reboot cp-3").out);
}

#[test]
fn a_planned_reboot_is_no_incident_unless_another_member_fails() {
    let unhealthy = |member: usize| {
        cluster(|state| {
            rebooting(state, "reboot-1", "Reboot");
            let status = cluster_status(state);
            status["etcd"]["members"][member]["healthy"] = json!(false);
            status["conditions"] = json!([condition("Healthy", "False", "EtcdUnhealthy")]);
        })
    };
    expect(
        ichor(&unhealthy(1), "status"),
        0,
        &["Rebooting", "1 of 2"],
        &["EtcdUnhealthy"],
    );
    assert_eq!(document(&unhealthy(1), "why", 0)["needsAttention"], false);
    assert_eq!(
        document(&unhealthy(2), "why", 4)["items"][0]["reason"],
        "EtcdUnhealthy"
    );
}

#[test]
fn drain_reports_the_drain_of_a_reboot() {
    let server = cluster(|state| rebooting(state, "reboot-1", "DrainFailed"));
    let drain = document(&server, "drain cp-2", 0);
    assert_eq!(drain["draining"], true);
    assert_eq!(drain["operation"], "reboot-1");
    expect(
        ichor(&server, "drain cp-2"),
        0,
        &["DrainFailed", "kubectl ichor plan reboot cp-2"],
        &[],
    );
    assert_eq!(document(&server, "drain cp-1", 0)["draining"], false);
}

#[test]
fn drift_is_reported_for_every_machine() {
    let server = cluster(|state| {
        let patch = json!({
            "metadata": {"name": "sysctls", "namespace": "default"},
            "spec": {
                "clusterRef": {"name": "demo"},
                "target": {"machines": ["cp-1", "cp-2"]},
                "patch": "machine: {sysctls: {a.b: '1'}}",
            },
        });
        put(state, &format!("{OWN}/talosconfigpatches"), list(&[patch]));
        for (name, found) in [("cp-1", Some("2")), ("cp-2", None)] {
            let status = machine_status(state, name);
            status["conditions"] = json!([
                condition("Ready", "True", "Healthy"),
                condition("ConfigApplied", "False", "Conflict")
            ]);
            status["configuration"] = json!([{"map": "machine.sysctls", "key": "a.b", "value": "1", "found": found, "patch": "sysctls", "state": "Conflict"}]);
        }
    });
    expect(ichor(&server, "why"), 4, &["cp-1", "cp-2"], &[]);
    let diff = document(&server, "config diff", 4);
    assert_eq!(
        item(&diff["machines"][0]["differences"], "state", "Conflict")["found"],
        "2"
    );
    assert_eq!(diff["stale"], false);
    insta::assert_snapshot!(ichor(&server, "config diff").out);
    server.with(|state| cluster_status(state)["etcd"]["observedAt"] = json!(ago(600)));
    assert_eq!(document(&server, "config diff cp-3", 0)["stale"], true);
    assert_eq!(
        document(&server, "why cp-3", 4)["items"][0]["reason"],
        "AgentNotReporting"
    );
}

#[test]
fn a_reverted_boot_change_is_retried_only_on_the_machine_where_it_failed() {
    let server = cluster(|state| {
        for name in ["cp-1", "cp-2"] {
            machine_status(state, name)["conditions"] = json!([
                condition("Ready", "True", "Healthy"),
                condition("ConfigApplied", "False", "Reverted")
            ]);
        }
        machine_status(state, "cp-2")["bootFailure"] =
            json!({"changes": [], "bootID": "b", "cause": "etcd", "reverted": true});
    });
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

fn put_etcd_patch(state: &mut State, status: &Value) {
    let patch = json!({
        "metadata": {"name": "etcd-tuning", "namespace": "default"},
        "spec": {
            "clusterRef": {"name": "demo"},
            "target": {"role": "controlplane"},
            "patch": "cluster: {etcd: {extraArgs: {snapshot-count: '20000'}}}",
        },
        "status": status,
    });
    put(state, &format!("{OWN}/talosconfigpatches"), list(&[patch]));
}

#[test]
fn only_the_canary_is_reported_as_staged() {
    let server = cluster(|state| {
        put_etcd_patch(state, &Value::Null);
        let mut change =
            json!({"map": "cluster.etcd.extraArgs", "key": "snapshot-count", "value": "20000"});
        machine_status(state, "cp-2")["pendingBootChanges"] = json!([change]);
        change["patch"] = json!("etcd-tuning");
        change["state"] = json!("Staged");
        machine_status(state, "cp-1")["configuration"] = json!([change]);
    });
    let diff = document(&server, "config diff", 4);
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
    let server = cluster(|state| {
        for name in ["cp-1", "cp-2", "cp-3"] {
            machine_status(state, name)["conditions"] = json!([
                condition("Ready", "True", "Healthy"),
                condition("ConfigApplied", "False", "Reverted")
            ]);
        }
        machine_status(state, "cp-2")["bootFailure"] =
            json!({"bootID": "b", "cause": "etcd", "reverted": true});
        put_etcd_patch(
            state,
            &json!({"machines": [{"name": "cp-2", "state": "Refused", "reason": "Reverted"}]}),
        );
        let operation = json!({
            "metadata": {"name": "rolling", "namespace": "default"},
            "spec": {"clusterRef": {"name": "demo"}, "reboot": {"target": {"role": "controlplane"}}},
            "status": {
                "phase": "Paused",
                "conditions": [condition("Progressing", "False", "Failed")],
                "machines": [{"name": "cp-2", "phase": "Failed"}, {"name": "cp-3", "phase": "Pending"}],
            },
        });
        put(state, &format!("{OWN}/talosoperations"), list(&[operation]));
    });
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
    let ran = ichor(&cluster(|_| {}), "reboot --pending");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.err.contains("spec.configuration.settle"), "{ran:?}");
}

#[test]
fn a_second_control_plane_requires_a_higher_count_first() {
    let server = installed(|state| {
        shrink(state, 2);
        spec(state)["controlPlane"]["count"] = json!(1);
        let second = state.machines.get_mut("cp-2").unwrap();
        second["spec"]["approved"] = json!(false);
        second["metadata"]["finalizers"] = Value::Null;
    });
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
    let server = cluster(|state| {
        let s3 = json!({"bucket": "b", "region": "auto", "credentialsSecretRef": {"name": "s3"}});
        spec(state)["backup"] = json!({"s3": s3, "recipients": []});
        let status = cluster_status(state);
        status["conditions"] = json!([condition("Healthy", "False", "QuorumLost")]);
        status["backup"] = json!({"verified": [{
            "key": "demo/a.snap", "takenAt": ago(600), "trigger": "Manual",
            "size": 1, "databaseSize": 1, "revision": 1, "machine": "cp-1",
        }]});
    });
    let source = "--from s3://b/demo/a.snap --s3-region auto --identity KEY-FILE --dry-run";
    expect(
        ichor(&server, "why"),
        4,
        &[RESTORE, source, "service etcd"],
        &[],
    );

    let timeout = crate::support::status(500, "", "etcdserver: request timed out");
    let down = cluster(|state| state.fault = Some(Box::new(move |_| Some((500, timeout.clone())))));
    expect(ichor(&down, "why"), 1, &[RESTORE, "etcdserver"], &[]);
}
