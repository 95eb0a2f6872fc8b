//! Only recovery or a user's consent ends damage, and the record names the change that caused it.

use serde_json::{Value, json};

use super::{BAD, broken_pods, configured_with, kubelet, rolled_back, upgrade, with_network_check};
use crate::api::resources::{MACHINE, OPERATION, PATCH};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::alerts::{alerts, set_check};
use crate::scenarios::steps::{bind_local_volume, delete, on_workers, orphan_osd, prints};
use crate::world::Topology::AllPurpose;
use crate::world::World;

fn sysctl(key: &str) -> Value {
    json!({"machine": {"sysctls": {key: "1"}}})
}

fn record(world: &World, name: &str) -> Value {
    world.object(MACHINE, name).unwrap()["status"]["recovery"].clone()
}

/// Applies the patch `bad`, whose `part` breaks the pod network. Returns the damaged machine.
pub async fn damage(world: &World, target: &str, part: &'static str, patch: &Value) -> String {
    world.faults().network_fails_with = Some(part);
    world.create_patch("bad", target, patch);
    let canary = || world.sim.nodes().iter().find(|m| world.is_harmed(m));
    world
        .until(10, "a machine has the patch", || canary().is_some())
        .await;
    clock::minutes(4).await;
    canary().unwrap().name.clone()
}

async fn undo(world: &World) {
    delete(world, PATCH, "bad");
    world.settle().await;
    assert_eq!(broken_pods(world), 0);
}

#[test]
fn a_failed_pod_is_a_loss() {
    on_workers(2, async |world| {
        world.faults().rejects_pods = true;
        damage(world, "worker", "max-pods", &kubelet("max-pods")).await;
        clock::minutes(8).await;
        assert_eq!(configured_with(world, "max-pods"), 1);
        world.follow_advice("NotRecovered").await;
        world.settle().await;
    });
}

#[test]
fn a_control_plane_proves_no_live_value_for_workers() {
    on_workers(3, async |world| {
        world.faults().spares_control_planes = true;
        world.create_patch("first", "cp-1", &sysctl("user.bad"));
        world.settle().await;
        damage(world, "worker", "user.bad", &sysctl("user.bad")).await;
        assert_eq!(broken_pods(world), 1);
        undo(world).await;
    });
}

#[test]
fn a_power_cycle_of_the_damaged_canary_releases_nothing() {
    let at_boot = json!({"machine": {"env": {"BOOT_bad": "1"}}});
    for (part, patch) in [("user.bad", sysctl("user.bad")), ("BOOT_bad", at_boot)] {
        on_workers(2, async |world| {
            world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
            let canary = damage(world, "worker", part, &patch).await;
            world.cut_power(&canary).await;
            clock::minutes(7).await;
            assert_eq!(configured_with(world, part), 1);
            world.restore_power(&canary).await;
            clock::minutes(3).await;
            undo(world).await;
        });
    }
}

#[test]
fn a_power_cycle_of_a_damaged_control_plane_releases_nothing() {
    with_network_check(AllPurpose, async |world| {
        let canary = damage(world, "controlplane", "user.bad", &sysctl("user.bad")).await;
        world.cut_power(&canary).await;
        clock::minutes(3).await;
        world.restore_power(&canary).await;
        clock::minutes(3).await;
        assert_eq!(configured_with(world, "user.bad"), 1);
        undo(world).await;
    });
}

#[test]
fn withdrawing_the_approval_of_the_damaged_canary_releases_nothing() {
    for (part, patch) in [
        ("user.bad", sysctl("user.bad")),
        ("max-pods", kubelet("max-pods")),
    ] {
        on_workers(3, async |world| {
            let canary = damage(world, "worker", part, &patch).await;
            let withdraw = json!({"spec": {"approved": false}});
            world
                .types(&format!(
                    "kubectl patch tm {canary} -p '{withdraw}' --context editor"
                ))
                .await;
            clock::minutes(8).await;
            assert_eq!(configured_with(world, part), 1);
            world.follow_advice("NotRecovered").await;
            world
                .until(20, "the patch is undone", || {
                    configured_with(world, part) == 0
                })
                .await;
        });
    }
}

