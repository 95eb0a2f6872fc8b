//! Nodes that a rollout does not change: those without a TalosMachine, and workers that may be off.

use serde_json::json;

use super::operations::{reboot_all, until_complete};
use super::steps::{on_workers, prints, without_workers};
use crate::api::resources::{MACHINE, NODE};
use crate::cases::procedures::reboot;
use crate::clock;

#[test]
fn a_foreign_kubelet_counts_for_version_skew() {
    on_workers(0, async |world| {
        world.set_foreign_kubelet("v1.33.4+k3s1");
        prints(
            world,
            "kubectl ichor plan upgrade --kubernetes v1.37.0",
            4,
            &["v1.33.4", "nas"],
        )
        .await;
        world.edit_cluster(json!({"kubernetes": {"version": "v1.37.0"}}));
        world.operation_with("PreflightFailed").await;
        prints(world, "kubectl ichor why", 4, &["v1.33.4", "nas"]).await;
        world.set_foreign_kubelet("v1.34.0");
        world.settle().await;
    });
}

#[test]
fn a_foreign_node_is_a_worker_only_for_reboots() {
    on_workers(1, async |world| {
        world.edit_cluster(json!({"schedulable": "false"}));
        prints(
            world,
            "kubectl ichor plan reboot worker-1",
            3,
            &["only available worker"],
        )
        .await;
        world.set_foreign_kubelet("v1.36.0");
        prints(
            world,
            "kubectl ichor plan shutdown worker-1",
            3,
            &["only available worker"],
        )
        .await;
        let removal = world
            .run_command("kubectl ichor plan remove worker-1 -o wide")
            .await;
        assert!(!removal.stdout.contains("nas"), "{}", removal.stdout);
        prints(
            world,
            "kubectl ichor plan reboot worker-1 -o wide",
            0,
            &["Node nas"],
        )
        .await;
        reboot(world, "reboot", "worker-1");
        until_complete(world, "reboot").await;
    });
}

#[test]
fn plan_names_the_nodes_under_pressure() {
    without_workers(async |world| {
        let conditions =
            ["Ready", "MemoryPressure"].map(|kind| json!({"type": kind, "status": "True"}));
        for name in ["cp-2", "cp-3"] {
            world.edit(NODE, name, json!({"status": {"conditions": conditions}}));
        }
        prints(
            world,
            "kubectl ichor plan reboot cp-1",
            0,
            &["Warning", "cp-2 (UnderPressure)"],
        )
        .await;
    });
}

#[test]
fn a_worker_that_may_be_off_blocks_nothing_and_catches_up() {
    on_workers(2, async |world| {
        world.park("worker-1").await;
        for plan in [
            "plan upgrade --talos v1.14.2",
            "plan reboot --role worker",
            "why",
            "status",
        ] {
            prints(world, &format!("kubectl ichor {plan}"), 0, &["PoweredOff"]).await;
        }
        world.edit_cluster(json!({
            "talos": {"version": "v1.14.2"}, "kubernetes": {"version": "v1.37.0"}, "configuration": {"reboots": "Automatic"},
        }));
        world.create_patch(
            "pods",
            "worker",
            &json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "150"}}}}),
        );
        world.create_patch(
            "boot",
            "worker",
            &json!({"machine": {"env": {"BOOT_value": "1"}}}),
        );
        world.settle().await;
        reboot_all(world, "all", &["worker-1", "worker-2"]);
        assert!(world.end_of("all").await.contains("skipped: worker-1"));
        world.restore_power("worker-1").await;
        world.settle().await;
        assert_eq!(world.machine("worker-1").system().version, "v1.14.2");
        assert!(!world.take_alert());
    });
}

#[test]
fn a_worker_that_goes_down_with_an_unproven_change_is_not_passed_over() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}, "rollout": {"delay": "3m"}}));
        let has_returned = || {
            world.object(MACHINE, "worker-1").unwrap()["status"]["recovery"]["workloads"]["watchedSince"].is_string()
        };
        world.until(15, "worker-1 is upgraded", has_returned).await;
        world.park("worker-1").await;
        world.operation_with("MaxUnavailable").await;
        clock::minutes(6).await;
        prints(world, "kubectl ichor why", 4, &["NodeUnreachable"]).await;
        assert_eq!(world.calls("Upgrade"), ["cp-1", "worker-1"]);
    });
}
