//! Versions that are newer than this release of Ichor.

use ichor_fake_talos::TalosVersion::V1_14;
use ichor_talos::ApplyMode;
use serde_json::json;

use super::configuration::fixture::on_cluster;
use super::steps::{prints, unmark};
use crate::api::resources::CLUSTER;
use crate::clock;
use crate::world::Resumed::BySamePod;
use crate::world::Topology::{AllPurpose, Single};
use crate::world::World;

#[test]
fn one_annotation_and_one_edit_reach_the_next_versions_and_keep_an_unknown_document() {
    const FUTURE: &str = "---\napiVersion: v1alpha1\nkind: FutureConfig\nenabled: true\n";
    for topology in [Single, AllPurpose] {
        on_cluster(topology, 0, V1_14, async |world| {
            world.edit_cluster(json!({
                "talos": {"version": "v1.15.0"}, "kubernetes": {"version": "v1.38.0"},
                "upgrades": {"via": {"kubernetes": ["v1.37.0"]}, "backup": "Skip"},
            }));
            world.up_to_date("UnknownVersion").await;
            clock::minutes(3).await;
            prints(
                world,
                "kubectl ichor plan upgrade",
                4,
                &["allow-untested=v1.15", "needs Talos 1.15"],
            )
            .await;
            world.follow_advice("UnknownVersion").await;
            prints(
                world,
                "kubectl ichor plan upgrade",
                0,
                &[
                    "Talos version is untested",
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
            assert!(
                world.cluster()["status"]["audit"]
                    .to_string()
                    .contains("untested Talos v1.15")
            );
        });
    }
}

#[test]
fn an_unknown_talos_target_does_not_block_a_kubernetes_patch_release() {
    super::scenario(Single, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.15.0"}}));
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
    world.edit_cluster(json!({"talos": {"version": "v1.15.0"}}));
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
