//! Each blocked drain has a true cause and a next step, and is retried only if that can help.

use std::time::Duration;

use serde_json::{Value, json};

use super::operations::until_complete;
use super::scenario_with;
use super::steps::{end_request_faults, fail_requests, is_cordoned, on_workers, prints, run_pod};
use crate::api::RequestFault;
use crate::api::resources::{BUDGET, POD};
use crate::cases::procedures::reboot;
use crate::world::{Topology, World};

/// Runs `test` during an upgrade, with the application `db` pinned to the only worker.
fn draining(replicas: usize, annotations: Value, test: impl AsyncFnOnce(&World) + Send) {
    scenario_with(
        Topology::Single,
        |options, settings| {
            (options.workers, settings.automatic_drain_wait) = (1, Duration::from_mins(2));
        },
        async |world| {
            world.deploy(
                "db",
                replicas,
                annotations,
                json!({"nodeSelector": {"kubernetes.io/hostname": "worker-1"}}),
            );
            let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app.kubernetes.io/name": "db"}}});
            world.api.create(
                BUDGET,
                "default",
                json!({"metadata": {"name": "db"}, "spec": spec}),
            );
            world.edit_cluster(
                json!({"talos": {"version": "v1.14.2"}, "rollout": {"allowDowntime": true}}),
            );
            test(world).await;
        },
    );
}

async fn until_paused(world: &World) {
    let is_paused = || {
        world
            .unfinished_operations()
            .iter()
            .any(|o| o["status"]["phase"] == "Paused")
    };
    world.until(15, "the upgrade pauses", is_paused).await;
}

#[test]
fn a_budget_that_the_uncordon_restores_causes_no_retry() {
    draining(2, json!({}), async |world| {
        until_paused(world).await;
        assert!(!world.within(4, || is_cordoned(world, "worker-1")).await);
        assert_eq!(world.ready_replicas("db"), 2);
        prints(world, "kubectl ichor why", 4, &["is not retrying"]).await;
        world.follow_choice("DrainFailed", usize::MAX).await;
        world
            .until(2, "the drain is retried", || is_cordoned(world, "worker-1"))
            .await;
        until_paused(world).await;
        world.edit(BUDGET, "db", json!({"spec": {"minAvailable": 0}}));
        world.settle().await;
    });
}

#[test]
fn every_reader_drops_the_cause_of_a_paused_drain_when_it_has_ended() {
    draining(2, json!({}), async |world| {
        until_paused(world).await;
        crate::clock::minutes(2).await;
        for view in ["why", "status", "status -o json", "status worker-1"] {
            let text = world.run_command(&format!("kubectl ichor {view}")).await;
            assert!(
                text.stdout
                    .contains("nothing blocks the eviction of pod default/db-")
                    && !text.stdout.contains("blocked by"),
                "{view}: {text:?}"
            );
        }
        world.follow_choice("DrainFailed", 1).await;
        world
            .until(2, "the drain is retried", || is_cordoned(world, "worker-1"))
            .await;
    });
}

#[test]
fn a_single_reboot_drops_the_cause_of_its_paused_drain_too() {
    on_workers(2, async |world| {
        super::steps::protect(world, "worker-1").await;
        world.edit_cluster(json!({"drain": {"timeout": 60}}));
        world.types("kubectl ichor reboot worker-1 --queue").await;
        until_paused(world).await;
        prints(world, "kubectl ichor status", 0, &["blocked by"]).await;
        super::steps::free(world, "worker-1");
        crate::clock::minutes(1).await;
        prints(world, "kubectl ichor status", 0, &["nothing blocks"]).await;
    });
}

#[test]
fn drain_status_lists_the_pods_that_block_an_operation() {
    draining(2, json!({}), async |world| {
        world.operation_with("DrainFailed").await;
        let parts = [
            "pods evicted",
            "NAMESPACE POD WHY BUDGET SINCE",
            "Budget db (0 disruptions allowed; 1 healthy, 1 required)",
        ];
        prints(world, "kubectl ichor drain status worker-1", 0, &parts).await;
        world.edit(BUDGET, "db", json!({"spec": {"minAvailable": 0}}));
        world.settle().await;
        let idle = ["is not being drained"];
        prints(world, "kubectl ichor drain status worker-1", 0, &idle).await;
    });
}

#[test]
fn a_drain_that_has_not_begun_names_the_budget_that_blocks_it_now() {
    draining(1, json!({}), async |world| {
        until_paused(world).await;
        let spec = world.object(BUDGET, "db").unwrap()["spec"].clone();
        world.stop_agents();
        super::steps::delete(world, BUDGET, "db");
        super::steps::create(world, BUDGET, "renamed", Value::Null, spec);
        crate::clock::seconds(10).await;
        world.start_agents(crate::world::Resumed::BySamePod);
        crate::clock::minutes(5).await;
        prints(
            world,
            "kubectl ichor why",
            4,
            &["PodDisruptionBudget renamed"],
        )
        .await;
    });
}

#[test]
fn failed_evictions_are_retried_once_a_dry_run_succeeds() {
    draining(1, json!({}), async |world| {
        world.edit(BUDGET, "db", json!({"spec": {"minAvailable": 0}}));
        let _ = fail_requests(
            world,
            &["POST .*/db-.*/eviction"],
            RequestFault::Status(500),
            usize::MAX,
        );
        until_paused(world).await;
        assert!(!world.within(2, || is_cordoned(world, "worker-1")).await);
        prints(
            world,
            "kubectl ichor why",
            4,
            &["eviction failed", "no longer fails"],
        )
        .await;
        end_request_faults(world);
        world.settle().await;
    });
}

#[test]
fn a_crashing_pod_with_a_budget_blocks_before_the_cordon() {
    draining(2, json!({"crashes": ""}), async |world| {
        world.operation_with("DrainFailed").await;
        assert!(!is_cordoned(world, "worker-1"));
        prints(world, "kubectl ichor why", 4, &["not Ready"]).await;
        world.follow_advice("DrainFailed").await;
        world.settle().await;
    });
}

#[test]
fn why_has_a_command_for_a_pod_that_never_ends() {
    on_workers(1, async |world| {
        run_pod(
            world,
            "stuck",
            "worker-1",
            json!({"metadata": {"annotations": {"never-ends": ""}}}),
        )
        .await;
        reboot(world, "reboot", "worker-1");
        world.operation_with("DrainFailed").await;
        world.follow_choice("DrainFailed", 1).await;
        until_complete(world, "reboot").await;
    });
}

#[test]
fn hanging_evictions_do_not_starve_a_pod_of_the_same_budget() {
    on_workers(1, async |world| {
        let spec = json!({"minAvailable": 2, "selector": {"matchLabels": {"app": "db"}}});
        world.api.create(
            BUDGET,
            "default",
            json!({"metadata": {"name": "db"}, "spec": spec}),
        );
        for name in ["hangs-1", "hangs-2", "leaves"] {
            run_pod(
                world,
                name,
                "worker-1",
                json!({"metadata": {"labels": {"app": "db"}}}),
            )
            .await;
        }
        let _ = fail_requests(
            world,
            &["POST .*/hangs-./eviction"],
            RequestFault::Delay(Duration::from_hours(1)),
            usize::MAX,
        );
        reboot(world, "reboot", "worker-1");
        world
            .until(15, "the third pod is evicted", || {
                world.object(POD, "leaves").is_none()
            })
            .await;
    });
}
