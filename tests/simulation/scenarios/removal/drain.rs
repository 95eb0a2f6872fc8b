//! A blocked drain names its cause and forces no eviction.

use ichor_talos::Stage;
use serde_json::json;

use super::{
    assert_mentions, blocked, blocked_saying, changes, cluster_is, delete, free, holder,
    is_cordoned, join_spare, machine, removal, remove_blocked, run_pod, status_after_removal,
    stays, uncordoned, unlocked,
};
use crate::api::resources::{DEPLOYMENT, EVENT, MACHINE, NODE, POD};
use crate::api::{items, text};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::configuration::fixture::status;
use crate::scenarios::steps::{assert_unchanged, pods_of, prints};
use crate::world::{World, workload};

#[test]
fn drain_timeout_releases_the_lock_keeps_the_cordon_and_resumes_when_unblocked() {
    removal(1, async |world| {
        world.edit_cluster(json!({"drain": {"timeout": 60}}));
        remove_blocked(world, "worker-1").await;
        blocked_saying(world, "worker-1", "DrainFailed", "spec.drain.timeout").await;
        unlocked(world).await;
        stays("the lock is free and the Node is cordoned", || {
            holder(world).is_empty() && is_cordoned(world, "worker-1")
        })
        .await;
        assert_eq!(changes(world), [""; 0]);
        assert!(!world.object(POD, "on-worker-1").unwrap().is_deleted());
        free(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn bare_pod_blocks_a_removal_until_deleted() {
    removal(1, async |world| {
        run_pod(
            world,
            "bare",
            "worker-1",
            json!({"metadata": {"ownerReferences": null}}),
        )
        .await;
        run_pod(world, "web", "worker-1", json!({})).await;
        remove(world, "worker-1");
        assert_mentions(
            &blocked(world, "worker-1", "DrainFailed").await,
            &["default/bare"],
        );
        // A refused drain evicts nothing.
        assert!(!world.object(POD, "web").unwrap().is_deleted());
        delete(world, POD, "bare");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}

async fn pin_workload(world: &World) {
    let mut pinned = workload("pinned", Some(1));
    pinned["spec"]["template"]["spec"]["nodeName"] = "worker-1".into();
    world.api.create(DEPLOYMENT, "default", pinned);
    clock::seconds(5).await;
}

#[test]
fn a_pinned_pod_that_returns_after_the_cordon_does_not_block_the_drain() {
    removal(1, async |world| {
        pin_workload(world).await;
        let first = pods_of(world, "pinned").remove(0);
        remove(world, "worker-1");
        world.reach("call-Reset", "worker-1").await;
        assert!(world.object(POD, first.name()).is_none());
        assert!(!pods_of(world, "pinned").is_empty());
        world.gone(MACHINE, "worker-1").await;
    });
}

/// Without managed fields, the agent cannot tell which pods were created after the cordon.
#[test]
fn workload_pinned_to_the_node_is_reported_as_returning() {
    removal(1, async |world| {
        pin_workload(world).await;
        world.edit(NODE, "worker-1", json!({"spec": {"unschedulable": true}}));
        world.edit(
            NODE,
            "worker-1",
            json!({"metadata": {"managedFields": null}}),
        );
        remove(world, "worker-1");
        let message =
            || text(&machine(world, "worker-1").condition("Removal")["message"]).to_owned();
        world
            .until(5, "the pod is reported", || {
                message().contains("spec.nodeName")
            })
            .await;
        assert_mentions(&message(), &["default/pinned-", "ReplicaSet pinned"]);
        world
            .machine_with("worker-1", "Removal", "DrainFailed")
            .await;
        clock::minutes(1).await;
        assert_eq!(world.run_command("kubectl ichor why").await.code, 4);
        assert_eq!(changes(world), [""; 0]);
        world
            .types("kubectl scale deployment/pinned --replicas=0")
            .await;
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn blocked_drain_yields_to_a_dead_control_plane() {
    removal(0, async |world| {
        join_spare(world).await;
        remove_blocked(world, "cp-3").await;
        world.machine("cp-4").etcd_stop();
        remove(world, "cp-4");
        world.gone(MACHINE, "cp-4").await;
        let peer = &world.calls("EtcdRemoveMemberByID")[0];
        assert_eq!(
            changes(world),
            [&format!("EtcdRemoveMemberByID of {peer}"), "Reset of cp-4"]
        );
        // Three remain, so removing the healthy one would go below the declared count.
        blocked(world, "cp-3", "BelowDeclaredCount").await;
        unlocked(world).await;
        uncordoned(world, "cp-3").await;
    });
}

#[test]
fn blocked_worker_drain_yields_to_a_control_plane_and_resumes() {
    removal(1, async |world| {
        remove_blocked(world, "worker-1").await;
        join_spare(world).await;
        remove_blocked(world, "cp-3").await;
        assert_mentions(&holder(world), &[machine(world, "cp-3").uid()]);
        // A drain that yields uncordons its Node.
        assert!(!is_cordoned(world, "worker-1"));
        free(world, "worker-1");
        free(world, "cp-3");
        world.gone(MACHINE, "cp-3").await;
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(world.calls("Reset"), ["cp-3", "worker-1"]);
    });
}

#[test]
fn second_removal_reports_the_lock_holder() {
    removal(2, async |world| {
        remove_blocked(world, "worker-1").await;
        remove(world, "worker-2");
        let message = blocked(world, "worker-2", "ClusterLockHeld").await;
        assert_mentions(&message, &["TalosMachine worker-1", " since 20"]);
        assert!(!message.contains("ClusterLockHeld"), "{message}");
        free(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        world.gone(MACHINE, "worker-2").await;
        cluster_is(world, "Transitioning", "False", "StableControlPlaneCount").await;
    });
}

#[test]
fn pdb_still_blocks_after_the_node_is_deleted() {
    removal(1, async |world| {
        remove_blocked(world, "worker-1").await;
        delete(world, NODE, "worker-1");
        let message =
            blocked_saying(world, "worker-1", "DrainFailed", "Node worker-1 no longer").await;
        assert_mentions(&message, &["budget-worker-1"]);
        assert_eq!(changes(world), [""; 0]);
        free(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}

#[test]
fn nothing_is_sent_to_talos_while_a_pdb_blocks() {
    removal(0, async |world| {
        join_spare(world).await;
        run_pod(world, "free", "cp-3", json!({})).await;
        remove_blocked(world, "cp-3").await;
        let (uid, named) = (
            machine(world, "cp-3").uid().to_owned(),
            ["default/on-cp-3", "budget-cp-3"],
        );
        assert_mentions(&blocked(world, "cp-3", "DrainFailed").await, &named);
        stays("the removal keeps its lock and cordon", || {
            holder(world).contains(&uid) && is_cordoned(world, "cp-3")
        })
        .await;
        assert_unchanged(world);
        let drain = status(world, "cp-3")["drain"].take();
        assert_eq!(
            ["total", "evicted", "remaining"].map(|key| &drain[key]),
            [2, 1, 1]
        );
        let budget = &drain["pods"][0]["budget"];
        assert_eq!(
            ["allowed", "current", "desired"].map(|key| &budget[key]),
            [0, 1, 1]
        );
        prints(world, "kubectl ichor drain status cp-3", 0, &named).await;
        free(world, "cp-3");
        world.gone(MACHINE, "cp-3").await;
        let mut warnings = world.api.list(EVENT);
        warnings.retain(|event| event["type"] == "Warning" && event["regarding"]["uid"] == uid);
        let [warning] = warnings.try_into().unwrap();
        assert_mentions(text(&warning["note"]), &named);
    });
}

#[test]
fn worker_is_drained_and_reset_without_an_etcd_leave() {
    removal(1, async |world| {
        run_pod(world, "web", "worker-1", json!({})).await;
        let (status, ()) = tokio::join!(status_after_removal(world, "worker-1"), async {
            world.reach("call-Reset", "worker-1").await;
            assert!(world.object(POD, "web").is_none());
        });
        assert_eq!(changes(world), ["Reset of worker-1"]);
        assert_eq!(world.machine("worker-1").now().stage, Stage::Maintenance);
        unlocked(world).await;

        let removal = status.removal.unwrap();
        let finished = removal
            .steps
            .iter()
            .filter(|step| step.finished_at.is_some());
        let finished: Vec<_> = finished.map(|step| step.name.as_str()).collect();
        assert_eq!(finished, ["Lock", "Check", "Drain", "Reset", "Confirm"]);
        assert_eq!((removal.confirmed, removal.not_wiped), (Some(true), false));
        assert_eq!(removal.wiped, ["STATE", "EPHEMERAL"]);
        assert_eq!(removal.requested_by.as_deref(), Some("admin"));

        // The cluster's status and the Events outlive the object.
        let cluster = world.cluster();
        let ended = items(&cluster["status"]["removals"]).last().unwrap();
        assert_eq!(
            ["machine", "outcome", "requestedBy"].map(|key| &ended[key]),
            ["worker-1", "Wiped", "admin"]
        );
        clock::seconds(10).await;
        let mut events = world.api.list(EVENT);
        events.retain(|event| event.name().ends_with(text(&ended["uid"])));
        let mut reasons: Vec<_> = events.iter().map(|event| text(&event["reason"])).collect();
        reasons.sort_unstable();
        assert_eq!(reasons, ["RemovalFinished", "RemovalStarted", "Wiped"]);
    });
}
