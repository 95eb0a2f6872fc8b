//! Removing machines from the cluster.

mod cancel;
mod dead;
mod drain;
mod lock;
mod refusals;
mod reset;
mod storage;
mod unread_node;

use ichor_agent::Settings;
use ichor_api::{TalosMachine, TalosMachineStatus, names};
use ichor_fake_talos::{SimOptions, TalosVersion};
use ichor_talos::Stage;
use serde_json::json;

use super::scenario_with;
use super::steps::{
    assert_mentions, free, holder, is_cordoned, managed_again, remove_blocked, run_pod,
};
use crate::api::resources::{BUDGET, CLUSTER, DEPLOYMENT, MACHINE, POD, Resource};
use crate::api::{Stored, items, selects, text};
use crate::cases::procedures::remove;
use crate::clock;
use crate::world::{Topology, World};

const LOCK: &str = "ichor-demo";

#[test]
fn removal_works_on_talos_1_13() {
    let old = |options: &mut SimOptions, _: &mut Settings| options.version = TalosVersion::V1_13;
    removal_with(1, old, async |world| {
        join_spare(world).await;
        for name in ["cp-3", "worker-1"] {
            assert!(text(&machine(world, name)["status"]["talosVersion"]).starts_with("v1.13"));
            remove(world, name);
            world.gone(MACHINE, name).await;
            assert_eq!(world.machine(name).now().stage, Stage::Maintenance);
        }
        assert_eq!(
            changes(world),
            [
                "EtcdLeaveCluster of cp-3",
                "Reset of cp-3",
                "Reset of worker-1"
            ]
        );
        assert_eq!(members(world).await, ["cp-1", "cp-2", "cp-4"]);
    });
}

/// Runs `test` on three schedulable control planes and some workers, without a workload. The
/// agents run on `cp-1` and `cp-2`, and `cp-1` leads etcd.
fn removal(workers: usize, test: impl AsyncFnOnce(&World) + Send) {
    removal_with(workers, |_, _| {}, test);
}

fn removal_with(
    workers: usize,
    change: impl FnOnce(&mut SimOptions, &mut Settings) + Send,
    test: impl AsyncFnOnce(&World) + Send,
) {
    let change = |options: &mut SimOptions, settings: &mut Settings| {
        options.workers = workers;
        options.named.clear();
        change(options, settings);
    };
    scenario_with(Topology::AllPurpose, change, async |world| {
        let workload = world.object(DEPLOYMENT, "db").unwrap();
        delete(world, DEPLOYMENT, "db");
        delete(world, BUDGET, "db");
        for pod in world.api.list(POD) {
            if selects(&workload, &pod) {
                world.api.delete(POD, &pod, true);
            }
        }
        test(world).await;
    });
}

fn machine(world: &World, name: &str) -> Stored {
    world.object(MACHINE, name).unwrap()
}

/// Deletes an object without a grace period.
fn delete(world: &World, resource: Resource, name: &str) {
    world
        .api
        .delete(resource, &world.object(resource, name).unwrap(), true);
}

/// The calls that change a machine or etcd's membership, as `METHOD of MACHINE`.
fn changes(world: &World) -> Vec<String> {
    let calls = world.recorded_calls().into_iter();
    calls
        .map(|call| format!("{} of {}", call.method, call.node))
        .collect()
}

/// The sorted names of etcd's members, which must all be voters.
async fn members(world: &World) -> Vec<String> {
    let members = world.sim.etcd_members().await.unwrap();
    assert!(
        members.iter().all(|m| m.started && !m.learner),
        "{members:?}"
    );
    let mut names: Vec<String> = members.into_iter().map(|m| m.name).collect();
    names.sort();
    names
}

/// The machines that the cluster records as released without a wipe.
fn not_wiped(world: &World) -> Vec<String> {
    let cluster = world.cluster();
    let entries = items(&cluster["status"]["notWiped"]).iter();
    entries
        .map(|entry| text(&entry["machine"]).to_owned())
        .collect()
}

/// Makes `cp-4` a fourth voter, and waits until the agent has adopted it.
async fn join_spare(world: &World) {
    world.machine("cp-4").join().await.unwrap();
    world.declare("cp-4", true);
    let has_joined = || machine(world, "cp-4").condition("Joined")["status"] == "True";
    world.until(5, "cp-4 has joined", has_joined).await;
}

/// Waits until the removal is blocked for `reason`, and returns the message.
async fn blocked(world: &World, name: &str, reason: &str) -> String {
    blocked_saying(world, name, reason, "").await
}

/// Like [`blocked`], but also waits until the message contains `part`.
async fn blocked_saying(world: &World, name: &str, reason: &str, part: &str) -> String {
    let condition = || machine(world, name).condition("Removal").clone();
    let is_blocked = || {
        let found = condition();
        found["status"] == "False"
            && found["reason"] == reason
            && text(&found["message"]).contains(part)
    };
    world
        .until(
            15,
            &format!("{name} is blocked for {reason} {part}"),
            is_blocked,
        )
        .await;
    text(&condition()["message"]).to_owned()
}

/// Waits until a condition of the cluster has this status and reason, and returns its message.
async fn cluster_is(world: &World, condition: &str, status: &str, reason: &str) -> String {
    let message = world
        .condition_with(CLUSTER, "demo", condition, reason)
        .await;
    assert_eq!(world.cluster().condition(condition)["status"], status);
    message
}

/// Asserts `holds` for two of the agent's retry intervals.
async fn stays(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..65 {
        clock::seconds(1).await;
        assert!(holds(), "it is no longer true that {what}");
    }
}

async fn unlocked(world: &World) {
    world
        .until(6, "the lock is free", || holder(world).is_empty())
        .await;
}

async fn uncordoned(world: &World, name: &str) {
    world
        .until(2, "the Node is uncordoned", || !is_cordoned(world, name))
        .await;
}

/// Approves `cp-4` without joining it, which must leave the cluster Ready.
async fn approve_spare_in_maintenance(world: &World) {
    world.declare("cp-4", true);
    world.machine_with("cp-4", "Ready", "Maintenance").await;
    assert_eq!(machine(world, "cp-4").condition("Ready")["status"], "False");
    stays("the cluster is Ready", || world.cluster().is_ready()).await;
}

/// Deletes a machine through admission, and returns its last status. Another controller's finalizer
/// keeps that readable, and must outlast the agent's.
async fn status_after_removal(world: &World, name: &str) -> TalosMachineStatus {
    let set_finalizers =
        |list| world.edit(MACHINE, name, json!({"metadata": {"finalizers": list}}));
    set_finalizers(json!([names::MACHINE_FINALIZER, "example.org/reader"]));
    world.annotate(MACHINE, name, names::ALLOW_DELETE, "true");
    world.types(&format!("kubectl delete tm {name}")).await;
    let is_released =
        || machine(world, name)["metadata"]["finalizers"] == json!(["example.org/reader"]);
    world.until(30, "the agent releases it", is_released).await;
    let released: TalosMachine = serde_json::from_str(machine(world, name).json()).unwrap();
    set_finalizers(json!(null));
    world.gone(MACHINE, name).await;
    released.status.unwrap()
}
