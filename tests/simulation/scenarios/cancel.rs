//! `cancel` ends an operation, a removal or a join.

use serde_json::{Value, json};

use super::closed_window;
use super::steps::{
    assert_unchanged, managed_again, prints, put_secret, remove_blocked, with_workers,
    without_workers,
};
use crate::api::resources::MACHINE;
use crate::clock;

#[test]
fn a_name_is_needed_only_if_several_changes_are_unfinished() {
    with_workers(async |world| {
        prints(world, "kubectl ichor cancel", 1, &["no matching change"]).await;
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        let upgrade = world.operation_with("WindowClosed").await;
        let before = world.object(MACHINE, "worker-1").unwrap();
        remove_blocked(world, "worker-1").await;
        prints(
            world,
            "kubectl ichor cancel",
            2,
            &[upgrade.name(), "tm/worker-1"],
        )
        .await;
        prints(
            world,
            "kubectl ichor cancel worker-2",
            1,
            &["other machines", upgrade.name()],
        )
        .await;
        world
            .types("kubectl ichor cancel worker-1 --context editor")
            .await;
        managed_again(world, &before).await;
        world.types("kubectl ichor cancel --dry-run=server").await;
        assert_eq!(world.run_on_terminal(&["cancel"], "n\n").await.code, 1);
        assert!(!world.unfinished_operations()[0].is_deleted());
        world.types("kubectl ichor cancel --context editor").await;
        world.up_to_date("UpgradeCanceled").await;
        assert_unchanged(world);
    });
}

#[test]
fn a_canceled_join_sends_no_configuration() {
    without_workers(async |world| {
        put_secret(world, "configuration", "configuration", "other", "");
        world.declare("cp-4", false);
        clock::minutes(1).await;
        prints(world, "kubectl ichor approve cp-4", 4, &["cp-4"]).await;
        world.types("kubectl ichor cancel cp-4").await;
        let base = world.sim.configuration(world.machine("cp-4").role);
        put_secret(
            world,
            "configuration",
            "configuration",
            "controlplane.yaml",
            &base,
        );
        clock::minutes(5).await;
        assert_eq!(
            world.object(MACHINE, "cp-4").unwrap()["spec"]["join"],
            Value::Null
        );
        assert_unchanged(world);

        world.edit(MACHINE, "cp-4", json!({"spec": {"join": "Any"}}));
        world.machine_with("cp-4", "Joining", "CatchingUp").await;
        prints(
            world,
            "kubectl ichor cancel cp-4",
            3,
            &["kubectl ichor remove cp-4"],
        )
        .await;
    });
}
