//! Removing a machine whose power, Talos API or etcd has failed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ichor_agent::Settings;
use ichor_api::names;
use ichor_api::names::SKIP_RESET;
use ichor_fake_talos::{Fault, SimOptions};
use ichor_talos::Stage;
use serde_json::json;

use super::{
    LOCK, assert_mentions, blocked, changes, cluster_is, delete, free, join_spare, machine,
    members, not_wiped, removal, removal_with, remove_blocked, run_pod, stays, unlocked,
};
use crate::api::resources::{CLUSTER, LEASE, MACHINE, NODE, POD};
use crate::api::{RequestFault, text};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::advice::{advised, explained, resolve};
use crate::scenarios::steps::advises;
use crate::world::{Partial, World};

/// Makes each probe of worker-1 time out, and reconciles the cluster several times during a probe.
fn with_slow_probes(test: impl AsyncFnOnce(&World) + Send) {
    let often = |_: &mut SimOptions, settings: &mut Settings| {
        settings.observe = Duration::from_secs(1);
    };
    removal_with(2, often, async |world| {
        world.inject(Partial::Partition, "worker-1");
        remove(world, "worker-1");
        blocked(world, "worker-1", "SkipResetNeeded").await;
        test(world).await;
        unlocked(world).await;
    });
}

#[test]
fn removal_finishes_although_the_cluster_status_changes_during_each_probe() {
    with_slow_probes(async |world| {
        world.annotate(MACHINE, "worker-1", SKIP_RESET, "true");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(not_wiped(world), ["worker-1"]);
    });
}

#[test]
fn removal_is_canceled_although_the_cluster_status_changes_during_each_probe() {
    with_slow_probes(async |world| {
        world.annotate(MACHINE, "worker-1", names::CANCEL_REMOVAL, "true");
        let is_recreated = || {
            let machine = world.object(MACHINE, "worker-1");
            machine.is_some_and(|machine| !machine.is_deleted())
        };
        world.until(2, "worker-1 is recreated", is_recreated).await;
    });
}

