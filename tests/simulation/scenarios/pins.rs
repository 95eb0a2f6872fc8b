//! Workers that run another Talos version than the cluster.

use ichor_fake_talos::TalosVersion::V1_13;
use ichor_fake_talos::installer::ImageFault;
use serde_json::{Value, json};

use super::configuration::fixture::on_cluster;
use super::steps::{assert_mentions, on_workers, prints, set_extension};
use crate::api::resources::{MACHINE, NODE};
use crate::api::text;
use crate::clock;
use crate::world::Topology::Single;
use crate::world::World;

fn talos(world: &World, machine: &str) -> String {
    world.machine(machine).system().version
}

fn kubelet(world: &World, machine: &str) -> String {
    let node = world.object(NODE, machine).unwrap();
    text(&node["status"]["nodeInfo"]["kubeletVersion"]).to_owned()
}

fn pins(world: &World) -> Value {
    world.cluster()["spec"]["talos"]["pins"].clone()
}

async fn is_healthy(world: &World) {
    clock::minutes(1).await;
    world.settle().await;
    world.up_to_date("VersionsMatch").await;
    prints(world, "kubectl ichor why", 0, &[]).await;
    prints(world, "kubectl ichor status", 0, &["healthy"]).await;
}

/// Undoes the newest change, which `--yes` must name.
async fn undo(world: &World) -> String {
    let refusal = world.run_command("kubectl ichor undo").await.text();
    world.types(refusal.lines().last().unwrap().trim()).await
}

#[test]
fn a_pinned_worker_stays_through_releases_and_catches_up_without_its_pin() {
    on_cluster(Single, 2, V1_13, async |world| {
        let pin = "kubectl ichor upgrade --talos v1.13.9 --machine worker-1";
        prints(world, pin, 0, &["pins worker-1 to Talos v1.13.9"]).await;
        let old_kubelet = kubelet(world, "worker-1");
        for version in ["v1.14.1", "v1.14.2"] {
            let plan = format!("kubectl ichor plan upgrade --talos {version}");
            prints(world, &plan, 0, &["2 reboots", "v1.13.9 for worker-1"]).await;
            world.edit_cluster(json!({"talos": {"version": version}}));
            is_healthy(world).await;
            assert_eq!(
                [talos(world, "worker-1"), talos(world, "worker-2")],
                ["v1.13.9", version]
            );
        }
        let upgrade = "kubectl ichor upgrade --kubernetes v1.37.0";
        prints(world, upgrade, 0, &["keep an older kubelet", "worker-1"]).await;
        is_healthy(world).await;
        assert_eq!(
            [kubelet(world, "worker-1"), kubelet(world, "worker-2")],
            [&old_kubelet, "v1.37.0"]
        );
        let listed = [
            "v1.13.9 for worker-1 (older than the cluster)",
            "nothing planned",
        ];
        prints(world, "kubectl ichor status", 0, &listed).await;
        assert!(!world.calls("Reboot").contains(&"worker-1".to_owned()));

        world.types("kubectl ichor replace worker-1").await;
        is_healthy(world).await;
        assert_eq!(talos(world, "worker-1"), "v1.13.9");
        assert!(kubelet(world, "worker-1").starts_with("v1.36."));

        set_extension(world, "worker-1", "iscsi-tools");
        is_healthy(world).await;
        assert_eq!(talos(world, "worker-1"), "v1.13.9");
        prints(
            world,
            "kubectl ichor extensions list --machine worker-1",
            0,
            &["iscsi-tools"],
        )
        .await;

        world.edit_cluster(json!({"talos": {"pins": null}}));
        is_healthy(world).await;
        assert_eq!(
            [talos(world, "worker-1"), kubelet(world, "worker-1")],
            ["v1.14.2", "v1.37.0"]
        );
    });
}

#[test]
fn one_undo_takes_back_a_release_that_failed_on_a_pinned_worker() {
    for has_target in [true, false] {
        on_workers(3, async |world| {
            world.edit_cluster(json!({"talos": {"version": has_target.then_some("v1.14.1")}}));
            world
                .types("kubectl ichor upgrade --talos v1.14.1 --machine worker-3")
                .await;
            is_healthy(world).await;
            let earlier = pins(world);
            world.faults().network_fails_on = Some("v1.14.2".to_owned());
            world
                .types("kubectl ichor upgrade --talos v1.14.2 --machine worker-1")
                .await;
            clock::minutes(60).await;
            world.up_to_date("UpgradeStalled").await;
            assert_eq!(talos(world, "worker-1"), "v1.14.2");
            assert_mentions(&undo(world).await, &["spec.talos.pins will be set back"]);
            is_healthy(world).await;
            assert_eq!(talos(world, "worker-1"), "v1.14.1");
            assert_eq!(world.calls("Reboot"), ["worker-1"; 2]);
            assert_eq!(pins(world), earlier);
        });
    }
}