#[test]
fn a_change_stays_unproven_while_its_node_is_down() {
    on_workers(2, async |world| {
        world.create_patch("good", "worker-1", &sysctl("user.good"));
        world.settle().await;
        world.cut_power("worker-1").await;
        clock::minutes(8).await;
        world.restore_power("worker-1").await;
        clock::minutes(3).await;
        assert!(!record(world, "worker-1").is_null());
        world
            .until(6, "the change is proven", || {
                record(world, "worker-1").is_null()
            })
            .await;
    });
}

#[test]
fn a_later_change_does_not_block_the_rollback_of_an_unproven_upgrade() {
    for is_patch in [true, false] {
        on_workers(1, async |world| {
            set_check(world, true);
            world.create(
                OPERATION,
                "up",
                json!({"upgrade": {"talos": BAD, "target": {"role": "worker"}}}),
            );
            world.end_of("up").await;
            if is_patch {
                world.create_patch("harmless", "worker", &kubelet("max-pods"));
            } else {
                world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
            }
            world.settle().await;
            set_check(world, false);
            clock::minutes(2).await;
            world.types("kubectl ichor rollback worker-1").await;
            rolled_back(world).await;
        });
    }
}

#[test]
fn a_harmless_patch_does_not_join_an_existing_loss() {
    on_workers(2, async |world| {
        let canary = damage(world, "worker", "max-pods", &kubelet("max-pods")).await;
        world.create_patch("harmless", "worker", &kubelet("pod-max-pids"));
        clock::minutes(7).await;
        world.edit_cluster(json!({"rollout": {"paused": true}}));
        let edited = kubelet("pod-max-pids").to_string().replace("99", "98");
        world.edit(PATCH, "harmless", json!({"spec": {"patch": edited}}));
        clock::minutes(5).await;
        assert_eq!(world.trials(), [canary.as_str(); 2]);
        assert!(
            world
                .follow_advice("NotRecovered")
                .await
                .contains("undo tcp/bad")
        );
        world
            .until(10, "the patch is undone", || broken_pods(world) == 0)
            .await;
    });
}

#[test]
fn the_next_release_waits_for_a_check_that_has_passed_since_the_last_one() {
    with_network_check(AllPurpose, async |world| {
        set_check(world, true);
        world.edit_cluster(json!({"rollout": {"delay": "2m"}}));
        upgrade(world, BAD);
        world.operation_with("Delay").await;
        clock::seconds(2).await;
        set_check(world, false);
        clock::minutes(3).await;
        upgrade(world, "v1.14.3");
        clock::minutes(3).await;
        assert_eq!(world.calls("Upgrade").len(), 1);
        alerts(world, "NotRecovered").await;
        assert_eq!(world.calls("Upgrade").len(), 1);
        prints(world, "kubectl ichor why", 4, &["ichor undo"]).await;
        for reason in ["NotRecovered", "HealthCheckFailed"] {
            assert!(!world.follow_advice(reason).await.contains("undo"));
        }
        set_check(world, true);
        world.settle().await;
    });
}

#[test]
fn a_patch_ignores_the_osd_of_a_node_that_was_deleted_without_ichor() {
    on_workers(1, async |world| {
        orphan_osd(world);
        world.create_patch("good", "worker", &kubelet("max-pods"));
        world
            .until(8, "the trial runs", || !world.trials().is_empty())
            .await;
    });
}

#[test]
fn a_damaged_canary_that_is_being_removed_proves_nothing() {
    on_workers(4, async |world| {
        let canary = damage(world, "worker", "user.bad", &sysctl("user.bad")).await;
        bind_local_volume(world, &canary);
        remove(world, &canary);
        clock::minutes(8).await;
        assert_eq!(configured_with(world, "user.bad"), 2);
    });
}

#[test]
fn a_live_value_is_a_possible_cause_on_every_unproven_machine() {
    on_workers(2, async |world| {
        world.create_patch("first", "worker-1", &sysctl("user.later"));
        world.types("kubectl ichor reboot worker-2 -w").await;
        world.settle().await;
        world.create_patch("second", "worker-2", &sysctl("user.later"));
        world.settle().await;
        assert_eq!(
            record(world, "worker-2")["entries"],
            json!(["machine.sysctls[user.later]"])
        );
    });
}