#[test]
fn node_that_dies_during_a_long_grace_period_is_detected() {
    removal(1, async |world| {
        let slow = json!({
            "metadata": {"annotations": {"never-ends": "true"}},
            "spec": {"terminationGracePeriodSeconds": 3600},
        });
        run_pod(world, "slow", "worker-1", slow).await;
        remove(world, "worker-1");
        let is_evicted = || world.object(POD, "slow").unwrap().is_deleted();
        world.until(1, "the pod is evicted", is_evicted).await;
        world.machine_with("worker-1", "Removal", "Drain").await;

        world.cut_power("worker-1").await;
        assert_mentions(
            &blocked(world, "worker-1", "SkipResetNeeded").await,
            &[SKIP_RESET],
        );
        unlocked(world).await;
        assert_eq!(changes(world), [""; 0]);
        // The drain would wait for the pod again once the Node is back.
        delete(world, POD, "slow");
        world.restore_power("worker-1").await;
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn dead_worker_is_wiped_when_it_returns() {
    removal(1, async |world| {
        // Connections time out instead of being refused.
        let worker = world.machine("worker-1");
        worker.cut();
        world
            .until(5, "the machine is silent and its Node is not Ready", || {
                let object = machine(world, "worker-1");
                object.reason("Ready") == "NodeUnreachable"
                    && text(&object.condition("Ready")["message"]).contains("timed out")
                    && object.condition("NodeReady")["status"] != "True"
            })
            .await;
        let writes = Arc::new(AtomicUsize::new(0));
        let counter = writes.clone();
        world.api.intercept(move |request| {
            let is_status = request
                .uri()
                .path()
                .ends_with("/talosmachines/worker-1/status");
            counter.fetch_add(usize::from(is_status), Ordering::Relaxed);
            None
        });
        // The machine counts as dead after five minutes.
        clock::minutes(7).await;
        assert_eq!(writes.load(Ordering::Relaxed), 0);

        remove(world, "worker-1");
        world
            .until(2, "the removal needs consent", || {
                let object = machine(world, "worker-1");
                object.reason("Removal") == "SkipResetNeeded"
            })
            .await;
        assert!(!world.journal().contains("Removal is NodeUnreachable"));
        unlocked(world).await;
        worker.power_cycle().await;
        worker.heal();
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
        assert_eq!(worker.now().stage, Stage::Maintenance);
        assert_eq!(not_wiped(world), [""; 0]);
    });
}

#[test]
fn machine_that_recovers_during_its_removal_is_ready_again() {
    removal(1, async |world| {
        remove_blocked(world, "worker-1").await;
        world.cut_power("worker-1").await;
        world
            .machine_with("worker-1", "Ready", "NodeUnreachable")
            .await;
        assert_eq!(
            machine(world, "worker-1").condition("Ready")["status"],
            "False"
        );
        world.restore_power("worker-1").await;
        world.machine_with("worker-1", "Ready", "Healthy").await;
        assert!(machine(world, "worker-1").is_ready());
        free(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn skip_reset_is_ignored_while_the_machine_is_reachable() {
    removal(1, async |world| {
        world.annotate(MACHINE, "worker-1", SKIP_RESET, "true");
        remove(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
        assert_eq!(not_wiped(world), [""; 0]);
    });
}

/// Fails the next member removal that each peer of `cp-3` receives.
fn fail_member_removal(world: &World, fault: Fault) {
    for peer in ["cp-1", "cp-2", "cp-4"] {
        world.machine(peer).fault("EtcdRemoveMemberByID", fault);
    }
}

#[test]
fn member_with_etcd_down_is_removed_by_id_through_a_peer() {
    removal(0, async |world| {
        join_spare(world).await;
        world.machine("cp-3").etcd_stop();
        // The call takes effect although it fails, so the agent must not repeat it.
        fail_member_removal(world, Fault::ServerStopped);
        remove(world, "cp-3");
        world.gone(MACHINE, "cp-3").await;
        assert_eq!(world.calls("EtcdLeaveCluster"), [""; 0]);
        let peers = world.calls("EtcdRemoveMemberByID");
        assert!(peers.len() == 1 && peers[0] != "cp-3", "{peers:?}");
        assert_eq!(world.calls("Reset"), ["cp-3"]);
    });
}

#[test]
fn rejected_member_removal_is_retried_before_any_reset() {
    removal(0, async |world| {
        join_spare(world).await;
        world.machine("cp-3").etcd_stop();
        remove(world, "cp-3");
        let attempts = || world.calls("EtcdRemoveMemberByID").len();
        for refusals in 1..=3 {
            fail_member_removal(world, Fault::UnhealthyCluster);
            world
                .until(10, "etcd refuses", || attempts() >= refusals)
                .await;
            assert_mentions(
                &blocked(world, "cp-3", "LeaveFailed").await,
                &["unhealthy cluster"],
            );
            assert_eq!(world.calls("Reset"), [""; 0]);
        }
        world.gone(MACHINE, "cp-3").await;
        assert!(attempts() > 3);
        assert_eq!(changes(world)[attempts()..], ["Reset of cp-3"]);
    });
}

#[test]
fn unreachable_talos_api_on_a_ready_node_blocks_without_the_lock() {
    removal(0, async |world| {
        join_spare(world).await;
        world.machine("cp-3").slow(Duration::from_mins(5));
        remove(world, "cp-3");
        assert_mentions(
            &blocked(world, "cp-3", "NodeUnreachable").await,
            &["unreachable"],
        );
        explained(world, "cp-3", "NodeUnreachable").await;
        advises(world, "why", "ichor cancel").await;
        unlocked(world).await;
        let transitions = || Some(world.object(LEASE, LOCK)?["spec"]["leaseTransitions"].clone());
        let before = transitions();
        // This lasts beyond the five minutes after which a machine can count as dead.
        for _ in 0..6 {
            stays("nothing is sent, and the lock is not taken", || {
                transitions() == before
                    && world.object(NODE, "cp-3").unwrap().is_ready()
                    && changes(world).is_empty()
            })
            .await;
        }
        world.machine("cp-3").slow(Duration::from_millis(2));
        world.gone(MACHINE, "cp-3").await;
    });
}

#[test]
fn unreachable_node_is_removed_through_a_peer_and_waits_for_skip_reset() {
    removal(0, async |world| {
        join_spare(world).await;
        run_pod(world, "web", "cp-3", json!({})).await;
        // Connections time out instead of being refused.
        world.machine("cp-3").cut();
        world
            .api
            .intercept(|_| Some(RequestFault::Delay(Duration::from_millis(100))));
        remove(world, "cp-3");
        assert_mentions(
            &blocked(world, "cp-3", "SkipResetNeeded").await,
            &[names::SKIP_RESET],
        );
        unlocked(world).await;
        assert!(world.object(POD, "web").is_none_or(|pod| pod.is_deleted()));
        assert_eq!(members(world).await, ["cp-1", "cp-2", "cp-4"]);
        world.annotate(MACHINE, "cp-3", names::SKIP_RESET, "true");
        world.gone(MACHINE, "cp-3").await;
        assert!(world.object(NODE, "cp-3").is_none());
        assert_eq!(not_wiped(world), ["cp-3"]);

        world.machine("cp-3").heal();
        assert_mentions(
            &cluster_is(world, "Healthy", "False", "NotWipedSeenAgain").await,
            &["cp-3"],
        );
        world.annotate(
            CLUSTER,
            "demo",
            names::FORGET,
            world.machine("cp-3").hardware_uuid.as_str(),
        );
        world
            .until(2, "the record is gone", || not_wiped(world).is_empty())
            .await;
        assert_eq!(changes(world), ["EtcdRemoveMemberByID of cp-1"]);
    });
}

#[test]
fn why_releases_a_dead_worker_and_wipes_it_when_it_returns() {
    removal(1, async |world| {
        world.cut_power("worker-1").await;
        world
            .machine_with("worker-1", "NodeReady", "KubeletNotReady")
            .await;
        world
            .types(&advised(world, "worker-1", "NodeUnreachable").await)
            .await;
        resolve(world, "worker-1", "SkipResetNeeded").await;
        world.gone(MACHINE, "worker-1").await;
        world.restore_power("worker-1").await;
        cluster_is(world, "Healthy", "False", "NotWipedSeenAgain").await;
        world
            .types(&advised(world, "worker-1", "SeenAgain").await)
            .await;
        cluster_is(world, "Healthy", "True", "AllHealthy").await;
    });
}
