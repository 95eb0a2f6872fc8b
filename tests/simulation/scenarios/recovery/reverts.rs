//! The first command of every view undoes a bad release, and a consent names its risk.

use std::time::Duration;

use ichor_test_host::advice::first_command;
use serde_json::{Value, json};

use super::containment::damage;
use super::{BAD, GOOD, kubelet, rolled_back, upgrade, with_network_check};
use crate::api::RequestFault;
use crate::api::resources::{CLUSTER, HISTORY, OPERATION};
use crate::clock;
use crate::scenarios::alerts::set_check;
use crate::scenarios::closed_window;
use crate::scenarios::steps::{
    assert_mentions, break_network, end_request_faults, fail_requests, on_workers, prints,
    without_workers,
};
use crate::scenarios::undo::undo_last;
use crate::world::Topology::{AllPurpose, Single};
use crate::world::World;

async fn is_reverted(world: &World, undo: &str) {
    rolled_back(world).await;
    world.up_to_date("VersionsMatch").await;
    clock::minutes(1).await;
    let cluster = world.cluster();
    assert_eq!(cluster["spec"]["talos"]["version"], GOOD);
    assert_eq!(cluster["status"]["upgrade"]["hold"], Value::Null);
    world.types("kubectl ichor why").await;
    prints(world, undo, 0, &["Nothing is left to undo"]).await;
}

#[test]
fn the_first_command_of_every_view_restores_the_machines_and_the_spec() {
    for topology in [Single, AllPurpose] {
        with_network_check(topology, async |world| {
            break_network(world, Some(BAD));
            upgrade(world, BAD);
            let operation = world.operation_with("DaemonSetNotReady").await;
            let [canary] = world.calls("Upgrade").try_into().unwrap();
            let undo = format!("kubectl ichor undo {}", operation.name());
            for view in [
                "why",
                "why demo",
                "status",
                "upgrade -w",
                &format!("status {}", operation.name()),
                &format!("status {canary}"),
                &format!("why {canary}"),
            ] {
                let output = world.run_command(&format!("kubectl ichor {view}")).await;
                assert_eq!(first_command(&output.text()), Some(&*undo), "{view}");
            }
            let advice = &world.why().await.1[0]["advice"]["alternatives"][0];
            assert!(advice["risky"] == true && advice["command"].to_string().contains("--skip"));
            assert!(!operation["status"].to_string().contains("kubectl"));
            world.types(&format!("{undo} --context responder")).await;
            is_reverted(world, &undo).await;
            assert_eq!(world.calls("Upgrade"), [canary.as_str(); 2]);
        });
    }
}

#[test]
fn a_watch_offers_the_revert_before_the_upgrade_pauses() {
    without_workers(async |world| {
        break_network(world, Some(BAD));
        world
            .edit_cluster(json!({"talos": {"version": BAD}, "kubernetes": {"version": "v1.37.0"}}));
        let operation = world.operation_with("AwaitingDaemonSets").await;
        let undo = format!("kubectl ichor undo {}", operation.name());
        let output = world
            .run_for("kubectl ichor upgrade -w", Some(Duration::from_mins(4)))
            .await;
        assert_eq!(first_command(&output.stdout), Some(&*undo), "{output:?}");
        prints(
            world,
            &undo,
            0,
            &["spec.kubernetes.version will be set back"],
        )
        .await;
        clock::seconds(10).await;
        prints(world, &undo, 0, &["already exists"]).await;
        is_reverted(world, &undo).await;
        assert_ne!(world.cluster()["spec"]["kubernetes"]["version"], "v1.37.0");
    });
}

#[test]
fn a_completed_release_without_damage_is_reverted_past_a_failing_check() {
    without_workers(async |world| {
        set_check(world, true);
        upgrade(world, BAD);
        world.settle().await;
        clock::minutes(20).await;
        let undo = undo_last(world);
        set_check(world, false);
        clock::minutes(1).await;
        prints(world, &format!("{undo} --dry-run=server"), 0, &[GOOD]).await;
        prints(world, &format!("{undo} --context editor"), 3, &["override"]).await;
        assert!(
            world.unfinished_operations().is_empty()
                && world.cluster()["spec"]["talos"]["version"] == BAD
        );
        world
            .types(&format!("{undo} --ignore-checks --context responder"))
            .await;
        is_reverted(world, &undo).await;
    });
}

#[test]
fn the_revert_of_an_upgrade_that_has_not_begun_keeps_the_one_before() {
    for next in ["v1.14.3", "v1.19.0"] {
        on_workers(0, async |world| {
            upgrade(world, BAD);
            world.settle().await;
            world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": next}}));
            clock::minutes(2).await;
            let newest = world.run_on_terminal(&["undo"], "y\n").await;
            assert_eq!(newest.code, 0, "{newest:?}");
            assert_mentions(&newest.text(), &[&format!("undo talos-{BAD}")]);
            world.up_to_date("VersionsMatch").await;
            assert_eq!(world.cluster()["spec"]["talos"]["version"], BAD);
            assert_eq!(world.calls("Upgrade").len(), 1);
        });
    }
}

