//! The advice for a worker's TalosMachine, and for its removal.

use ichor_api::names;
use serde_json::{Value, json};

use super::{advised, advises_edit, cleared, explained, resolve};
use crate::api::items;
use crate::api::resources::{BUDGET, DEPLOYMENT, MACHINE, NODE, REPLICA_SET};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{
    assert_unchanged, bind_local_volume, blocked, create, delete, healthy, identity, manifest,
    on_workers, pods_of, remove_blocked, unmanage, with_workers,
};
use crate::world::{World, workload};

const WORKER: &str = "worker-1";

/// Overwrites fields of a machine's recorded identity.
fn record(world: &World, name: &str, identity: Value) {
    world.edit(MACHINE, name, json!({"status": {"identity": identity}}));
}

#[test]
fn why_resolves_problems_with_the_object_of_a_worker() {
    with_workers(async |world| {
        record(world, WORKER, json!({"clusterUID": "another"}));
        resolve(world, WORKER, "ClusterReplaced").await;

        delete(world, NODE, WORKER);
        let restart = advised(world, WORKER, "NodeNotReady").await;
        assert!(restart.ends_with(" service kubelet restart"), "{restart}");
        // A simulated kubelet registers its Node only when it boots.
        world.machine(WORKER).power_cycle().await;
        healthy(world, WORKER).await;

        world.create(MACHINE, "twin", manifest(world, WORKER));
        advises_edit(world, "twin", "DuplicateAddress").await;
        let elsewhere = json!({"spec": {"address": world.sim.spare_address()}});
        world.edit(MACHINE, "twin", elsewhere);
        cleared(world, "twin", "DuplicateAddress").await;

        // A wrong role is detected both before and after the machine is adopted.
        let (adopted, mut spec) = (identity(world, "worker-2"), manifest(world, "worker-2"));
        spec["role"] = "controlplane".into();
        unmanage(world, "worker-2");
        world.create(MACHINE, "worker-2", spec.clone());
        resolve(world, "worker-2", "RoleMismatch").await;
        world.create(MACHINE, "worker-2", spec);
        explained(world, "worker-2", "RoleMismatch").await;
        record(world, "worker-2", adopted);
        remove(world, "worker-2");
        blocked(world, "worker-2", "RoleMismatch").await;
        resolve(world, "worker-2", "RoleMismatch").await;
        assert_unchanged(world);
    });
}

#[test]
fn why_resolves_the_blocked_removal_of_a_worker() {
    on_workers(3, async |world| {
        // Create this first, so that it is older than the objects that cancellations recreate.
        let mut ghost = manifest(world, "worker-3");
        ghost["clusterRef"]["name"] = "elsewhere".into();
        create(world, MACHINE, "ghost", Value::Null, ghost);

        remove_blocked(world, WORKER).await;
        record(world, WORKER, json!({"nodeID": "another"}));
        resolve(world, WORKER, "Reinstalled").await;
        let node_id = world.machine(WORKER).now().node_id.unwrap();
        let is_identified = || {
            let machine = world.object(MACHINE, WORKER);
            machine.is_some_and(|m| m["status"]["identity"]["nodeID"] == node_id)
        };
        world.until(5, "it is identified", is_identified).await;
        remove(world, WORKER);
        blocked(world, WORKER, "DrainFailed").await;

        world.annotate(MACHINE, WORKER, names::ALLOW_DELETE, Value::Null);
        resolve(world, WORKER, "Held").await;
        record(world, WORKER, json!({"clusterUID": "another"}));
        blocked(world, WORKER, "ClusterReplaced").await;
        resolve(world, WORKER, "ClusterReplaced").await;

        bind_local_volume(world, WORKER);
        let command = advised(world, WORKER, "LocalData").await;
        let arguments: Vec<_> = command.split(' ').skip(2).collect();
        let answers = format!("lose it\n{WORKER}\n");
        let output = world.run_on_terminal(&arguments, &answers).await;
        assert_eq!(output.code, 0, "{output:?}");
        blocked(world, WORKER, "DrainFailed").await;

        remove(world, "worker-2");
        explained(world, "worker-2", "ClusterLockHeld").await;
        record(world, "ghost", json!({"nodeID": node_id}));
        blocked(world, WORKER, "DuplicateMachine").await;
        resolve(world, WORKER, "DuplicateMachine").await;
        let is_canceled = || items(&world.cluster()["status"]["takenBack"]).is_empty();
        world.until(5, "the cancellation ends", is_canceled).await;
        world.declare(WORKER, true);
        resolve(world, WORKER, "DuplicateMachine").await;
        world.gone(MACHINE, "worker-2").await;

        explained(world, "ghost", "ClusterMissing").await;
        remove(world, "ghost");
        blocked(world, "ghost", "ClusterMissing").await;
        resolve(world, "ghost", "ClusterMissing").await;
        assert_eq!(world.calls("Reset"), ["worker-2"]);
    });
}

#[test]
fn why_adds_the_replica_that_a_drain_needs() {
    on_workers(2, async |world| {
        let web = workload("web", Some(2));
        let budget = json!({"selector": web["spec"]["selector"], "minAvailable": 2});
        let web = world.api.create(DEPLOYMENT, "default", web);
        let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": web.uid(), "controller": true});
        let set = json!({"metadata": {"name": "web", "ownerReferences": [owner]}});
        world.api.create(REPLICA_SET, "default", set);
        create(world, BUDGET, "web", Value::Null, budget);
        clock::seconds(10).await;
        let mut pods = pods_of(world, "web").into_iter();
        assert!(pods.any(|pod| pod["spec"]["nodeName"] == WORKER));
        remove(world, WORKER);
        assert_eq!(
            resolve(world, WORKER, "DrainFailed").await,
            "kubectl scale deployment/web --replicas=3 -n default"
        );
        world.gone(MACHINE, WORKER).await;
    });
}

#[test]
fn a_worker_that_is_declared_as_the_second_control_plane_can_be_deleted() {
    on_workers(1, async |world| {
        let mut spec = manifest(world, WORKER);
        spec["role"] = "controlplane".into();
        unmanage(world, WORKER);
        world.create(MACHINE, WORKER, spec);
        resolve(world, WORKER, "RoleMismatch").await;
        assert_unchanged(world);
    });
}
