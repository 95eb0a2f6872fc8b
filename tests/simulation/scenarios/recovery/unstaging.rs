//! A boot-time value that damages a machine after its canary leaves the other machines' next boot.

use ichor_fake_talos::TalosVersion::V1_14;
use ichor_talos::ApplyMode;
use serde_json::json;

use super::{configured_with, with_network_check};
use crate::api::resources::{MACHINE, PATCH};
use crate::cases::procedures::reboot;
use crate::clock;
use crate::scenarios::configuration::fixture::on_cluster;
use crate::scenarios::operations::reboot_all;
use crate::scenarios::steps::{assert_mentions, delete, holder, on_workers, prints, unmark};
use crate::world::Resumed::{ByAnotherPod, BySamePod};
use crate::world::Topology::AllPurpose;
use crate::world::World;

const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];

/// Proves a boot-time value on its canary. Returns the two other machines, which have then staged it.
async fn stage_proven_value(world: &World, role: &str, names: [&str; 3]) -> [String; 2] {
    world.create_patch("bad", role, &json!({"machine": {"env": {"BOOT_bad": "1"}}}));
    clock::minutes(1).await;
    let mut machines = names.map(str::to_owned);
    machines.sort_by_key(|name| has_value(world, name));
    let [second, third, canary] = machines;
    world
        .types(&format!("kubectl ichor reboot {canary} -w"))
        .await;
    clock::minutes(8).await;
    assert_eq!(configured_with(world, "BOOT_bad"), 3);
    [second, third]
}

fn has_value(world: &World, name: &str) -> bool {
    world.machine(name).config().contains("BOOT_bad")
}

/// Reboots `name` with the value, under which a pod of that machine crashes.
async fn lose_a_workload(world: &World, name: &str) {
    let pinned = json!({"nodeSelector": {"kubernetes.io/hostname": name}});
    world.deploy("photos", 1, json!({"crashes-with": "BOOT_bad"}), pinned);
    clock::minutes(1).await;
    reboot_all(world, "roll", &[name]);
}

/// Whether `command` names the `effect` of the second machine's next boot, because of the first.
async fn warns(
    world: &World,
    command: &str,
    effect: &str,
    [damaged, staged]: &[String; 2],
) -> bool {
    let output = world.run_command(&format!("kubectl ichor {command}")).await;
    let words: Vec<_> = output.stdout.split_whitespace().collect();
    words.join(" ").contains(&format!(
        "The next boot of {staged} {effect} the change to machine.env from which {damaged} has not recovered"
    ))
}

#[test]
fn a_value_that_breaks_a_workload_is_unstaged_until_the_loss_is_accepted() {
    on_workers(3, async |world| {
        let names @ [damaged, staged] = &stage_proven_value(world, "worker", WORKERS).await;
        lose_a_workload(world, damaged).await;
        clock::minutes(16).await;
        assert!(!has_value(world, staged));
        let plan = format!("plan reboot {staged}");
        for command in [&format!("why {staged}"), &plan, "plan reboot --role worker"] {
            assert!(warns(world, command, "omits", names).await, "{command}");
        }
        world.cut_power(staged).await;
        world.restore_power(staged).await;
        clock::minutes(10).await;
        assert_eq!(configured_with(world, "BOOT_bad"), 2);

        world
            .types(&format!(
                "kubectl ichor resume {damaged} --accept-loss --yes"
            ))
            .await;
        world
            .until(5, "the value is staged", || has_value(world, staged))
            .await;
    });
}