#[test]
fn a_pin_downgrades_no_machine_and_the_advised_undo_returns_only_that_worker() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        is_healthy(world).await;
        world
            .types("kubectl ichor upgrade --talos v1.14.1 --machine worker-1")
            .await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.3"}}));
        world
            .until(30, "worker-2 is upgraded", || {
                talos(world, "worker-2") == "v1.14.3"
            })
            .await;
        let message = world.up_to_date("Downgrade").await;
        assert_eq!(talos(world, "worker-1"), "v1.14.2");
        world
            .types(message.split_once("return the machine: ").unwrap().1)
            .await;
        is_healthy(world).await;
        let versions = ["cp-1", "worker-1", "worker-2"].map(|name| talos(world, name));
        assert_eq!(versions, ["v1.14.3", "v1.14.1", "v1.14.3"]);
        assert_eq!(world.cluster()["spec"]["talos"]["version"], "v1.14.3");
    });
}

#[test]
fn the_undo_of_an_upgrade_spares_the_pins_and_the_undo_of_a_pin_spares_the_cluster() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.1"}}));
        world
            .types("kubectl ichor upgrade --talos v1.14.1 --machine worker-1")
            .await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.3"}}));
        is_healthy(world).await;
        let upgrade = world.cluster()["status"]["upgrade"]["history"][0]["operation"].clone();
        let versions = || ["cp-1", "worker-1", "worker-2"].map(|name| talos(world, name));

        world
            .types("kubectl ichor upgrade --talos v1.14.2 --machine worker-1")
            .await;
        is_healthy(world).await;
        undo(world).await;
        is_healthy(world).await;
        assert_eq!(versions(), ["v1.14.3", "v1.14.1", "v1.14.3"]);

        world
            .types("kubectl ichor upgrade --talos v1.14.2 --machine worker-1")
            .await;
        is_healthy(world).await;
        world
            .types(&format!("kubectl ichor undo {}", text(&upgrade)))
            .await;
        is_healthy(world).await;
        assert_eq!(versions(), ["v1.14.1", "v1.14.2", "v1.14.1"]);
    });
}

/// Requests Talos v1.14.2 while the rollout is paused, and returns the name of the operation.
async fn waiting_upgrade(world: &World) -> String {
    world.edit_cluster(json!({"talos": {"version": "v1.14.2"}, "rollout": {"paused": true}}));
    world.up_to_date("UpgradeWaiting").await;
    world.unfinished_operations()[0].name().to_owned()
}

#[test]
fn a_skipped_worker_blocks_no_extension_and_the_advised_pin_outlasts_the_next_release() {
    on_workers(2, async |world| {
        let operation = waiting_upgrade(world).await;
        let skip = world
            .run_command(&format!("kubectl ichor resume {operation} --skip worker-1"))
            .await
            .text();
        let plan = world.run_command("kubectl ichor plan upgrade").await.text();
        assert_mentions(&plan, &["skips worker-1"]);
        world.edit_cluster(json!({"rollout": {"paused": false}}));
        world.up_to_date("MachineSkipped").await;

        set_extension(world, "worker-2", "iscsi-tools");
        let has_rebooted = || world.calls("Reboot") == ["cp-1", "worker-2", "worker-2"];
        world
            .until(30, "worker-2 has its extension", has_rebooted)
            .await;
        world.up_to_date("MachineSkipped").await;

        let pin = skip
            .lines()
            .find(|line| line.contains("--machine worker-1"));
        world.types(pin.unwrap().trim()).await;
        is_healthy(world).await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.3"}}));
        is_healthy(world).await;
        assert_eq!(
            [talos(world, "worker-1"), talos(world, "worker-2")],
            ["v1.14.1", "v1.14.3"]
        );
    });
}

#[test]
fn a_label_pins_a_worker_whose_upgrade_is_already_planned() {
    on_workers(2, async |world| {
        let pin =
            json!({"target": {"selector": {"matchLabels": {"gpu": "old"}}}, "version": "v1.14.1"});
        world.edit_cluster(json!({"talos": {"pins": [pin]}}));
        waiting_upgrade(world).await;
        world.edit(
            MACHINE,
            "worker-2",
            json!({"metadata": {"labels": {"gpu": "old"}}}),
        );
        world.edit_cluster(json!({"rollout": {"paused": false}}));
        is_healthy(world).await;
        assert_eq!(world.calls("Reboot"), ["cp-1", "worker-1"]);
    });
}

#[test]
fn a_pin_without_effect_is_marked() {
    on_workers(1, async |world| {
        let targets = [
            json!({"machines": ["wroker-1"]}),
            json!({"machines": ["cp-1"]}),
            json!({"selector": {"matchLabels": {"gpu": "old"}}}),
        ];
        let pins = targets.map(|target| json!({"target": target, "version": "v1.14.1"}));
        world.edit_cluster(json!({"talos": {"pins": pins}}));
        let marks = [
            "no effect on wroker-1",
            "no effect on cp-1",
            "selects no worker",
        ];
        for command in ["status", "plan upgrade --talos v1.14.2"] {
            prints(world, &format!("kubectl ichor {command}"), 0, &marks).await;
        }
    });
}

