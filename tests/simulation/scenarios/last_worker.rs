//! The rule `last-worker` under `schedulable: auto`, with tainted control planes.

use ichor_api::names;
use serde_json::json;

use super::operations::{cancel, until_reason};
use super::steps::{assert_unchanged, changes, planned, prints, with_workers};
use crate::api::resources::{MACHINE, NODE, OPERATION};
use crate::api::{User, text};
use crate::clock;
use crate::world::World;

const RULE: &str = "last-worker";

async fn verdict(world: &World, arguments: &str) -> String {
    let (code, check) = planned(world, arguments, RULE).await;
    format!("{} {code}", text(&check["verdict"]))
}

async fn cordon_other(world: &World) {
    assert_eq!(
        verdict(world, "remove worker-1 --context editor").await,
        "Proceed 0"
    );
    world.edit(NODE, "worker-2", json!({"spec": {"unschedulable": true}}));
    clock::seconds(70).await;
    assert_eq!(
        verdict(world, "remove worker-1 --context editor").await,
        "Refuse 3"
    );
}

#[test]
fn shutting_down_the_last_available_worker_requires_override() {
    with_workers(async |world| {
        cordon_other(world).await;
        // The verb is not enough: an administrator must also pass --allow-downtime.
        assert_eq!(verdict(world, "shutdown worker-1").await, "Refuse 3");
        prints(
            world,
            "kubectl ichor shutdown worker-1",
            3,
            &["--allow-downtime"],
        )
        .await;
        let node = json!({"machineRef": {"name": "worker-1"}, "action": "Shutdown"});
        world
            .submit(User::Admin, OPERATION, "direct", json!({"node": node}))
            .await
            .unwrap();
        until_reason(world, "direct", "LastWorker").await;
        cancel(world, "direct").await;
        prints(
            world,
            "kubectl ichor shutdown worker-1 --allow-downtime --context editor",
            3,
            &["override"],
        )
        .await;
        assert_unchanged(world);
        world
            .types("kubectl ichor shutdown worker-1 --allow-downtime -w")
            .await;
        assert_eq!(changes(world), ["Shutdown of worker-1"]);
    });
}

#[test]
fn the_last_available_worker_is_removed_only_once_a_control_plane_accepts_pods() {
    with_workers(async |world| {
        cordon_other(world).await;
        let command = "kubectl ichor remove worker-1 --context editor";
        prints(world, command, 3, &[]).await;
        world.annotate(MACHINE, "worker-1", names::ALLOW_DELETE, "true");
        prints(
            world,
            "kubectl delete tm worker-1 --context editor",
            1,
            &["[rule: last-worker]"],
        )
        .await;
        // Admission waives the rule for an administrator, and the plan predicts that.
        assert_eq!(verdict(world, "remove worker-1").await, "Proceed 0");
        world
            .types("kubectl delete tm worker-1 --dry-run=server")
            .await;
        assert!(!world.object(MACHINE, "worker-1").unwrap().is_deleted());

        world.edit(NODE, "cp-1", json!({"spec": {"taints": null}}));
        clock::seconds(70).await;
        world.types(command).await;
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}
