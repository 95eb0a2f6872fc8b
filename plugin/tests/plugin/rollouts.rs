//! Tests the commands that preview, start, pause and resume rollouts.

mod reports;

use ichor_api::target::MachineTarget;
use ichor_api::{TalosMachine, names};
use ichor_fake_kubernetes::objects::{condition, object, patched};
use ichor_fake_kubernetes::resources::NODE;
use serde_json::{Value, json};

use crate::support::cluster::DEMO;
use crate::support::{Cluster, ichor, ichor_asked};

const ROLLING: &str = "talosoperations/rolling";

/// The workers `w-1`, `w-2`, `w-3` and `w-10`, of which two may be unavailable.
fn cluster() -> Cluster {
    let cluster = Cluster::start();
    cluster.add_worker("w-3");
    cluster.add_worker("w-10");
    cluster.patch_spec(DEMO, json!({"workers": {"maxUnavailable": "50%"}}));
    cluster
}

fn power_off(cluster: &Cluster, name: &str) {
    let mut ready = condition("Ready", "False", "NodeUnreachable");
    ready["message"] = json!("the Talos API is unreachable");
    cluster.patch_status(
        &format!("talosmachines/{name}"),
        json!({"conditions": [ready, condition("NodeReady", "False", "KubeletNotReady")]}),
    );
}

fn annotations(cluster: &Cluster, key: &str) -> Value {
    cluster.get(key)["metadata"]["annotations"].clone()
}

#[test]
fn only_a_terminal_without_yes_is_asked() {
    for command in ["reboot w-1", "reboot --all", "shutdown w-1"] {
        for (flag, answer, starts) in [
            ("", Some(""), false),
            ("", Some("n"), false),
            ("", Some("y"), true),
            ("--yes", Some("n"), true),
            ("", None, true),
        ] {
            let cluster = cluster();
            let ran = ichor_asked(&cluster, &format!("{command} {flag}"), answer);
            assert_eq!(ran.code, u8::from(!starts), "{ran:?}");
            assert_eq!(cluster.writes().len(), usize::from(starts), "{ran:?}");
        }
    }
}

#[test]
fn the_prompt_names_the_machines_and_the_context() {
    let cluster = cluster();
    power_off(&cluster, "w-2");
    cluster.patch_spec(DEMO, json!({"rollout": {"paused": true}}));
    insta::assert_snapshot!(ichor_asked(&cluster, "reboot --all", Some("n")).err);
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
        serde_json::from_value(cluster.created()["spec"]["reboot"]["target"].take()).unwrap();
    for name in ["w-1", "cp-1"] {
        let machine: TalosMachine =
            serde_json::from_value(cluster.get(&format!("talosmachines/{name}"))).unwrap();
        assert!(target.includes(&machine));
    }
}

#[test]
fn selected_workers_are_grouped_by_zone_and_named_ones_keep_their_order() {
    let cluster = cluster();
    for (name, zone) in [("w-1", "b"), ("w-2", "a"), ("w-3", "b"), ("w-10", "a")] {
        let labeled = |labels| json!({"metadata": {"labels": labels}});
        cluster.patch(&format!("tm/{name}"), labeled(json!({"rack": "1"})));
        let zone = json!({"topology.kubernetes.io/zone": zone});
        cluster.api.put(object(NODE, name, labeled(zone)));
    }
    for (words, order) in [
        ("-l rack", json!(["w-1", "w-3", "w-2", "w-10"])),
        ("w-10 w-1 w-2", json!(["w-10", "w-1", "w-2"])),
    ] {
        cluster.exits(0, &format!("reboot {words}"));
        assert_eq!(
            cluster.created()["spec"]["reboot"]["target"]["machines"],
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
    assert!(cluster.created().is_null());
    cluster.forbid("POST .*/talosoperations");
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
        assert!(cluster.created()["spec"][field]["mode"].is_null());
        cluster.exits(1, &power_cycle);
        // An automatic reboot may be waiting for its window.
        let automatic = json!({"metadata": {"annotations": {names::AUTOMATIC: "configuration"}}});
        cluster.api.put(patched(cluster.created(), automatic));
        cluster.exits(0, &power_cycle);
        assert_eq!(cluster.created()["spec"][field]["mode"], "PowerCycle");
    }
}

#[test]
fn a_plan_checks_every_machine_and_the_worker_limit() {
    let cluster = cluster();
    let set_nodes = |down: &[&str]| {
        for name in ["cp-1", "cp-2", "cp-3", "w-1", "w-2", "w-3", "w-10"] {
            let ready = if down.contains(&name) {
                "Unknown"
            } else {
                "True"
            };
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            cluster
                .api
                .put(object(NODE, name, json!({"status": status})));
        }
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
    assert!(annotations(&cluster, ROLLING).is_null());
}

#[test]
fn a_skip_keeps_concurrent_skips_and_does_not_release_a_later_failure() {
    let cluster = cluster();
    cluster.roll(json!({"phase": "Paused", "hold": "first"}));
    let concurrent =
        json!({"metadata": {"annotations": {names::SKIP: "w-1"}}, "status": {"hold": "second"}});
    cluster.race("PATCH", 1, ROLLING, concurrent);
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
    let name = cluster.created()["metadata"]["name"].take();
    cluster.exits(0, &format!("resume {} --skip w-3", name.as_str().unwrap()));
    assert_eq!(
        cluster.created()["metadata"]["annotations"],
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
    cluster.patch_status(
        DEMO,
        json!({"rolloutHold": hold, "restoreDetection": {"hold": "restored"}}),
    );
    cluster.exits(0, "resume tcl/demo --yes");
    cluster.patch_status(DEMO, json!({"restoreDetection": null}));
    assert_eq!(ichor_asked(&cluster, "resume tcl/demo", Some("n")).code, 1);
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
            cluster.set_conditions(DEMO, &[["Ready", "True", "AllHealthy"]]);
            cluster.patch_status(DEMO, json!({"agentVersion": agent}));
            let ran = ichor(&cluster, words);
            assert_eq!(
                ran.err.matches("is newer than this plugin").count(),
                warnings,
                "{agent} {words}: {ran:?}"
            );
        }
    }
}

#[test]
fn the_plan_of_a_selection_lists_its_machines_even_if_only_one_matches() {
    let cluster = Cluster::start();
    cluster.patch(
        "talosmachines/w-1",
        json!({"metadata": {"labels": {"rack": "only"}}}),
    );
    let plan = cluster.json(0, "plan reboot -l rack=only");
    assert_eq!(plan["machines"][0]["machine"], "w-1");
}
