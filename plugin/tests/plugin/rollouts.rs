//! Tests the commands that preview, start, pause and resume rollouts.

mod reports;

use ichor_api::target::MachineTarget;
use ichor_api::{TalosMachine, names};
use serde_json::{Value, json};

use crate::diagnosis::{list, put};
use crate::support::cluster::{Cluster, OPERATION, condition};
use crate::support::{ichor, ichor_asked};

const DEMO: &str = "talosclusters/demo";
const ROLLING: &str = "talosoperations/rolling";

/// The workers `w-1`, `w-2`, `w-3` and `w-10`, of which two may be unavailable.
fn cluster() -> Cluster {
    let cluster = Cluster::start();
    cluster.add_worker("w-3");
    cluster.add_worker("w-10");
    cluster.patch(
        DEMO,
        json!({"spec": {"workers": {"maxUnavailable": "50%"}}}),
    );
    cluster
}

fn power_off(cluster: &Cluster, name: &str) {
    let mut ready = condition("Ready", "False", "NodeUnreachable");
    ready["message"] = json!("the Talos API is unreachable");
    cluster.patch(
        &format!("talosmachines/{name}"),
        json!({"status": {"conditions": [ready, condition("NodeReady", "False", "KubeletNotReady")]}}),
    );
}

fn annotations(cluster: &Cluster, key: &str) -> Value {
    cluster.get(key)["metadata"]["annotations"].clone()
}

#[test]
fn only_a_terminal_without_yes_is_asked() {
    for command in ["reboot w-1", "reboot --all -w", "shutdown w-1"] {
        for (flag, answer, starts) in [
            ("", Some(""), false),
            ("", Some("n"), false),
            ("", Some("y"), true),
            ("--yes", Some("n"), true),
            ("", None, true),
        ] {
            let cluster = cluster();
            let ran = ichor_asked(&cluster.server, &format!("{command} {flag}"), answer);
            assert_eq!(ran.code, u8::from(!starts), "{ran:?}");
            assert_eq!(cluster.writes().len(), usize::from(starts), "{ran:?}");
        }
    }
}

#[test]
fn the_prompt_names_the_machines_and_the_context() {
    let cluster = cluster();
    power_off(&cluster, "w-2");
    cluster.patch(DEMO, json!({"spec": {"rollout": {"paused": true}}}));
    insta::assert_snapshot!(ichor_asked(&cluster.server, "reboot --all", Some("n")).err);
}

#[test]
fn all_selects_every_machine_unless_it_is_false() {
    let cluster = cluster();
    for words in [
        "",
        "--all=false",
        "--pending=false",
        "--all w-1",
        "--all --override",
        "w-1 --mode hard",
    ] {
        cluster.exits(2, &format!("reboot {words}"));
    }
    let report = cluster.json(0, "reboot --all");
    assert_eq!(
        report["machines"],
        json!(["w-1", "w-2", "w-3", "w-10", "cp-1", "cp-2", "cp-3"])
    );
    let target: MachineTarget =
        serde_json::from_value(cluster.get(OPERATION)["spec"]["reboot"]["target"].take()).unwrap();
    for name in ["w-1", "cp-1"] {
        let machine: TalosMachine =
            serde_json::from_value(cluster.get(&format!("talosmachines/{name}"))).unwrap();
        assert!(target.includes(&machine));
    }
}

#[test]
fn selected_workers_are_grouped_by_zone_and_named_ones_keep_their_order() {
    let cluster = cluster();
    let nodes = [("w-1", "b"), ("w-2", "a"), ("w-3", "b"), ("w-10", "a")].map(|(name, zone)| {
        cluster.patch(
            &format!("talosmachines/{name}"),
            json!({"metadata": {"labels": {"rack": "1"}}}),
        );
        json!({"metadata": {"name": name, "labels": {"topology.kubernetes.io/zone": zone}}})
    });
    cluster
        .server
        .with(|state| put(state, "/api/v1/nodes", list(&nodes)));
    for (words, order) in [
        ("-l rack", json!(["w-1", "w-3", "w-2", "w-10"])),
        ("w-10 w-1 w-2", json!(["w-10", "w-1", "w-2"])),
    ] {
        cluster.exits(0, &format!("reboot {words}"));
        assert_eq!(
            cluster.get(OPERATION)["spec"]["reboot"]["target"]["machines"],
            order
        );
    }
}

#[test]
fn a_dry_run_stores_nothing_and_has_the_exit_code_of_the_command() {
    let cluster = cluster();
    assert_eq!(cluster.json(0, "reboot --all --dry-run -w")["dryRun"], true);
    assert!(cluster.writes().is_empty());
    cluster.exits(0, "shutdown w-1 --dry-run=server");
    assert!(cluster.get(OPERATION).is_null());
    cluster.world().forbids = "POST";
    cluster.exits(3, "reboot w-1 --dry-run=server");
    cluster.power_off_cp_3();
    cluster.exits(4, "reboot cp-1 --dry-run");
}

#[test]
fn a_pending_reboot_does_not_stand_in_for_a_power_cycle() {
    for (words, field) in [("reboot w-1", "node"), ("reboot --all", "reboot")] {
        let cluster = cluster();
        let power_cycle = format!("{words} --mode powercycle");
        cluster.exits(0, words);
        assert!(cluster.get(OPERATION)["spec"][field]["mode"].is_null());
        cluster.exits(1, &power_cycle);
        // An automatic reboot may be waiting for its window.
        cluster.patch(
            OPERATION,
            json!({"metadata": {"annotations": {names::AUTOMATIC: "configuration"}}}),
        );
        cluster.exits(0, &power_cycle);
        assert_eq!(cluster.get(OPERATION)["spec"][field]["mode"], "PowerCycle");
    }
}

