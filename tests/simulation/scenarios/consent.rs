//! A request applies only to the situation in which it was made.

use ichor_api::names;
use serde_json::{Value, json};

use super::operations::until_complete;
use super::steps::{
    adopt_spare, assert_unchanged, blocked, changes, condition, free, left_as, managed_again,
    on_workers, prints, protect, voters, with_workers, without_workers,
};
use crate::api::resources::{CLUSTER, MACHINE, OPERATION};
use crate::cases::procedures::{reboot, remove};
use crate::clock;
use crate::world::Resumed::{ByAnotherPod, BySamePod};
use crate::world::World;

fn shutdown() -> Value {
    json!({"node": {"machineRef": {"name": "worker-1"}, "action": "Shutdown"}})
}

async fn fails_without_a_call(world: &World) {
    world.start_agents(ByAnotherPod);
    assert!(world.end_of("old").await.starts_with("Failed"));
    assert_eq!(world.recorded_calls(), []);
}

#[test]
fn a_queued_shutdown_expires_after_a_power_failure() {
    on_workers(2, async |world| {
        world.stop_agents();
        world.create(OPERATION, "old", shutdown());
        world.cut_power("worker-1").await;
        clock::minutes(1).await;
        world.restore_power("worker-1").await;
        fails_without_a_call(world).await;
    });
}

fn stays_declined(spec: Value) {
    on_workers(2, async |world| {
        world.stop_agents();
        world.create(OPERATION, "old", spec);
        left_as(world, OPERATION, "old", "NotActedOn");
        fails_without_a_call(world).await;
    });
}

#[test]
fn an_operation_that_an_earlier_release_declined_never_starts() {
    stays_declined(shutdown());
}

/// Earlier releases admitted any image without `override`.
#[test]
fn an_upgrade_that_an_earlier_release_declined_never_starts() {
    stays_declined(json!({"upgrade": {"talos": "v1.14.2", "target": {"role": "worker"}}}));
}

/// Stops the agents for longer than consent lasts.
async fn restart_much_later(world: &World) {
    world.stop_agents();
    clock::minutes(65).await;
    world.start_agents(BySamePod);
}

#[test]
fn the_blocked_time_of_a_reboot_survives_an_agent_restart() {
    on_workers(2, async |world| {
        protect(world, "worker-1").await;
        reboot(world, "blocked", "worker-1");
        let recorded = || world.object(OPERATION, "blocked").unwrap()["status"].clone();
        world
            .until(5, "the reboot is blocked", || {
                !recorded()["blockedSince"].is_null()
            })
            .await;
        restart_much_later(world).await;
        free(world, "worker-1");
        world
            .until(5, "the reboot pauses", || recorded()["phase"] == "Paused")
            .await;
        assert_unchanged(world);
        world.types("kubectl ichor resume blocked").await;
        until_complete(world, "blocked").await;
    });
}

#[test]
fn the_blocked_time_of_a_removal_survives_an_agent_restart() {
    without_workers(async |world| {
        let before = world.object(MACHINE, "cp-3").unwrap();
        remove(world, "cp-3");
        blocked(world, "cp-3", "BelowDeclaredCount").await;
        restart_much_later(world).await;
        // With a replacement, no rule blocks the removal any longer.
        adopt_spare(world).await;
        blocked(world, "cp-3", "Held").await;
        assert_unchanged(world);
        world.annotate(MACHINE, "cp-3", names::CANCEL_REMOVAL, "true");
        managed_again(world, &before).await;
    });
}

#[test]
fn a_power_failure_holds_only_work_that_was_pending() {
    with_workers(async |world| {
        let power_failure = async || {
            world.stop_agents();
            for name in voters(world) {
                world.machine(&name).power_cycle().await;
            }
            clock::minutes(2).await;
            world.start_agents(BySamePod);
        };
        power_failure().await;
        clock::minutes(2).await;
        assert_ne!(world.cluster().condition("Restored")["status"], "True");

        remove(world, "worker-1");
        world.stop_at("after-cordon").await;
        power_failure().await;
        condition(
            world,
            CLUSTER,
            "demo",
            ["Restored", "True", "AllControlPlanesRebooted"],
            "",
        )
        .await;
        blocked(world, "worker-1", "Restored").await;
        assert_unchanged(world);
        prints(
            world,
            "kubectl ichor why",
            4,
            &["kubectl ichor resume tcl/demo"],
        )
        .await;
        world.types("kubectl ichor resume tcl/demo").await;
        condition(
            world,
            CLUSTER,
            "demo",
            ["Restored", "False", "Acknowledged"],
            "",
        )
        .await;
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}

#[test]
fn only_a_long_power_failure_holds_an_upgrade_that_waits_for_its_window() {
    super::steps::on_workers(0, async |world| {
        world.edit_cluster(
            serde_json::json!({"rollout": super::closed_window(), "talos": {"version": "v1.14.2"}}),
        );
        world.operation_with("WindowClosed").await;
        for (minutes, code, reason) in [(5, 0, "WindowClosed"), (20, 4, "AllControlPlanesRebooted")]
        {
            world.cut_power("cp-1").await;
            clock::minutes(minutes).await;
            world.restore_power("cp-1").await;
            clock::minutes(3).await;
            prints(world, "kubectl ichor why", code, &[reason]).await;
        }
    });
}
