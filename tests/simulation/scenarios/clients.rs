//! What the clients of the API and of workloads notice of a rollout.

use std::time::Duration;

use serde_json::{Value, json};

use super::configuration::fixture::{status, stays};
use super::operations::until_complete;
use super::steps::{assert_mentions, pods_of, prints, run_pod, without_workers};
use crate::api::resources::{DEPLOYMENT, OPERATION, POD};
use crate::api::text;
use crate::cases::procedures::reboot;
use crate::clock;
use crate::world::{World, workload};

#[test]
fn an_api_server_that_runs_without_serving_stops_the_upgrade() {
    without_workers(async |world| {
        world.faults().readyz_fails_on = Some("v1.36.4");
        world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
        let operation = world.operation_with("ComponentNotReady").await;
        assert_mentions(
            text(&operation["status"]["message"]),
            &["/readyz with status 500"],
        );
        stays(world, "no other server restarts", || {
            world.calls("ApplyConfiguration") == ["cp-1"]
        })
        .await;
        world.faults().readyz_fails_on = None;
        world.settle().await;
    });
}

#[test]
fn a_reboot_waits_for_the_probe_and_rejected_credentials_disable_it() {
    without_workers(async |world| {
        reboot(world, "first", "cp-1");
        world.reach("call-Reboot", "cp-1").await;
        world.faults().blocks_readyz = true;
        clock::minutes(5).await;
        assert_mentions(
            text(&world.unfinished_operations()[0]["status"]["message"]),
            &["does not respond to /readyz"],
        );
        world.faults().blocks_readyz = false;
        until_complete(world, "first").await;

        world.faults().rejects_readyz = true;
        clock::minutes(1).await;
        assert_eq!(status(world, "cp-1")["apiServer"]["probed"], false);
        assert_mentions(&world.events("ReadinessProbeFailed")[0], &["port 6443"]);
        prints(
            world,
            "kubectl ichor plan upgrade --kubernetes v1.36.4",
            0,
            &["cannot reach /readyz on cp-1, cp-2, cp-3"],
        )
        .await;
        world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
        world.settle().await;
    });
}

