//! Changes that break applications, but no DaemonSet and no health check.

mod replacements;

use ichor_fake_talos::TalosVersion::V1_13;
use serde_json::{Value, json};

use super::configuration::fixture::on_cluster;
use super::operations::reboot_all;
use super::steps::{
    crash_agents, delete, etcd_leader, on_workers, pods_of, prints, without_workers,
};
use crate::api::resources::{DEPLOYMENT, MACHINE, NODE, PATCH, POD};
use crate::clock;
use crate::world::Topology::Dedicated;
use crate::world::World;

const BAD: &str = "v1.14.2";

async fn deploy(world: &World, replicas: usize, annotations: Value, spec: Value) {
    world.deploy("photos", replicas, annotations, spec);
    world
        .until(30, "the pods are Ready", || {
            world.ready_replicas("photos") == replicas
        })
        .await;
}

fn upgrade(world: &World, version: &str) {
    world.edit_cluster(json!({"talos": {"version": version}}));
}

fn running(world: &World, version: &str) -> usize {
    world
        .sim
        .nodes()
        .iter()
        .filter(|m| m.system().version == version)
        .count()
}

async fn until_lost(world: &World) {
    let has_loss = || {
        world
            .api
            .list(MACHINE)
            .iter()
            .any(|m| m["status"]["recovery"]["workloads"]["losses"].is_array())
    };
    world.until(30, "a workload is lost", has_loss).await;
    clock::minutes(1).await;
}

/// The pod reaches the canary only with the second drain, long after the canary itself is proven.
async fn break_on_the_second_drain(world: &World) {
    // The pod stays away from etcd's leader, which is upgraded last.
    let taint = json!({"spec": {"taints": [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}]}});
    world.edit(NODE, &etcd_leader(world).await, taint);
    deploy(world, 1, json!({"crashes-on": BAD}), json!({})).await;
    world.edit_cluster(json!({"rollout": {"delay": "7m"}}));
    upgrade(world, BAD);
    until_lost(world).await;
    world.edit_cluster(json!({"rollout": {"delay": null}}));
    world.operation_with("NotRecovered").await;
    prints(world, "kubectl ichor why", 4, &["default/photos"]).await;
    assert_eq!(running(world, BAD), 2);
}

#[test]
fn a_release_stops_when_an_application_fails_and_one_rollback_restores_it() {
    without_workers(async |world| {
        break_on_the_second_drain(world).await;
        world.api.delete(POD, &pods_of(world, "photos")[0], false);
        crash_agents(world);
        clock::minutes(2).await;
        assert_eq!(running(world, BAD), 2);
        prints(world, "kubectl ichor status", 0, &["needs action"]).await;
        world.follow_advice("NotRecovered").await;
        let is_restored = || running(world, BAD) == 0 && world.ready_replicas("photos") == 1;
        world.until(20, "the application runs", is_restored).await;
    });
}

#[test]
fn a_corrected_release_passes_the_loss_and_the_records_end() {
    without_workers(async |world| {
        break_on_the_second_drain(world).await;
        upgrade(world, "v1.14.3");
        world.settle().await;
        let is_clean = || {
            world
                .api
                .list(MACHINE)
                .iter()
                .all(|m| m["status"]["recovery"].is_null())
        };
        world.until(12, "no record is left", is_clean).await;
    });
}

#[test]
fn the_only_node_is_judged_after_its_upgrade_and_the_loss_can_be_accepted() {
    on_workers(0, async |world| {
        deploy(world, 1, json!({"crashes-on": BAD}), json!({})).await;
        upgrade(world, BAD);
        until_lost(world).await;
        assert!(world.unfinished_operations().is_empty());
        prints(
            world,
            "kubectl ichor why",
            4,
            &["default/photos", "ichor undo talos-"],
        )
        .await;
        assert!(
            world
                .follow_choice("NotRecovered", usize::MAX)
                .await
                .contains("accept-loss")
        );
        clock::minutes(6).await;
        world.types("kubectl ichor why").await;
    });
}

