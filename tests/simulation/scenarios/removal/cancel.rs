//! Canceling and holding a removal.

use std::time::Duration;

use ichor_agent::Settings;
use ichor_api::names;
use ichor_api::names::{ALLOW_DELETE, CANCEL_REMOVAL, CONTINUE_REMOVAL};
use ichor_fake_talos::SimOptions;
use ichor_talos::Stage;
use serde_json::{Value, json};

use super::{
    assert_mentions, blocked, changes, free, is_cordoned, join_spare, machine, managed_again,
    removal, removal_with, remove_blocked, stays, unlocked,
};
use crate::api::resources::{MACHINE, NODE};
use crate::cases::procedures::remove;
use crate::scenarios::steps::{advises, assert_unchanged, prints};
use crate::world::Resumed::BySamePod;

#[test]
fn canceled_removal_preserves_an_external_cordon() {
    removal(1, async |world| {
        let before = machine(world, "worker-1");
        world.edit(NODE, "worker-1", json!({"spec": {"unschedulable": true}}));
        remove_blocked(world, "worker-1").await;
        world.annotate(MACHINE, "worker-1", CANCEL_REMOVAL, "true");
        managed_again(world, &before).await;
        assert!(is_cordoned(world, "worker-1"));
    });
}

#[test]
fn removing_allow_delete_holds_the_removal_until_it_is_restored() {
    removal(1, async |world| {
        remove_blocked(world, "worker-1").await;
        world.annotate(MACHINE, "worker-1", ALLOW_DELETE, Value::Null);
        assert_mentions(&blocked(world, "worker-1", "Held").await, &[ALLOW_DELETE]);
        unlocked(world).await;
        free(world, "worker-1");
        stays("nothing is sent, and the Node is cordoned", || {
            changes(world).is_empty() && is_cordoned(world, "worker-1")
        })
        .await;
        world.annotate(MACHINE, "worker-1", ALLOW_DELETE, "true");
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn removal_blocked_for_an_hour_must_be_requested_again() {
    let sooner = |_: &mut SimOptions, settings: &mut Settings| {
        settings.hold_after = Duration::from_mins(3);
    };
    removal_with(0, sooner, async |world| {
        remove(world, "cp-3");
        blocked(world, "cp-3", "BelowDeclaredCount").await;
        assert_mentions(&blocked(world, "cp-3", "Held").await, &["confirmed again"]);
        advises(world, "why", "ichor cancel").await;
        let is_held =
            || machine(world, "cp-3").reason("Removal") == "Held" && changes(world).is_empty();
        join_spare(world).await;
        stays("a fourth control plane does not end the hold", is_held).await;
        world.annotate(MACHINE, "cp-3", CONTINUE_REMOVAL, "true");
        stays("a wrong token is ignored", is_held).await;
        world.types("kubectl ichor remove cp-3").await;
        world.gone(MACHINE, "cp-3").await;
    });
}

#[test]
fn plugin_writes_nothing_for_a_blocked_removal_without_wait() {
    removal(0, async |world| {
        let is_untouched = || {
            let object = machine(world, "cp-3");
            !object.is_deleted() && object["metadata"]["annotations"][ALLOW_DELETE].is_null()
        };
        // There is no terminal to prompt on.
        let asked = world.run_unconfirmed(&["remove", "cp-3"]).await;
        assert_eq!(asked.code, 2, "{asked:?}");
        assert!(is_untouched());
        let plan = world.run_command("kubectl ichor plan remove cp-3").await;
        assert_eq!(plan.code, 4);
        assert_mentions(&plan.stdout, &["spec.controlPlane.count is 3"]);
        assert_eq!(world.run_command("kubectl ichor remove cp-3").await.code, 4);
        assert!(is_untouched());

        world.types("kubectl ichor remove cp-3 --queue").await;
        blocked(world, "cp-3", "BelowDeclaredCount").await;
        let plan = world
            .run_command("kubectl ichor plan remove cp-2 -o json")
            .await;
        assert_eq!(plan.code, 3);
        let plan: Value = serde_json::from_str(&plan.stdout).unwrap();
        assert_eq!(plan["verdict"], "Refuse");

        tokio::join!(
            world.types("kubectl ichor status cp-3 -w"),
            join_spare(world)
        );
        world.gone(MACHINE, "cp-3").await;
    });
}

#[test]
fn cancel_before_the_leave_restores_the_node() {
    removal(0, async |world| {
        join_spare(world).await;
        let before = machine(world, "cp-3");
        remove_blocked(world, "cp-3").await;
        let marks = || {
            let node = world.object(NODE, "cp-3").unwrap();
            let is_annotated = !node["metadata"]["annotations"][names::CORDONED_BY].is_null();
            [
                is_cordoned(world, "cp-3"),
                is_annotated,
                node.condition("DrainInProgress")["status"] == "True",
            ]
        };
        assert_eq!(marks(), [true; 3]);
        world.types("kubectl ichor cancel cp-3").await;
        managed_again(world, &before).await;
        unlocked(world).await;
        assert_eq!(marks(), [false; 3]);
        assert_unchanged(world);
    });
}

#[test]
fn removal_cannot_be_canceled_after_the_etcd_leave() {
    removal(0, async |world| {
        join_spare(world).await;
        remove(world, "cp-3");
        world.stop_at("after-leave-confirmed").await;
        prints(world, "kubectl ichor cancel cp-3", 3, &[]).await;
        // Admission allows these annotations, but the agent ignores them.
        world.annotate(MACHINE, "cp-3", CANCEL_REMOVAL, "true");
        world.annotate(MACHINE, "cp-3", ALLOW_DELETE, Value::Null);
        world.start_agents(BySamePod);
        world.gone(MACHINE, "cp-3").await;
        assert_eq!(
            changes(world),
            ["EtcdLeaveCluster of cp-3", "Reset of cp-3"]
        );
        assert_eq!(world.machine("cp-3").now().stage, Stage::Maintenance);
    });
}
