//! The commands that add, reset and roll back a machine, against the real controllers.

use serde_json::json;

use super::scenario;
use super::steps::{
    assert_mentions, assert_unchanged, blocked, delete, fail_requests, healthy, voters,
    with_workers, without_workers,
};
use crate::api::RequestFault;
use crate::api::resources::MACHINE;
use crate::world::Topology::{Dedicated, Single};

#[test]
fn add_joins_a_machine_only_with_a_confirmed_fingerprint_and_survives_a_lost_response() {
    scenario(Single, async |world| {
        let address = world.machine("worker-4").address();
        let add = format!("add worker-4 --address {address} --role worker --label rack=a");
        let words: Vec<_> = add.split(' ').collect();
        assert_eq!(world.run_on_terminal(&words, "n\n").await.code, 1);
        let unconfirmed = world.run_unconfirmed(&words).await;
        assert_eq!(unconfirmed.code, 2);
        assert_mentions(&unconfirmed.stderr, &["add --yes"]);
        for version in world
            .versions(MACHINE)
            .iter()
            .filter(|m| m.name() == "worker-4")
        {
            assert!(version["spec"]["approved"] != true && version["spec"]["join"].is_null());
        }
        assert_unchanged(world);
        delete(world, MACHINE, "worker-4");
        world.gone(MACHINE, "worker-4").await;

        let creation = ["POST .*/talosmachines"];
        let lost = fail_requests(world, &creation, RequestFault::StatusAfterEffect(504), 2);
        let line = format!("kubectl ichor {add}");
        assert_mentions(
            &world.types(&line).await,
            &["worker-4 has joined the cluster.\n"],
        );
        let machine = world.object(MACHINE, "worker-4").unwrap();
        assert_eq!(machine["spec"]["nodeName"], "worker-4");
        assert_eq!(machine["metadata"]["labels"]["rack"], "a");
        assert_mentions(
            &world.types(&line).await,
            &["already exists", "already approved"],
        );
        assert_eq!(lost(), 1);
    });
}

#[test]
fn advice_to_add_a_control_plane_unblocks_a_reset() {
    without_workers(async |world| {
        world.types("kubectl ichor reset cp-1 --queue").await;
        blocked(world, "cp-1", "BelowDeclaredCount").await;
        let advice = world.follow_advice("BelowDeclaredCount").await;
        assert!(advice.starts_with("kubectl ichor add "), "{advice}");
        let reset = world.unfinished_operations().remove(0);
        assert!(world.end_of(reset.name()).await.starts_with("Complete"));
        assert_eq!(voters(world), ["cp-2", "cp-3", "cp-4"]);
    });
}

#[test]
fn reset_wipes_once_and_the_machine_can_join_again() {
    with_workers(async |world| {
        world.types("kubectl ichor reset worker-1 -w").await;
        let machine = world.object(MACHINE, "worker-1").unwrap();
        assert_ne!(machine["spec"]["approved"], true);
        let again = world.run_command("kubectl ichor reset worker-1").await;
        assert_eq!(again.code, 3);
        world.types("kubectl ichor approve worker-1").await;
        healthy(world, "worker-1").await;
        assert_eq!(world.calls("Reset"), ["worker-1"]);
    });
}

#[test]
fn rollback_returns_the_selected_machines_once() {
    scenario(Dedicated, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.settle().await;
        world.types("kubectl ichor rollback worker-2").await;
        let attached = world.types("kubectl ichor rollback worker-2 -w").await;
        assert_mentions(&attached, &["already exists"]);
        let again = world.run_command("kubectl ichor rollback worker-2").await;
        assert_eq!(again.code, 3);
        let preview = world.types("kubectl ichor rollback --role worker -w").await;
        assert!(
            preview.starts_with("worker-1, worker-3 will return"),
            "{preview}"
        );
        let version = |name| world.machine(name).system().version;
        assert_eq!(
            ["worker-1", "worker-2", "worker-3"].map(version),
            ["v1.14.1"; 3]
        );
        assert_eq!(version("cp-1"), "v1.14.2");
        assert_eq!(world.calls("Upgrade").len(), 9);
    });
}

#[test]
fn advice_for_a_lowered_target_rolls_the_machines_back() {
    scenario(Dedicated, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.settle().await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.1"}}));
        let is = |reason: &str| world.cluster().reason("UpToDate") == reason;
        world
            .until(5, "the target is too low", || is("Downgrade"))
            .await;
        let why = world.run_command("kubectl ichor why").await.text();
        let (_, advice) = why.split_once("undo that upgrade: ").expect(&why);
        world.types(advice.lines().next().unwrap()).await;
        world
            .until(60, "the rollback has finished", || is("VersionsMatch"))
            .await;
        world.settle().await;
        assert_eq!(world.calls("Upgrade").len(), 12);
    });
}