/// Drains a Node that runs both replicas of a Deployment, whose new pods get `template`. Returns
/// the time between the two evictions, and whether a replica was Ready at all times.
async fn drain_both_replicas(world: &World, template: Value) -> (Duration, bool) {
    let mut dns = workload("dns", Some(2));
    dns["spec"]["template"]["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "cp-3"});
    world.api.create(DEPLOYMENT, "default", dns);
    clock::minutes(2).await;
    world.edit(DEPLOYMENT, "dns", json!({"spec": {"template": template}}));
    world.edit_cluster(json!({"drain": {"timeout": 30}}));
    let mut serving = pods_of(world, "dns");
    let earlier = world.versions(POD).len();

    reboot(world, "reboot", "cp-3");
    let left = || {
        pods_of(world, "dns")
            .iter()
            .filter(|pod| pod["spec"]["nodeName"] == "cp-3" && !pod.is_deleted())
            .count()
    };
    world.until(2, "the first eviction", || left() < 2).await;
    let first = clock::elapsed();
    world.until(2, "the second eviction", || left() == 0).await;
    let between = clock::elapsed().saturating_sub(first);
    until_complete(world, "reboot").await;
    let was_up = world.versions(POD)[earlier..]
        .iter()
        .filter(|pod| pod.name().starts_with("dns-"))
        .all(|pod| {
            serving.retain(|other| other.name() != pod.name());
            serving.extend((pod.is_ready() && !pod.is_deleted()).then(|| pod.clone()));
            !serving.is_empty()
        });
    (between, was_up)
}

#[test]
fn a_drain_keeps_the_last_replica_until_a_replacement_is_ready() {
    without_workers(async |world| {
        let (between, was_up) =
            drain_both_replicas(world, json!({"spec": {"nodeSelector": null}})).await;
        assert!(was_up && between.as_secs() < 15, "{was_up} {between:?}");
    });
}

#[test]
fn that_wait_ends_after_a_minute_and_does_not_count_towards_the_timeout() {
    without_workers(async |world| {
        let broken = json!({"annotations": {"broken-on": world.machine("cp-1").system().version}});
        let (between, _) = drain_both_replicas(
            world,
            json!({"metadata": broken, "spec": {"nodeSelector": null}}),
        )
        .await;
        assert!((58..65).contains(&between.as_secs()), "{between:?}");
    });
}

#[test]
fn a_drain_does_not_wait_for_an_unschedulable_replacement() {
    without_workers(async |world| {
        let (between, _) = drain_both_replicas(world, json!({})).await;
        assert!(between.as_secs() < 10, "{between:?}");
    });
}

async fn run_owned(
    world: &World,
    name: &str,
    node: &str,
    [version, kind, owner]: [&str; 3],
    labels: Value,
) {
    let owner = json!({"apiVersion": version, "kind": kind, "name": owner, "uid": owner, "controller": true});
    run_pod(
        world,
        name,
        node,
        json!({"metadata": {"labels": labels, "ownerReferences": [owner]}}),
    )
    .await;
}

async fn run_database(world: &World) {
    for (role, node) in [("primary", "cp-2"), ("replica", "cp-3")] {
        run_owned(
            world,
            role,
            node,
            ["postgresql.cnpg.io/v1", "Cluster", "sql"],
            json!({"cnpg.io/instanceRole": role}),
        )
        .await;
    }
}

#[test]
fn the_plan_names_the_interruptions_and_the_primary_goes_last() {
    without_workers(async |world| {
        run_database(world).await;
        run_owned(
            world,
            "report",
            "cp-1",
            ["batch/v1", "Job", "report"],
            json!({}),
        )
        .await;
        run_owned(
            world,
            "wiki",
            "cp-1",
            ["apps/v1", "ReplicaSet", "wiki-5d"],
            json!({"pod-template-hash": "5d"}),
        )
        .await;
        let plan = "kubectl ichor plan upgrade --talos v1.14.2";
        prints(
            world,
            plan,
            0,
            &[
                "one Ready replica: Deployment default/wiki Jobs",
                "Job default/report",
                "switchover: Cluster default/sql",
            ],
        )
        .await;
        let planned: Value =
            serde_json::from_str(&world.run_command(&format!("{plan} -o json")).await.stdout)
                .unwrap();
        assert_eq!(
            planned["interruptions"]["Switchover"],
            json!(["Cluster default/sql"])
        );

        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.settle().await;
        assert_eq!(
            world.calls("Reboot"),
            [0, 1, 2].map(|at| text(&planned["hops"][0]["machines"][at]["name"]))
        );
        assert_eq!(world.calls("Reboot")[2], "cp-2");
    });
}

#[test]
fn a_rolling_reboot_takes_the_primary_last() {
    without_workers(async |world| {
        run_database(world).await;
        world.create(
            OPERATION,
            "all",
            json!({"reboot": {"target": {"role": "controlplane"}}}),
        );
        until_complete(world, "all").await;
        assert_eq!(world.calls("Reboot"), ["cp-1", "cp-3", "cp-2"]);
    });
}

#[test]
fn kubernetes_images_are_pulled_during_the_talos_upgrade() {
    without_workers(async |world| {
        world.edit_cluster(
            json!({"talos": {"version": "v1.14.2"}, "kubernetes": {"version": "v1.36.4"}}),
        );
        world
            .until(30, "the last reboot", || world.calls("Reboot").len() == 3)
            .await;
        for name in world.calls("Reboot") {
            assert!(
                world
                    .machine(&name)
                    .pulled()
                    .iter()
                    .any(|image| image.ends_with("kube-apiserver:v1.36.4")),
                "{name}"
            );
        }
    });
}

#[test]
fn cluster_dns_is_upgraded_after_kube_proxy() {
    without_workers(async |world| {
        world.faults().network_fails_on = Some(world.machine("cp-1").system().version);
        world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
        let dns = || world.api.get(DEPLOYMENT, "kube-system", "coredns");
        world.operation_with("ApplyingManifests").await;
        clock::seconds(30).await;
        assert!(dns().is_none());
        world.faults().network_fails_on = None;
        world.settle().await;
        assert!(dns().is_some());
    });
}

#[test]
fn an_api_server_that_hangs_after_its_turn_stops_the_rollout() {
    without_workers(async |world| {
        world.edit_cluster(json!({"rollout": {"delay": "2m"}, "talos": {"version": "v1.14.2"}}));
        world.operation_with("Delay").await;
        world.faults().blocks_readyz = true;
        clock::minutes(5).await;
        assert_eq!(world.calls("Upgrade").len(), 1);
        world.faults().blocks_readyz = false;
        world.settle().await;
    });
}
