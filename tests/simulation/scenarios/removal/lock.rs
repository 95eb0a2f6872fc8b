//! Removals whose Lease is held by someone else or cannot be written.

use http::Method;
use ichor_api::names::{CANCEL_REMOVAL, SKIP_RESET};
use jiff::SignedDuration;
use serde_json::{Value, json};

use super::{
    LOCK, assert_mentions, blocked, changes, cluster_is, delete, free, holder, machine,
    managed_again, not_wiped, removal, remove_blocked, uncordoned, unlocked,
};
use crate::api::resources::{CLUSTER, LEASE, MACHINE};
use crate::api::{RequestFault, items};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{assert_unchanged, on_workers};
use crate::world::World;

/// Fails the requests with this method whose path ends with `path`, and no others.
fn fail(world: &World, method: Method, path: String) {
    world.api.intercept(move |request| {
        let matches = request.method() == method && request.uri().path().ends_with(&path);
        matches.then_some(RequestFault::Status(500))
    });
}

fn fail_lease_writes(world: &World) {
    fail(world, Method::PATCH, format!("/leases/{LOCK}"));
}

fn end_faults(world: &World) {
    world.api.intercept(|_| None);
}

fn abandoned(world: &World) -> Vec<Value> {
    items(&world.cluster()["status"]["abandoned"]).to_vec()
}

/// Lets the removal of `worker-1` reach its last step, and finish while the Lease is unwritable.
async fn finish_without_lease_writes(world: &World) {
    fail(world, Method::DELETE, "/nodes/worker-1".to_owned());
    world.machine_with("worker-1", "Removal", "Finish").await;
    fail_lease_writes(world);
    world.gone(MACHINE, "worker-1").await;
    assert_ne!(holder(world), "");
}

#[test]
fn external_lease_is_waited_out_regardless_of_its_timestamps() {
    removal(2, async |world| {
        if world.object(LEASE, LOCK).is_none() {
            world
                .api
                .create(LEASE, "default", json!({"metadata": {"name": LOCK}}));
        }
        // By wall clock, one Lease has expired and the other never will.
        let cases = [("worker-1", -1), ("worker-2", 24 * 365 * 900)];
        for (resets, (name, hours)) in cases.into_iter().enumerate() {
            let then = format!("{:.6}", clock::now() + SignedDuration::from_hours(hours));
            let spec = json!({
                "holderIdentity": "a person", "leaseDurationSeconds": 10,
                "leaseTransitions": i32::MAX, "acquireTime": then, "renewTime": then,
            });
            world.edit(LEASE, LOCK, json!({"spec": spec}));
            remove(world, name);
            assert_mentions(
                &blocked(world, name, "ClusterLockHeld").await,
                &["a person"],
            );
            assert_eq!(world.calls("Reset").len(), resets);
            world.gone(MACHINE, name).await;
            assert_eq!(world.calls("Reset").len(), resets + 1);
            unlocked(world).await;
        }
    });
}

#[test]
fn failed_lease_renewal_prevents_talos_calls_and_records_no_intent() {
    removal(1, async |world| {
        remove_blocked(world, "worker-1").await;
        fail_lease_writes(world);
        free(world, "worker-1");
        assert_mentions(
            &blocked(world, "worker-1", "ClusterLockHeld").await,
            &[LOCK, "injected fault"],
        );

        // Once it has settled, the status is not rewritten and records no reset.
        clock::minutes(1).await;
        let stood = machine(world, "worker-1");
        clock::seconds(65).await;
        assert_eq!(machine(world, "worker-1").json(), stood.json());
        assert!(stood["status"]["intent"].is_null());
        let record = &stood["status"]["removal"];
        assert!(items(&record["wiped"]).is_empty(), "{record}");
        assert!(
            items(&record["steps"])
                .iter()
                .all(|step| step["name"] != "Confirm"),
            "{record}"
        );
        assert_eq!(changes(world), [""; 0]);

        // Nothing was sent, so the removal can still be canceled.
        world.types("kubectl ichor cancel worker-1").await;
        end_faults(world);
        managed_again(world, &stood).await;
        unlocked(world).await;
        uncordoned(world, "worker-1").await;
        assert_eq!(changes(world), [""; 0]);
    });
}

#[test]
fn cancellation_waits_for_the_lock_release_and_is_not_reported_as_abandoned() {
    removal(1, async |world| {
        let before = machine(world, "worker-1");
        remove_blocked(world, "worker-1").await;
        fail_lease_writes(world);
        world.annotate(MACHINE, "worker-1", CANCEL_REMOVAL, "true");
        assert_mentions(
            &blocked(world, "worker-1", "ClusterLockHeld").await,
            &["cancel"],
        );
        uncordoned(world, "worker-1").await;

        end_faults(world);
        managed_again(world, &before).await;
        unlocked(world).await;
        cluster_is(world, "Healthy", "True", "AllHealthy").await;
        assert!(abandoned(world).is_empty());
        assert_eq!(changes(world), [""; 0]);
    });
}

#[test]
fn removal_completes_even_if_the_lock_cannot_be_released() {
    removal(1, async |world| {
        remove(world, "worker-1");
        finish_without_lease_writes(world).await;
        // The Lease is now held for an object that no longer exists.
        clock::minutes(1).await;
        cluster_is(world, "Healthy", "True", "AllHealthy").await;
        end_faults(world);
        unlocked(world).await;
        assert!(abandoned(world).is_empty());
    });
}

#[test]
fn unreleased_lock_of_an_unreachable_machine_is_not_reported_as_abandoned() {
    removal(1, async |world| {
        world.cut_power("worker-1").await;
        remove(world, "worker-1");
        blocked(world, "worker-1", "SkipResetNeeded").await;
        world.annotate(MACHINE, "worker-1", SKIP_RESET, "true");
        finish_without_lease_writes(world).await;
        world
            .until(2, "the machine is on record", || {
                assert!(abandoned(world).is_empty());
                not_wiped(world) == ["worker-1"]
            })
            .await;
        // Reconcile the cluster before the Lease can be released.
        world.annotate(CLUSTER, "demo", "look", "again");
        clock::seconds(5).await;
        end_faults(world);
        unlocked(world).await;
        assert!(abandoned(world).is_empty());
    });
}

#[test]
fn deleted_lease_is_recreated_before_any_talos_call() {
    on_workers(2, async |world| {
        remove_blocked(world, "worker-1").await;
        delete(world, LEASE, LOCK);
        world
            .until(6, "the removal has a new Lease", || {
                holder(world).contains(machine(world, "worker-1").uid())
            })
            .await;
        assert_unchanged(world);
        free(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
        unlocked(world).await;
    });
}