#[test]
fn a_patch_stops_at_its_first_machine_until_it_is_reverted_or_corrected() {
    let kubelet = |value: &str| json!({"machine": {"kubelet": {"extraArgs": {"max-pods": value}}}});
    let at_boot = |value: &str| json!({"machine": {"env": {"BOOT_mounts": value}}});
    for (patch, is_corrected) in [
        (kubelet as fn(&str) -> Value, false),
        (kubelet, true),
        (at_boot, false),
        (at_boot, true),
    ] {
        on_workers(2, async |world| {
            world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
            deploy(
                world,
                3,
                json!({"crashes-with": "777777", "one-per-node": ""}),
                json!({}),
            )
            .await;
            world.create_patch("bad", "worker", &patch("777777"));
            until_lost(world).await;
            assert_eq!(world.ready_replicas("photos"), 2);
            prints(
                world,
                "kubectl ichor why",
                4,
                &["default/photos", "undo tcp/bad"],
            )
            .await;
            if is_corrected {
                world.edit(
                    PATCH,
                    "bad",
                    json!({"spec": {"patch": patch("150").to_string()}}),
                );
            } else {
                delete(world, PATCH, "bad");
            }
            world.settle().await;
        });
    }
}

#[test]
fn a_slow_start_delays_an_upgrade_without_needing_action() {
    on_workers(1, async |world| {
        let pinned = json!({"nodeSelector": {"kubernetes.io/hostname": "cp-1"}});
        deploy(world, 1, json!({}), pinned).await;
        let slow =
            json!({"spec": {"template": {"metadata": {"annotations": {"starts-in": "40"}}}}});
        world.edit(DEPLOYMENT, "photos", slow);
        upgrade(world, BAD);
        until_lost(world).await;
        clock::minutes(27).await;
        prints(
            world,
            "kubectl ichor why",
            0,
            &["NotRecovered", "may still be starting"],
        )
        .await;
        assert_eq!(
            (running(world, BAD), world.cluster().reason("UpToDate")),
            (1, "Upgrading")
        );
        clock::minutes(4).await;
        prints(world, "kubectl ichor why", 4, &["default/photos"]).await;
        world.settle().await;
    });
}

#[test]
fn a_missing_resource_stops_only_automatic_work_and_only_while_a_pod_requests_it() {
    on_workers(2, async |world| {
        let set_gpus = |count: &str| {
            world.edit(
                NODE,
                "worker-1",
                json!({"status": {"allocatable": {"example.com/gpu": count}}}),
            );
        };
        set_gpus("1");
        deploy(world, 1, json!({}), json!({"containers": [{"name": "main", "resources": {"limits": {"example.com/gpu": "1"}}}]})).await;
        upgrade(world, BAD);
        world
            .until(10, "worker-1 is upgraded", || running(world, BAD) == 2)
            .await;
        set_gpus("0");
        until_lost(world).await;
        prints(world, "kubectl ichor why", 4, &["example.com/gpu"]).await;
        prints(
            world,
            "kubectl ichor plan reboot --role worker",
            0,
            &["failing workloads"],
        )
        .await;
        reboot_all(world, "requested", &["worker-1", "worker-2"]);
        assert!(world.end_of("requested").await.starts_with("Complete"));
        assert_eq!(running(world, BAD), 2);
        world.edit(DEPLOYMENT, "photos", json!({"spec": {"replicas": 0}}));
        world.settle().await;
    });
}

#[test]
fn a_healthy_application_adds_no_wait() {
    without_workers(async |world| {
        deploy(world, 3, json!({}), json!({})).await;
        upgrade(world, BAD);
        world
            .until(5, "all machines are upgraded", || running(world, BAD) == 3)
            .await;
    });
}

#[test]
fn the_rollback_of_a_minor_release_leaves_out_dedicated_control_planes() {
    on_cluster(Dedicated, 3, V1_13, async |world| {
        deploy(
            world,
            3,
            json!({"crashes-on": BAD, "one-per-node": ""}),
            json!({}),
        )
        .await;
        upgrade(world, BAD);
        until_lost(world).await;
        assert!(!world.follow_advice("NotRecovered").await.contains("cp-"));
        world
            .until(20, "the application runs", || {
                world.ready_replicas("photos") == 3
            })
            .await;
    });
}