#[test]
fn the_revert_of_a_named_release_also_withdraws_the_next_one() {
    for next in ["v1.14.3", "v1.19.0"] {
        on_workers(0, async |world| {
            upgrade(world, BAD);
            world.settle().await;
            let undo = undo_last(world);
            world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": next}}));
            clock::minutes(2).await;
            prints(world, &undo, 0, &["Talos v1.14.1 to v1.14.2"]).await;
            is_reverted(world, &undo).await;
            assert_eq!(world.calls("Upgrade").len(), 2);
        });
    }
}

#[test]
fn a_machine_without_a_recorded_image_returns_with_its_running_schematic() {
    without_workers(async |world| {
        upgrade(world, BAD);
        world.settle().await;
        world.edit(
            crate::api::resources::MACHINE,
            "cp-2",
            json!({"status": {"installation": null}}),
        );
        let undo = undo_last(world);
        prints(world, &undo, 0, &["cp-1, cp-2, cp-3 will return to"]).await;
        is_reverted(world, &undo).await;
    });
}

#[test]
fn an_upgrade_that_the_history_lacks_is_undone_by_its_version() {
    without_workers(async |world| {
        upgrade(world, BAD);
        world.settle().await;
        world.stop_agents();
        for operation in world.api.list(OPERATION) {
            world.api.delete(OPERATION, &operation, true);
        }
        world.edit(
            CLUSTER,
            "demo",
            json!({"status": {"upgrade": {"history": null}}}),
        );
        world.edit(HISTORY, "demo", json!({"status": null}));
        world.start_agents(crate::world::Resumed::BySamePod);
        clock::minutes(1).await;
        let unnamed = world.run_command("kubectl ichor undo").await;
        let undo = first_command(&unnamed.stderr).unwrap();
        assert_mentions(undo, &[&format!("undo talos-{BAD} --of demo")]);
        world.types(undo).await;
        rolled_back(world).await;
        world.up_to_date("VersionsMatch").await;
        assert_eq!(world.cluster()["spec"]["talos"]["version"], GOOD);
    });
}

#[test]
fn a_skip_names_the_next_machine_and_asks_only_on_a_terminal() {
    with_network_check(AllPurpose, async |world| {
        break_network(world, Some(BAD));
        upgrade(world, BAD);
        let operation = world.operation_with("DaemonSetNotReady").await;
        let [canary, next] = [0, 1].map(|at| {
            operation["status"]["machines"][at]["name"]
                .as_str()
                .unwrap()
        });
        let skip = ["resume", "--skip", canary];
        let declined = world.run_on_terminal(&skip, "n\n").await;
        assert_mentions(
            &declined.stderr,
            &[&format!("{next} changes next"), "Continue anyway?"],
        );
        assert_eq!(declined.code, 1);
        assert_eq!(
            world.unfinished_operations()[0]["metadata"]["annotations"],
            operation["metadata"]["annotations"]
        );
        assert_eq!(world.run_unconfirmed(&skip).await.code, 0);
    });
}

#[test]
fn a_loss_shows_at_once_and_its_acceptance_names_the_next_machine() {
    on_workers(2, async |world| {
        let canary = damage(world, "worker", "max-pods", &kubelet("max-pods")).await;
        for view in [
            "why",
            "status",
            &format!("why {canary}"),
            &format!("status {canary}"),
        ] {
            let output = world.types(&format!("kubectl ichor {view}")).await;
            assert_mentions(&output, &[&format!("{canary}: NotRecovered")]);
            assert_eq!(first_command(&output), Some("kubectl ichor undo tcp/bad"));
        }
        let doctor = world
            .run_command("kubectl ichor doctor --timeout 0")
            .await
            .text();
        assert!(
            doctor.contains("kubectl ichor undo tcp/bad")
                && !doctor.contains("all reachable and healthy")
        );
        let next = if canary == "worker-1" {
            "worker-2"
        } else {
            "worker-1"
        };
        let accepted = world
            .run_on_terminal(&["resume", &canary, "--accept-loss"], "y\n")
            .await;
        assert_mentions(
            &accepted.stderr,
            &[&format!("{next} changes next"), "Continue anyway?"],
        );
        world
            .until(5, "the patch continues", || {
                world.is_harmed(world.machine(next))
            })
            .await;
    });
}

#[test]
fn deleting_an_upgrade_just_after_the_only_control_plane_rebooted_is_no_restore() {
    with_network_check(Single, async |world| {
        upgrade(world, BAD);
        world.reach("after-Reboot", "cp-1").await;
        let undo = undo_last(world);
        // Only the cluster's own reconcile lists TalosClusters with this limit.
        let reconcile = [r"GET .*/v1alpha1/talosclusters\?&?limit=1000"];
        let failed = fail_requests(world, &reconcile, RequestFault::Status(500), usize::MAX);
        world
            .until(15, "the upgrade has ended", || {
                world.unfinished_operations().is_empty()
            })
            .await;
        for operation in world.api.list(OPERATION) {
            world.api.delete(OPERATION, &operation, false);
        }
        clock::seconds(10).await;
        world.types(&undo).await;
        assert!(failed() > 0);
        end_request_faults(world);
        is_reverted(world, &undo).await;
    });
}