#[test]
fn a_lost_network_pod_is_named_at_once_and_unstages_the_value_once_the_loss_lasts() {
    on_workers(3, async |world| {
        // Each worker has other hardware, so the canary cannot show the fault.
        let hardware = ["model-1", "model-2", "model-3"];
        for (name, model) in WORKERS.into_iter().zip(hardware) {
            let host = format!(
                "{{apiVersion: v1alpha1, kind: StaticHostConfig, name: 192.0.2.9, hostnames: [{model}]}}"
            );
            let node = world.machine(name);
            node.reconfigure(format!("{}---\n{host}\n", node.config()), ApplyMode::Now);
        }
        let names @ [damaged, staged] = &stage_proven_value(world, "worker", WORKERS).await;
        let plan = format!("plan reboot {staged}");
        assert!(!warns(world, &plan, "activates", names).await);
        reboot(world, "reboot", damaged);
        world.reach("call-Reboot", damaged).await;
        world.faults().network_fails_with = hardware
            .into_iter()
            .find(|model| world.machine(damaged).config().contains(model));
        clock::minutes(6).await;
        assert!(has_value(world, staged) && warns(world, &plan, "activates", names).await);
        clock::minutes(10).await;
        assert!(!has_value(world, staged));
        prints(world, "kubectl ichor why", 4, &["undo tcp/bad"]).await;

        delete(world, PATCH, "bad");
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        let has_booted = || {
            world
                .calls("Reboot")
                .iter()
                .filter(|name| *name == damaged)
                .count()
                == 2
        };
        world.until(10, "the reboot of the undo", has_booted).await;
        world.faults().network_fails_with = None;
        world
            .until(30, "the undo", || configured_with(world, "BOOT_bad") == 0)
            .await;
        world.settle().await;
        assert!(!world.calls("Reboot").contains(staged));
    });
}

async fn loses_a_machine(world: &World, role: &str, names: [&str; 3]) {
    let [absent, staged] = &stage_proven_value(world, role, names).await;
    reboot(world, "reboot", absent);
    world.reach("call-Reboot", absent).await;
    world.cut_power(absent).await;
    clock::minutes(5).await;
    assert!(has_value(world, staged));
    if role == "worker" {
        // The first request is recorded, and never sent.
        world.stop_at("configure-after-intent").await;
        world.start_agents(BySamePod);
    }
    world
        .until(10, "the value is unstaged", || !has_value(world, staged))
        .await;
    assert_mentions(&holder(world), &["reboot"]);
    clock::minutes(20).await;
    assert_eq!(
        world
            .object(MACHINE, staged)
            .unwrap()
            .reason("ConfigApplied"),
        "RebootPending"
    );
    world.restore_power(absent).await;
    world
        .until(15, "the value is staged", || has_value(world, staged))
        .await;
}

#[test]
fn a_value_with_which_a_worker_does_not_return_is_unstaged_during_the_stuck_reboot() {
    on_workers(3, async |world| {
        loses_a_machine(world, "worker", WORKERS).await;
    });
}

#[test]
fn a_value_with_which_a_control_plane_does_not_return_is_unstaged_although_etcd_is_degraded() {
    with_network_check(AllPurpose, async |world| {
        loses_a_machine(world, "controlplane", ["cp-1", "cp-2", "cp-3"]).await;
    });
}

#[test]
fn an_upgrade_of_ichor_unstages_nothing_before_the_resume() {
    on_workers(3, async |world| {
        let [damaged, staged] = &stage_proven_value(world, "worker", WORKERS).await;
        lose_a_workload(world, damaged).await;
        world.reach("call-Reboot", damaged).await;
        world.edit_cluster(json!({"mode": "Observe"}));
        clock::minutes(16).await;
        world.stop_agents();
        world.edit_cluster(json!({"mode": "Manage"}));
        unmark(world, 5);
        world.start_agents(ByAnotherPod);
        clock::minutes(15).await;
        assert!(has_value(world, staged));
        world.types("kubectl ichor resume tcl/demo --yes").await;
        world
            .until(5, "the value is unstaged", || !has_value(world, staged))
            .await;
    });
}

#[test]
fn the_canary_of_the_other_role_unstages_the_value() {
    on_cluster(AllPurpose, 1, V1_14, async |world| {
        let patch = json!({"machine": {"env": {"BOOT_bad": "1"}}});
        world.create_patch("bad", "worker-1", &patch);
        world.create_patch("same", "cp-2", &patch);
        clock::minutes(2).await;
        assert!(has_value(world, "cp-2"));
        // The agent can send the reboot before the command returns.
        tokio::join!(
            world.reach("call-Reboot", "worker-1"),
            world.types("kubectl ichor reboot worker-1 --allow-downtime")
        );
        world.cut_power("worker-1").await;
        world
            .until(15, "the value is unstaged", || !has_value(world, "cp-2"))
            .await;
    });
}
