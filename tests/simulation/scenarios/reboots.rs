//! Reboots and rollouts.

use std::time::Duration;

use ichor_api::names;
use serde_json::{Value, json};

use super::operations::{cancel, rebooted, stops_after, until_complete, until_message};
use super::steps::{
    changes, delete, etcd_leader, is_cordoned, on_workers, protect, store, talosctl,
};
use crate::api::resources::{ATTACHMENT, DEPLOYMENT, EVENT, MACHINE, NODE, OPERATION, POD};
use crate::api::{RequestFault, items, text};
use crate::cases::procedures::{reboot, remove};
use crate::clock;
use crate::scenarios::steps::advises;
use crate::scenarios::steps::{
    adopt_spare, assert_unchanged, blocked, cordoned, pods_of, run_on, unlocked, with_workers,
    without_workers,
};
use crate::world::World;

fn roll(world: &World, name: &str, target: Value) {
    world.create(OPERATION, name, json!({"reboot": {"target": target}}));
}

/// Waits until the operation is in `phase` and has the reason `part` or names it. Returns its message.
async fn reaches(world: &World, name: &str, phase: &str, part: &str) -> String {
    let find = || {
        let status = &world.object(OPERATION, name)?["status"];
        let message = text(&status["message"]);
        let has_reason = items(&status["conditions"])
            .iter()
            .any(|c| c["reason"] == part);
        (status["phase"] == phase && (has_reason || message.contains(part)))
            .then(|| message.to_owned())
    };
    let what = format!("{name} is {phase}: {part}");
    world.until(30, &what, || find().is_some()).await;
    find().unwrap()
}

async fn completes(world: &World, name: &str) {
    reaches(world, name, "Complete", "Complete").await;
}

fn set_cordon(world: &World, name: &str, is_cordoned: bool) {
    let spec = json!({"unschedulable": is_cordoned.then_some(true)});
    world.edit(NODE, name, json!({"spec": spec}));
}

#[test]
fn rolling_reboot_is_sequential_and_skips_missing_machines() {
    with_workers(async |world| {
        let output = world
            .run_command("kubectl ichor reboot --role controlplane -w")
            .await;
        assert_eq!(output.code, 0);
        let log: Vec<_> = output.stdout.lines().collect();
        let (last, steps) = log.split_last().unwrap();
        assert!(last.ends_with("(3 of 3 machines done)"), "{log:#?}");
        let steps: Vec<_> = steps
            .iter()
            .filter_map(|line| line.split(" in ").next())
            .collect();
        assert_eq!(
            steps,
            [
                "demo: reboot requested",
                "[ 33%] cp-1: reboot done",
                "[ 66%] cp-2: reboot done",
                "[100%] cp-3: reboot done"
            ]
        );
        let mut rebooted = world.calls("Reboot");
        rebooted.sort();
        assert_eq!(rebooted, ["cp-1", "cp-2", "cp-3"]);

        roll(
            world,
            "partial",
            json!({"machines": ["nobody", "worker-2"]}),
        );
        reaches(world, "partial", "Failed", ": nobody").await;
        assert_eq!(world.calls("Reboot")[3..], ["worker-2"]);
        unlocked(world).await;
    });
}

#[test]
fn a_rollout_that_a_slow_api_paused_is_retried_without_skipping_its_machine() {
    with_workers(async |world| {
        world.api.intercept(|request| {
            let lists = request.method() == http::Method::GET
                && request.uri().path().ends_with("/talosmachines");
            lists.then_some(RequestFault::Delay(Duration::from_secs(6)))
        });
        roll(world, "slow", json!({"role": "controlplane"}));
        let message = reaches(world, "slow", "Paused", "ReadsTooSlow").await;
        assert!(!message.contains("--skip"), "{message}");
        world.api.intercept(|_| None);
        let (_, found) = world.why().await;
        let advice = &found[0]["advice"];
        assert!(advice["steps"].is_null(), "{advice}");
        assert!(text(&advice["text"]).contains("slowly"), "{advice}");
        world.types(text(&advice["command"])).await;
        completes(world, "slow").await;
    });
}

