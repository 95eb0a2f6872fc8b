//! Reboots with the software that real clusters run: operators, DaemonSets and static pods.

use std::time::Duration;

use serde_json::{Value, json};

use super::operations::{
    cancel, messages, next_operation, reboot_all, rebooted, stops_after, until_complete,
    until_message, until_reason,
};
use super::steps::{
    break_network, cordoned, crash_agents, create, delete, fail_requests, free, on_workers,
    pods_of, prints, protect, run_on, run_pod, unlocked, with_workers, without_workers,
};
use crate::api::RequestFault;
use crate::api::resources::{BUDGET, DEPLOYMENT, MACHINE, OPERATION, POD};
use crate::cases::procedures::reboot;
use crate::clock;
use crate::world::World;

fn require_one(world: &World, name: &str, labels: Value) {
    create(
        world,
        BUDGET,
        name,
        Value::Null,
        json!({"minAvailable": 1, "selector": {"matchLabels": labels}}),
    );
}

#[test]
fn a_budget_that_lifts_after_the_cordon_blocks_no_command() {
    on_workers(2, async |world| {
        let name = "instance-manager-worker-1";
        let owner = json!({"apiVersion": "longhorn.io/v1beta2", "kind": "InstanceManager", "name": name, "uid": name, "controller": true});
        require_one(world, name, json!({"app": name}));
        run_pod(
            world,
            name,
            "worker-1",
            json!({"metadata": {"ownerReferences": [owner]}}),
        )
        .await;
        let plan = world.types("kubectl ichor plan reboot worker-1").await;
        assert!(plan.contains("Longhorn") && !plan.contains("relax"));
        for command in [
            "plan remove worker-1",
            "reboot --role worker --dry-run",
            "shutdown worker-1 --dry-run",
        ] {
            world.types(&format!("kubectl ichor {command}")).await;
        }
        protect(world, "worker-1").await;
        prints(
            world,
            "kubectl ichor plan reboot worker-1",
            4,
            &["budget-worker-1"],
        )
        .await;
        free(world, "worker-1");

        world.types("kubectl ichor reboot worker-1").await;
        let operation = next_operation(world).await;
        cordoned(world, "worker-1", true).await;
        clock::seconds(5).await;
        delete(world, BUDGET, name);
        until_complete(world, &operation).await;
        assert!(!messages(world, &operation).concat().contains("blocked"));
    });
}

#[test]
fn a_pod_that_tolerates_the_cordon_is_evicted_once_and_stays_protected() {
    on_workers(2, async |world| {
        run_on(world, "operator", "worker-2").await;
        let tolerant = json!({"spec": {"tolerations": [{"operator": "Exists"}]}});
        world.edit(
            DEPLOYMENT,
            "operator",
            json!({"spec": {"template": tolerant}}),
        );
        // Holds the drain until the returned pod has a PodDisruptionBudget.
        protect(world, "worker-2").await;
        let evictions = fail_requests(
            world,
            &["/operator-.*/eviction"],
            RequestFault::Delay(Duration::ZERO),
            usize::MAX,
        );
        reboot(world, "reboot", "worker-2");
        until_reason(world, "reboot", "DrainFailed").await;
        clock::minutes(1).await;
        assert_eq!(evictions(), 1);
        let returned = pods_of(world, "operator").remove(0);
        require_one(world, "operator", returned["metadata"]["labels"].clone());
        clock::seconds(5).await;
        free(world, "worker-2");
        until_message(world, "reboot", "after it was cordoned").await;
        until_message(world, "reboot", returned.name()).await;
        stops_after(world, &[]).await;
        delete(world, BUDGET, "operator");
        world.reach("call-Reboot", "worker-2").await;
        assert!(!world.object(POD, returned.name()).unwrap().is_deleted());
        until_complete(world, "reboot").await;
    });
}

#[test]
fn the_progress_of_a_drain_never_runs_backwards() {
    on_workers(2, async |world| {
        for name in ["a", "b"] {
            run_pod(world, name, "worker-1", json!({})).await;
        }
        protect(world, "worker-1").await;
        reboot(world, "reboot", "worker-1");
        until_reason(world, "reboot", "DrainFailed").await;
        stops_after(world, &[]).await;
        free(world, "worker-1");
        until_complete(world, "reboot").await;
        let all = messages(world, "reboot");
        let after = |prefix: &str| -> Vec<_> {
            all.iter()
                .filter_map(|m| Some(m.split_once(prefix)?.1))
                .collect()
        };
        let (stuck, draining) = (
            after("remaining on Node worker-1: "),
            after("draining Node worker-1: "),
        );
        assert!(
            !stuck.is_empty() && stuck.iter().all(|m| m.contains(" of 3")),
            "{stuck:?}"
        );
        assert!(
            draining.iter().all(|m| m.ends_with(" left")) && draining.iter().rev().is_sorted(),
            "{draining:?}"
        );
    });
}

#[test]
fn the_next_worker_waits_for_the_daemon_sets_of_the_previous_one() {
    with_workers(async |world| {
        let break_at_reboot = async || {
            world.reach("call-Reboot", "worker-1").await;
            break_network(world, Some("v1.14.0"));
        };
        world
            .machine("worker-1")
            .edit_system(|system| "v1.14.0".clone_into(&mut system.version));
        reboot_all(world, "roll", &["worker-1", "worker-2"]);
        break_at_reboot().await;
        until_reason(world, "roll", "AwaitingDaemonSets").await;
        cordoned(world, "worker-1", false).await;
        unlocked(world).await;
        world.types("kubectl ichor why worker-1").await;
        // The machine also counts as unavailable for another rollout, and for a new agent.
        reboot_all(world, "other", &["worker-2", "cp-1"]);
        until_reason(world, "other", "Queued").await;
        crash_agents(world);
        stops_after(world, &["worker-1"]).await;
        cancel(world, "other").await;
        break_network(world, None);
        until_complete(world, "roll").await;
        assert_eq!(rebooted(world), ["worker-1", "worker-2"]);

        // The reboot of a single machine only warns.
        reboot(world, "single", "worker-1");
        break_at_reboot().await;
        until_complete(world, "single").await;
        assert_eq!(world.events("DaemonSetNotReady").len(), 1);
    });
}

#[test]
fn a_control_plane_has_not_recovered_until_its_static_pods_are_ready() {
    without_workers(async |world| {
        let node = world.machine("cp-3");
        // A mirror pod can still describe the previous boot.
        world.faults().lacks_mirror_pods = true;
        for pod in world
            .api
            .list(POD)
            .iter()
            .filter(|pod| pod.name().starts_with("kube-apiserver"))
        {
            world.api.delete(POD, pod, true);
        }
        node.hold_static_pods(true);
        reboot_all(world, "roll", &["cp-3", "cp-2"]);
        until_message(
            world,
            "roll",
            "no Ready pod kube-system/kube-apiserver-cp-3",
        )
        .await;
        node.hold_api_server(true);
        node.hold_static_pods(false);
        until_message(world, "roll", "kube-apiserver-cp-3 not ready").await;
        stops_after(world, &["cp-3"]).await;
        node.hold_api_server(false);
        until_complete(world, "roll").await;
        assert_eq!(
            world.object(OPERATION, "roll").unwrap()["status"]["progress"],
            "2/2"
        );
        assert_eq!(
            world.object(MACHINE, "cp-2").unwrap().reason("Ready"),
            "Healthy"
        );
        assert_eq!(world.cluster()["status"]["etcd"]["healthy"], 3);
        assert!(!messages(world, "roll").concat().contains("--skip"));
    });
}
