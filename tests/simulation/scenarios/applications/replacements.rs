//! Pods that cannot be replaced, and pods that restart although nothing is broken.

use ichor_test_host::advice::first_command;
use serde_json::json;

use super::{BAD, deploy, running, until_lost, upgrade};
use crate::api::RequestFault;
use crate::api::resources::{DEPLOYMENT, MACHINE, OPERATION};
use crate::clock;
use crate::scenarios::steps::{
    assert_mentions, crash_agents, fail_requests, on_workers, prints, without_workers,
};
use crate::world::World;

/// Runs a pod on each of three Nodes, and then refuses their replacements.
async fn refuse_pods(world: &World, is_stateful: bool) {
    deploy(world, 3, json!({"one-per-node": ""}), json!({})).await;
    if is_stateful {
        let labels = json!({"metadata": {"labels": {"controller-revision-hash": "1"}}});
        world.edit(DEPLOYMENT, "photos", json!({"spec": {"template": labels}}));
        clock::minutes(1).await;
    }
    world.faults().refuses_pods_of = Some("photos");
}

#[test]
fn an_upgrade_stops_at_the_first_refused_pod_until_the_pod_is_admitted() {
    for (kind, cause) in [
        ("replicaset", "violates PodSecurity"),
        ("statefulset", "has not created the missing pods"),
    ] {
        without_workers(async |world| {
            refuse_pods(world, kind == "statefulset").await;
            upgrade(world, BAD);
            until_lost(world).await;
            crash_agents(world);
            clock::minutes(20).await;
            assert_eq!(
                (running(world, BAD), world.ready_replicas("photos")),
                (1, 2)
            );
            prints(world, "kubectl ichor status", 0, &["needs action"]).await;
            prints(world, "kubectl ichor why", 4, &["2 of 3 pods", cause]).await;
            let why = world.run_command("kubectl ichor why").await.stdout;
            assert!(!why.contains("undo") && !why.contains("rollback"), "{why}");
            let first = format!("kubectl describe {kind} photos -n default");
            assert_eq!(first_command(&why), Some(first.as_str()));

            let slow = json!({"metadata": {"annotations": {"starts-in": "3"}}});
            world.edit(DEPLOYMENT, "photos", json!({"spec": {"template": slow}}));
            world.faults().refuses_pods_of = None;
            clock::minutes(2).await;
            prints(world, "kubectl ichor why", 0, &["have been admitted"]).await;
            assert_eq!(running(world, BAD), 1);
            world.settle().await;
            clock::minutes(4).await;
            assert_eq!(
                (running(world, BAD), world.ready_replicas("photos")),
                (3, 3)
            );
        });
    }
}

#[test]
fn refused_pods_block_the_next_release_but_not_a_patch_that_may_admit_them() {
    without_workers(async |world| {
        refuse_pods(world, false).await;
        upgrade(world, BAD);
        until_lost(world).await;
        upgrade(world, "v1.14.3");
        let patch = json!({"cluster": {"apiServer": {"extraArgs": {"event-ttl": "2h"}}}});
        world.create_patch("admission", "controlplane", &patch);
        let is_applied = || {
            let mut machines = world.sim.nodes().iter().filter(|m| m.now().configured);
            machines.all(|m| m.config().contains("event-ttl"))
        };
        world.until(30, "the patch is applied", is_applied).await;
        clock::minutes(15).await;
        let state = (running(world, "v1.14.3"), world.ready_replicas("photos"));
        assert_eq!(state, (0, 2));

        // The controller no longer wants the pod.
        world.faults().refuses_pods_of = None;
        world.edit(DEPLOYMENT, "photos", json!({"spec": {"replicas": 2}}));
        world.settle().await;
    });
}

#[test]
fn the_only_node_reports_the_pods_that_did_not_return() {
    on_workers(0, async |world| {
        deploy(world, 1, json!({}), json!({})).await;
        world.faults().refuses_pods_of = Some("photos");
        upgrade(world, BAD);
        until_lost(world).await;
        prints(world, "kubectl ichor why", 4, &["violates PodSecurity"]).await;
        let accept = world.follow_choice("NotRecovered", usize::MAX).await;
        assert_mentions(&accept, &["--accept-loss"]);
        clock::minutes(6).await;
        world.types("kubectl ichor why").await;
    });
}

#[test]
fn an_agent_that_may_not_read_the_controller_warns_and_continues() {
    without_workers(async |world| {
        refuse_pods(world, false).await;
        let forbidden = RequestFault::Status(403);
        let reads = fail_requests(world, &["^GET .*/replicasets/"], forbidden, usize::MAX);
        upgrade(world, BAD);
        world.settle().await;
        assert!(reads() > 0);
        let warnings = world.events("WorkloadsNotReady").concat();
        assert_mentions(&warnings, &["no permission to get ReplicaSets"]);
    });
}

#[test]
fn a_controller_that_restarts_with_each_control_plane_is_awaited_but_never_lost() {
    without_workers(async |world| {
        deploy(world, 3, json!({"has-lease": ""}), json!({})).await;
        world.edit_cluster(json!({"rollout": {"delay": "3m"}}));
        upgrade(world, BAD);
        world.settle().await;
        clock::minutes(15).await;
        let mut operations = world.versions(OPERATION).into_iter();
        assert!(operations.any(|o| o.json().contains("restarted recently")));
        for machine in world.versions(MACHINE) {
            let losses = &machine["status"]["recovery"]["workloads"]["losses"];
            assert!(losses.is_null(), "{losses}");
        }
    });
}