#[test]
fn a_new_pin_does_not_restart_a_canceled_upgrade() {
    on_workers(2, async |world| {
        let operation = waiting_upgrade(world).await;
        world
            .types(&format!("kubectl ichor cancel {operation}"))
            .await;
        world.up_to_date("UpgradeCanceled").await;
        world.edit_cluster(json!({"rollout": {"paused": false}}));
        world
            .types("kubectl ichor upgrade --talos v1.14.1 --machine worker-1")
            .await;
        clock::minutes(20).await;
        assert_eq!(world.calls("Reboot"), [""; 0]);
        world.types("kubectl ichor resume tcl/demo").await;
        is_healthy(world).await;
        assert_eq!(world.calls("Reboot"), ["cp-1", "worker-2"]);
    });
}

#[test]
fn pinning_one_skipped_worker_does_not_upgrade_the_other() {
    on_workers(3, async |world| {
        let operation = waiting_upgrade(world).await;
        world
            .types(&format!(
                "kubectl ichor resume {operation} --skip worker-1,worker-2"
            ))
            .await;
        world.edit_cluster(json!({"rollout": {"paused": false}}));
        world.up_to_date("MachineSkipped").await;
        for _ in 0..2 {
            clock::minutes(20).await;
            assert_eq!(world.calls("Reboot"), ["cp-1", "worker-3"]);
            let why = world.run_command("kubectl ichor why").await.text();
            let (_, pin) = why.split_once("pin it:").unwrap();
            world.types(pin.trim().lines().next().unwrap()).await;
        }
        is_healthy(world).await;
        assert_eq!(world.calls("Reboot"), ["cp-1", "worker-3"]);
    });
}

#[test]
fn a_canceled_pin_is_not_installed_with_the_next_version_of_the_cluster() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.1"}, "rollout": {"paused": true}}));
        world
            .types("kubectl ichor upgrade --talos v1.14.3 --machine worker-1")
            .await;
        world.up_to_date("UpgradeWaiting").await;
        let operation = world.unfinished_operations()[0].name().to_owned();
        world
            .types(&format!("kubectl ichor cancel {operation}"))
            .await;
        world.up_to_date("UpgradeCanceled").await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}, "rollout": {"paused": false}}));
        clock::minutes(40).await;
        assert_eq!(world.calls("Reboot"), ["cp-1", "worker-2"]);
        world
            .types("kubectl ichor upgrade --talos v1.14.4 --machine worker-1")
            .await;
        is_healthy(world).await;
        assert_eq!(talos(world, "worker-1"), "v1.14.4");
    });
}

#[test]
fn a_pin_does_not_count_as_the_fix_for_a_damaging_release() {
    on_workers(3, async |world| {
        world.faults().spares_control_planes = true;
        world.faults().network_fails_on = Some("v1.14.2".to_owned());
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        clock::minutes(60).await;
        world.up_to_date("UpgradeStalled").await;
        world
            .types("kubectl ichor upgrade --talos v1.14.1 --machine worker-3")
            .await;
        clock::minutes(40).await;
        assert_eq!(world.calls("Reboot"), ["cp-1", "worker-1"]);
        world.faults().network_fails_on = None;
        is_healthy(world).await;
        assert_eq!(world.calls("Reboot"), ["cp-1", "worker-1", "worker-2"]);
    });
}

#[test]
fn pinning_the_worker_whose_installation_failed_lets_the_others_continue() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.reach("call-Reboot", "cp-1").await;
        world
            .until(10, "cp-1 is upgraded", || talos(world, "cp-1") == "v1.14.2")
            .await;
        let registry = world.sim.registry();
        registry.set_fault("v1.14.2", Some(ImageFault::FallsBack));
        world.up_to_date("UpgradeStalled").await;
        registry.set_fault("v1.14.2", None);
        world
            .types("kubectl ichor upgrade --talos v1.14.1 --machine worker-1")
            .await;
        is_healthy(world).await;
        assert_eq!(
            [talos(world, "worker-1"), talos(world, "worker-2")],
            ["v1.14.1", "v1.14.2"]
        );
    });
}

#[test]
fn an_undo_keeps_the_pin_of_another_worker_and_withdraws_a_blocked_one() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.1"}}));
        world
            .types("kubectl ichor upgrade --talos v1.14.2 --machine worker-1")
            .await;
        is_healthy(world).await;
        let earlier = pins(world);
        for pin in ["v1.14.2", "v1.16.0 --queue"] {
            world
                .types(&format!(
                    "kubectl ichor upgrade --machine worker-2 --talos {pin}"
                ))
                .await;
            clock::minutes(30).await;
            undo(world).await;
            is_healthy(world).await;
            assert_eq!(pins(world), earlier);
            assert_eq!(
                [talos(world, "worker-1"), talos(world, "worker-2")],
                ["v1.14.2", "v1.14.1"]
            );
        }
    });
}