#[test]
fn shut_down_machine_is_uncordoned_when_it_returns() {
    with_workers(async |world| {
        let takes_pods = || {
            let node = world.object(NODE, "worker-2").unwrap();
            node["spec"]["unschedulable"] != true
                && node["metadata"]["annotations"][names::CORDONED_BY].is_null()
        };
        let node = json!({"machineRef": {"name": "worker-2"}, "action": "Shutdown"});
        world.create(OPERATION, "off", json!({"node": node}));
        completes(world, "off").await;
        assert!(!takes_pods());
        unlocked(world).await;
        world.restore_power("worker-2").await;
        world.until(5, "worker-2 takes pods", takes_pods).await;
        assert_eq!(world.calls("Shutdown"), ["worker-2"]);
    });
}

#[test]
fn cordoned_control_plane_blocks_disruption_of_another() {
    without_workers(async |world| {
        // kured and tuppr cordon a Node before they reboot it.
        set_cordon(world, "cp-2", true);
        reboot(world, "waiting", "cp-1");
        let message = reaches(world, "waiting", "Pending", "OtherMayLeave").await;
        assert!(message.contains("cp-2"), "{message}");
        assert_unchanged(world);
        set_cordon(world, "cp-2", false);
        completes(world, "waiting").await;

        adopt_spare(world).await;
        set_cordon(world, "cp-2", true);
        remove(world, "cp-1");
        let message = blocked(world, "cp-1", "OtherMayLeave").await;
        assert!(message.contains("cp-2"), "{message}");
        set_cordon(world, "cp-2", false);
        world.gone(MACHINE, "cp-1").await;
    });
}

/// The machine returns as other hardware, does not return, returns wiped, or returns as a learner.
#[test]
fn abnormal_reboot_pauses_the_rollout_until_resumed() {
    for part in [
        "00000000beef",
        "NodeUnreachable",
        "IdentityMismatch",
        "promoted",
    ] {
        without_workers(async |world| {
            let machine = world.machine("cp-1");
            roll(world, "rolling", json!({"machines": ["cp-1", "cp-2"]}));
            world.reach("call-Reboot", "cp-1").await;
            clock::seconds(1).await;
            if part == "00000000beef" {
                machine.tell_hardware_uuid(Some("00000000-0000-0000-0000-00000000beef"));
            } else if part == "promoted" {
                machine.hold_learner(true);
                // Otherwise the rollout can find the machine healthy before it has left etcd.
                machine.hold_api_server(true);
                clock::minutes(2).await;
                talosctl(world, "cp-1", "etcd leave").await;
                machine.hold_api_server(false);
                machine.power_cycle().await;
            } else {
                world.cut_power("cp-1").await;
            }
            if part == "IdentityMismatch" {
                machine.disk_replaced();
                world.restore_power("cp-1").await;
            }
            reaches(world, "rolling", "Paused", part).await;
            advises(world, "why", "kubectl ichor resume rolling").await;
            assert_eq!(world.calls("Reboot"), ["cp-1"]);
            unlocked(world).await;
        });
    }
}

#[test]
fn the_wait_for_replacements_survives_a_restart_and_ends_with_a_warning() {
    with_workers(async |world| {
        // The drain of worker-1 evicts a pod whose replacement never becomes ready.
        run_on(world, "stuck", "worker-1").await;
        let template = json!({
            "metadata": {"annotations": {"broken-on": world.machine("cp-1").system().version}},
            "spec": {"nodeName": "cp-1"},
        });
        world.edit(DEPLOYMENT, "stuck", json!({"spec": {"template": template}}));
        roll(world, "stuck", json!({"role": "worker"}));
        let message = world
            .condition_with(OPERATION, "stuck", "Progressing", "WorkloadsNotReady")
            .await;
        assert!(message.contains("default/stuck"), "{message}");
        unlocked(world).await;
        let why = world.run_command("kubectl ichor why").await.stdout;
        assert!(why.contains("default/stuck"));
        for name in ["worker-1", "worker-2"] {
            cordoned(world, name, false).await;
        }

        // The wait lasts five minutes, and new agents do not begin it again.
        clock::minutes(3).await;
        assert_eq!(world.calls("Reboot"), ["worker-1"]);
        for pod in pods_of(world, names::AGENT_APP) {
            world.api.delete(POD, &pod, false);
        }
        let continues = || world.calls("Reboot").len() == 2;
        world.until(3, "the rollout continues", continues).await;
        completes(world, "stuck").await;
        assert_eq!(world.calls("Reboot"), ["worker-1", "worker-2"]);
        let mut warnings = world.api.list(EVENT);
        warnings.retain(|event| {
            event["type"] == "Warning"
                && event["reason"] == "WorkloadsNotReady"
                && event["regarding"]["name"] == "stuck"
        });
        assert_eq!(warnings.len(), 1);
    });
}

