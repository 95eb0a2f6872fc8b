//! Versions that are newer than this release of Ichor.

use ichor_fake_talos::Role;
use ichor_fake_talos::TalosVersion::V1_14;
use ichor_talos::ApplyMode;
use serde_json::json;

use super::configuration::fixture::on_cluster;
use super::steps::{
    assert_mentions, delete, on_workers, prints, put_secret, set_extension, unmark,
};
use crate::api::resources::{CLUSTER, PATCH};
use crate::clock;
use crate::world::Resumed::BySamePod;
use crate::world::Topology::{AllPurpose, Single};
use crate::world::World;

#[test]
fn one_edit_reaches_the_next_versions_and_keeps_an_unknown_document() {
    const FUTURE: &str = "---\napiVersion: v1alpha1\nkind: FutureConfig\nenabled: true\n";
    for topology in [Single, AllPurpose] {
        on_cluster(topology, 0, V1_14, async |world| {
            world.edit_cluster(json!({"upgrades": {"via": {"kubernetes": ["v1.37.0"]}}}));
            prints(
                world,
                "kubectl ichor upgrade --talos v1.15.0 --kubernetes v1.38.0",
                0,
                &[
                    "Talos 1.15 is untested",
                    "Kubernetes 1.38 is untested",
                    "prevents a rollback",
                    "Backup:",
                ],
            )
            .await;
            let machine = world.machine("cp-1");
            world
                .until(30, "cp-1 is upgraded", || {
                    machine.system().version == "v1.15.0"
                })
                .await;
            machine.reconfigure(machine.config() + FUTURE, ApplyMode::Now);
            world.up_to_date("VersionsMatch").await;
            world.create_patch(
                "later",
                "controlplane",
                &json!({"machine": {"sysctls": {"vm.swappiness": "7"}}}),
            );
            world.settle().await;
            for part in [FUTURE, "kubelet:v1.38.0", "vm.swappiness"] {
                assert!(machine.config().contains(part), "{part}");
            }
        });
    }
}

#[test]
fn an_unknown_talos_target_does_not_block_a_kubernetes_patch_release() {
    super::scenario(Single, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v2.0.0"}}));
        world.up_to_date("UnknownVersion").await;
        world
            .types("kubectl ichor upgrade --kubernetes v1.36.4")
            .await;
        world
            .until(20, "the kubelet is upgraded", || {
                world.machine("cp-1").config().contains("kubelet:v1.36.4")
            })
            .await;
        world.up_to_date("UnknownVersion").await;
        assert_eq!(world.calls("Upgrade"), [""; 0]);
    });
}

/// Requests a Kubernetes patch release beside a blocked Talos target, for which `reason` is already reported.
async fn reported(world: &World, reason: &str, rules_version: i32) {
    world.edit_cluster(json!({"talos": {"version": "v2.0.0"}}));
    world.up_to_date("UnknownVersion").await;
    world.stop_agents();
    world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
    let cluster = world.cluster();
    let mut conditions = cluster["status"]["conditions"].as_array().unwrap().clone();
    let condition = conditions
        .iter_mut()
        .find(|c| c["type"] == "UpToDate")
        .unwrap();
    condition["reason"] = json!(reason);
    condition["observedGeneration"] = cluster["metadata"]["generation"].clone();
    world.edit(
        CLUSTER,
        "demo",
        json!({"status": {"conditions": conditions}}),
    );
    unmark(world, rules_version);
    world.start_agents(BySamePod);
    clock::minutes(20).await;
}

#[test]
fn a_kubernetes_patch_release_starts_after_a_passing_blocker() {
    super::scenario(Single, async |world| {
        reported(world, "MachineUnknown", 5).await;
        assert!(world.machine("cp-1").config().contains("kubelet:v1.36.4"));
    });
}

#[test]
fn a_kubernetes_patch_release_that_12f40bf1_blocked_waits_for_a_resume() {
    for reason in ["UnknownVersion", "InstallerMismatch"] {
        super::scenario(Single, async |world| {
            reported(world, reason, 2).await;
            assert_eq!(world.calls("ApplyConfiguration"), [""; 0]);
            world.follow_advice("IchorUpgraded").await;
            clock::minutes(20).await;
            assert!(world.machine("cp-1").config().contains("kubelet:v1.36.4"));
        });
    }
}

#[test]
fn a_feature_gate_that_1_38_removes_stops_the_upgrade_before_any_change() {
    super::scenario(Single, async |world| {
        world.edit_cluster(
            json!({"talos": {"version": "v1.15.0"}, "kubernetes": {"version": "v1.37.0"}}),
        );
        let gate =
            json!({"machine": {"kubelet": {"extraConfig": {"featureGates": {"NodeSwap": true}}}}});
        world.create_patch("swap", "controlplane", &gate);
        world.settle().await;
        world.edit_cluster(
            json!({"upgrades": {"via": {"talos": ["v1.15.0"], "kubernetes": ["v1.38.0"]}}}),
        );
        let later = "kubectl ichor plan upgrade --talos v1.16.0 --kubernetes v1.39.0";
        prints(world, later, 0, &["feature gates (in patches: NodeSwap)"]).await;
        world.edit_cluster(json!({"kubernetes": {"version": "v1.38.0"}}));
        let message = world.up_to_date("UpgradeStalled").await;
        assert_mentions(&message, &["kubelet feature gate NodeSwap"]);
        assert!(!world.machine("cp-1").config().contains("v1.38.0"));
        delete(world, PATCH, "swap");
        world.up_to_date("VersionsMatch").await;
    });
}

#[test]
fn a_retired_driver_stops_the_upgrade_until_its_swap() {
    on_workers(1, async |world| {
        set_extension(world, "worker-1", "nonfree-kmod-nvidia-lts");
        clock::minutes(10).await;
        world.settle().await;
        let reboots = world.calls("Reboot").len();
        world.edit_cluster(json!({"talos": {"version": "v1.15.0"}}));
        let message = world.up_to_date("ExtensionMissing").await;
        clock::minutes(5).await;
        assert_eq!(world.calls("Reboot").len(), reboots);
        assert_mentions(&message, &["--replace nonfree-kmod-nvidia-lts"]);
        set_extension(world, "worker-1", "nvidia-open-gpu-kernel-modules-lts");
        world.up_to_date("VersionsMatch").await;
        assert_eq!(world.calls("Reboot")[reboots..], ["cp-1", "worker-1"]);
        let listed = world.types("kubectl ichor extensions list").await;
        assert!(
            listed.contains("nvidia-open-gpu") && !listed.contains("nonfree"),
            "{listed}"
        );
    });
}

#[test]
fn replace_wipes_nothing_while_talos_rejects_the_join_configuration() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.15.0"}}));
        world.settle().await;
        let provide = |rest: &str| {
            let future = format!("---\napiVersion: v1alpha1\nkind: FutureConfig\n{rest}\n");
            let text = world.sim.configuration(Role::Worker) + &future;
            put_secret(
                world,
                "configuration",
                "configuration",
                "worker.yaml",
                &text,
            );
        };
        provide("invalid: true");
        clock::minutes(1).await;
        let parts = [
            "worker-2 rejects the join configuration in a dry run",
            "FutureConfig is invalid",
        ];
        prints(world, "kubectl ichor replace worker-2", 3, &parts).await;
        assert_eq!(world.calls("Reset"), [""; 0]);
        provide("enabled: true");
        clock::minutes(1).await;
        world.types("kubectl ichor replace worker-2").await;
        assert_eq!(world.calls("Reset"), ["worker-2"]);
    });
}