#[test]
fn a_plan_checks_every_machine_and_the_worker_limit() {
    let cluster = cluster();
    let set_nodes = |down: &[&str]| {
        let nodes = ["cp-1", "cp-2", "cp-3", "w-1", "w-2", "w-3", "w-10"].map(|name| {
let ready = if down.contains(&name) { "Unknown" } else { "True" };
json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": ready}]}})
});
        let list = json!({"metadata": {}, "items": nodes});
        cluster
            .server
            .with(|state| drop(state.objects.insert("/api/v1/nodes".to_owned(), list)));
    };
    set_nodes(&[]);
    let plan = cluster.json(0, "plan reboot --all");
    assert_eq!(plan["maxUnavailable"], 2);
    assert_eq!(plan["next"]["command"], "kubectl ichor reboot --all -w");
    power_off(&cluster, "w-3");
    set_nodes(&["w-3"]);
    insta::assert_snapshot!(cluster.exits(4, "plan reboot --role worker").out);
    assert_eq!(
        cluster.json(0, "plan reboot w-1 w-2 w-new")["skipped"],
        json!(["w-new"])
    );
    power_off(&cluster, "w-10");
    set_nodes(&["w-3", "w-10"]);
    cluster.exits(4, "plan reboot w-1 w-2");
    assert!(cluster.writes().is_empty());
}

#[test]
fn only_an_unfinished_rollout_can_be_paused() {
    let cluster = cluster();
    cluster.pause_a_reboot();
    cluster.roll(json!({"phase": "Complete"}));
    for words in [
        "pause paused",
        "pause rolling",
        "pause w-2",
        "pause",
        "resume paused --skip w-2",
        "resume --skip w-2",
    ] {
        cluster.exits(1, words);
    }
    assert!(cluster.writes().is_empty());
    cluster.roll(json!({"phase": "Running"}));
    cluster.exits(0, "pause top/rolling");
    assert_eq!(
        annotations(&cluster, ROLLING),
        json!({names::PAUSE: "true"})
    );
    cluster.exits(0, "resume rolling");
    assert_eq!(annotations(&cluster, ROLLING), json!({}));
}

#[test]
fn a_skip_keeps_concurrent_skips_and_does_not_release_a_later_failure() {
    let cluster = cluster();
    cluster.roll(json!({"phase": "Paused", "hold": "first"}));
    cluster.world().concurrent_patch = Some(
        json!({"metadata": {"annotations": {names::SKIP: "w-1"}}, "status": {"hold": "second"}}),
    );
    cluster.exits(0, "resume --skip w-2,w-3");
    assert_eq!(
        annotations(&cluster, ROLLING),
        json!({names::SKIP: "w-1,w-2,w-3", names::RESUME: "first"})
    );
}

#[test]
fn a_skip_needs_a_known_machine_and_one_rollout() {
    let cluster = cluster();
    cluster.roll(json!({}));
    cluster.exits(1, "resume --skip typo");
    cluster.exits(1, "resume --skip cp-1");
    cluster.exits(2, "resume tcl/demo --skip w-1");
    cluster.exits(0, "reboot w-1 w-2");
    cluster.exits(2, "resume --skip w-3");
    cluster.exits(0, "resume created --skip w-3");
    assert_eq!(
        annotations(&cluster, OPERATION),
        json!({names::SKIP: "w-3"})
    );
    assert!(annotations(&cluster, ROLLING).is_null());
}

#[test]
fn acknowledging_a_restore_does_not_resume_stopped_rollouts() {
    let cluster = cluster();
    let paused = || cluster.get(DEMO)["spec"]["rollout"]["paused"] == true;
    cluster.exits(1, "resume tcl/demo");
    cluster.roll(json!({}));
    assert!(
        cluster
            .exits(0, "pause tcl/demo")
            .err
            .contains("kubectl ichor pause rolling")
    );
    let hold = json!({"operation": "configuration-a", "cause": "c", "token": "canceled"});
    cluster.patch(
        DEMO,
        json!({"status": {"rolloutHold": hold, "restoreDetection": {"hold": "restored"}}}),
    );
    cluster.exits(0, "resume tcl/demo --yes");
    cluster.patch(DEMO, json!({"status": {"restoreDetection": null}}));
    assert_eq!(
        ichor_asked(&cluster.server, "resume tcl/demo", Some("n")).code,
        1
    );
    assert!(paused());
    assert_eq!(
        annotations(&cluster, DEMO),
        json!({names::RESUME: "restored"})
    );
    cluster.exits(0, "resume tcl/demo");
    assert!(!paused());
    assert_eq!(
        annotations(&cluster, DEMO)[names::RESUME_ROLLOUT],
        "canceled"
    );
}

#[test]
fn an_older_plugin_warns_once_about_a_newer_agent() {
    for (agent, warnings) in [
        (json!("v99.0.0"), 1),
        (json!(concat!("v", env!("CARGO_PKG_VERSION"))), 0),
        (json!("v0.0.9"), 0),
        (Value::Null, 0),
    ] {
        for words in [
            "status",
            "why",
            "config diff",
            "reboot w-1",
            "reboot --all",
            "reject w-new",
            "pause tcl/demo",
        ] {
            let cluster = cluster();
            cluster.patch(DEMO, json!({"status": {"agentVersion": agent}}));
            let ran = ichor(&cluster.server, words);
            assert_eq!(
                ran.err.matches("is newer than this plugin").count(),
                warnings,
                "{agent} {words}: {ran:?}"
            );
        }
    }
}