#[test]
fn no_reboot_starts_while_another_tool_has_a_control_plane_down() {
    with_workers(async |world| {
        roll(world, "rolling", json!({"role": "controlplane"}));
        // Imitates tuppr as its documentation describes it: checks that all Nodes are Ready, then
        // cordons, drains and reboots one and waits for it. It ignores etcd and all locks.
        let all_ready = || world.api.list(NODE).iter().all(|node| node.is_ready());
        let mut absences = Vec::new();
        for name in ["cp-3", "cp-2", "cp-1"] {
            world.until(10, "all Nodes are Ready", all_ready).await;
            set_cordon(world, name, true);
            clock::seconds(2).await;
            let began = clock::now();
            world.cut_power(name).await;
            world.until(1, "the Node is down", || !all_ready()).await;
            world.restore_power(name).await;
            world.until(10, "the Nodes are back", all_ready).await;
            absences.push(began..=clock::now());
            set_cordon(world, name, false);
        }
        completes(world, "rolling").await;
        let mut calls = world.changing_requests();
        calls.retain(|call| call.method == "Reboot");
        assert_eq!(calls.len(), 3, "{calls:?}");
        for call in calls {
            assert!(
                !absences.iter().any(|absence| absence.contains(&call.time)),
                "{call:?}"
            );
        }
    });
}

#[test]
fn a_reboot_waits_for_volumes_to_detach() {
    on_workers(2, async |world| {
        let spec = json!({"attacher": "csi.example.com", "nodeName": "worker-1", "source": {"persistentVolumeName": "data"}});
        store(world, ATTACHMENT, spec, json!({"attached": true}));
        reboot(world, "reboot", "worker-1");
        until_message(world, "reboot", "stored").await;
        stops_after(world, &[]).await;
        assert!(is_cordoned(world, "worker-1"));
        delete(world, ATTACHMENT, "stored");
        until_complete(world, "reboot").await;
        assert_eq!(rebooted(world), ["worker-1"]);
    });
}

#[test]
fn control_planes_reboot_in_sequence_and_the_leader_forfeits_first() {
    without_workers(async |world| {
        assert_eq!(etcd_leader(world).await, "cp-1");
        reboot(world, "first", "cp-1");
        cordoned(world, "cp-1", true).await;
        reboot(world, "second", "cp-3");
        world.settle().await;
        assert_eq!(
            changes(world),
            [
                "EtcdForfeitLeadership of cp-1",
                "Reboot of cp-1",
                "Reboot of cp-3"
            ]
        );
    });
}

#[test]
fn blocked_drain_holds_the_next_operation_and_cancels_without_a_reboot() {
    on_workers(2, async |world| {
        protect(world, "worker-1").await;
        reboot(world, "first", "worker-1");
        until_message(world, "first", "budget-worker-1").await;
        reboot(world, "next", "worker-2");
        assert_eq!(
            until_message(world, "next", "TalosOperation first").await["status"]["phase"],
            "Pending"
        );
        cancel(world, "first").await;
        assert!(!is_cordoned(world, "worker-1"));
        until_complete(world, "next").await;
        assert_eq!(changes(world), ["Reboot of worker-2"]);
    });
}
