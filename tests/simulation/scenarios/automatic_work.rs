//! Automatic work follows the current spec, and does not keep a Node cordoned without a bound.

use serde_json::json;

use super::alerts::clears;
use super::closed_window;
use super::operations::next_operation;
use super::steps::{free, holder, is_cordoned, on_workers, protect, without_workers};
use crate::api::resources::{OPERATION, PATCH};
use crate::clock;
use crate::world::World;

fn boot_patch(world: &World) {
    world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
    world.create_patch(
        "env",
        "worker-1",
        &json!({"machine": {"env": {"BOOT_a": "1"}}}),
    );
}

#[test]
fn a_waiting_reboot_ends_when_reboots_become_manual() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"rollout": closed_window()}));
        boot_patch(world);
        world.operation_with("WindowClosed").await;
        world.edit_cluster(
            json!({"configuration": {"reboots": "Manual"}, "rollout": {"windows": null}}),
        );
        clock::minutes(5).await;
        assert_eq!(world.calls("Reboot"), [""; 0]);
        assert!(world.unfinished_operations().is_empty());
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        world.settle().await;
    });
}

#[test]
fn a_corrected_patch_supersedes_the_failed_reboot() {
    without_workers(async |world| {
        let etcd =
            |value: &str| json!({"cluster": {"etcd": {"extraArgs": {"log-outputs": value}}}});
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        world.create_patch("etcd", "cp-3", &etcd("/BOOT_wrong"));
        world.reach("call-Reboot", "cp-3").await;
        let name = next_operation(world).await;
        world.machine("cp-3").etcd_stop();
        world.reach("call-Reboot", "cp-3").await;
        world.machine("cp-3").etcd_start();
        assert!(world.end_of(&name).await.starts_with("Failed"));
        clock::minutes(5).await;
        world.edit(
            PATCH,
            "etcd",
            json!({"spec": {"patch": etcd("/BOOT_right").to_string()}}),
        );
        world.settle().await;
        assert!(world.booted_config("cp-3").contains("BOOT_right"));
        clears(world).await;
    });
}

#[test]
fn a_blocked_drain_is_given_up_and_retried_when_its_budget_changes() {
    on_workers(2, async |world| {
        protect(world, "worker-1").await;
        boot_patch(world);
        world.operation_with("DrainFailed").await;
        clock::minutes(32).await;
        for _ in 0..10 {
            assert!(!is_cordoned(world, "worker-1") && holder(world).is_empty());
            clock::seconds(20).await;
        }
        assert_eq!(world.why().await.0, 4);
        free(world, "worker-1");
        world.settle().await;
    });
}

#[test]
fn patch_releases_of_an_unknown_talos_version_are_installed() {
    on_workers(0, async |world| {
        let machine = world.machine("cp-1");
        machine.edit_system(|system| "v1.99.0".clone_into(&mut system.version));
        machine.power_cycle().await;
        clock::minutes(5).await;
        world.edit_cluster(
            json!({"talos": {"version": "v1.99.1"}, "kubernetes": {"version": "v1.36.4"}}),
        );
        world.settle().await;
        world.edit_cluster(json!({"kubernetes": {"version": "v1.37.0"}}));
        world.up_to_date("UnsupportedPair").await;
    });
}

#[test]
fn an_upgrade_that_2a6af6d_paused_waits_for_a_resume() {
    without_workers(async |world| {
        world.machine("cp-1").break_image(Some("v1.36.4"));
        world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
        let paused = world.operation_with("ComponentNotReady").await;
        world.stop_agents();
        super::steps::unmark(world, 0);
        world.edit(
            OPERATION,
            paused.name(),
            json!({"status": {"rulesVersion": null}}),
        );
        world.start_agents(crate::world::Resumed::ByAnotherPod);
        world.machine("cp-1").break_image(None);
        clock::minutes(5).await;
        assert_eq!(world.calls("ApplyConfiguration"), ["cp-1"]);
        world.follow_advice("IchorUpgraded").await;
        world.settle().await;
    });
}
