//! Several TalosMachines that describe one machine.

use serde_json::{Value, json};

use crate::api::resources::{CLUSTER, MACHINE, OPERATION};
use crate::api::text;
use crate::cases::procedures::{reboot, remove};
use crate::clock;
use crate::scenarios::steps::{
    FORWARDER, assert_unchanged, blocked, configure_spare, cordoned, create, create_cluster,
    delete_cluster, healthy, identity, manifest, ready, unlocked, voters, with_workers,
    without_workers,
};
use crate::world::World;

/// Creates a TalosMachine in the cluster `other` with the address of `name`, and returns its name.
fn duplicate(world: &World, name: &str) -> String {
    let (duplicate, mut spec) = (format!("ghost-of-{name}"), manifest(world, name));
    spec["clusterRef"]["name"] = "other".into();
    create(world, MACHINE, &duplicate, Value::Null, spec);
    duplicate
}

/// Makes `cp-4` reachable at a second address, and returns a spec with that address.
fn forwarded(world: &World, approved: bool) -> Value {
    world.route(|world, host| (host == FORWARDER).then(|| world.machine("cp-4").address()));
    let mut spec = manifest(world, "cp-4");
    spec["address"] = FORWARDER.into();
    spec["approved"] = approved.into();
    spec
}

/// Creates the TalosMachine `cp-4` as Argo CD does.
fn sync(world: &World, spec: Value) {
    let id = "machines:ichor.maesh.dev/TalosMachine:default/cp-4";
    let annotations = json!({"argocd.argoproj.io/tracking-id": id});
    create(world, MACHINE, "cp-4", annotations, spec);
}

async fn discard(world: &World, name: &str) {
    remove(world, name);
    world.gone(MACHINE, name).await;
}

#[test]
fn duplicate_in_another_cluster_does_not_change_the_machine() {
    with_workers(async |world| {
        create_cluster(world, "other");
        for name in ["worker-1", "cp-1"] {
            let duplicate = duplicate(world, name);
            let message = ready(world, &duplicate, "False", "DuplicateMachine").await;
            assert!(message.contains(&format!("default/{name} ")), "{message}");
            discard(world, &duplicate).await;
            cordoned(world, name, false).await;
            healthy(world, name).await;
        }
        assert_unchanged(world);
        assert_eq!(voters(world), ["cp-1", "cp-2", "cp-3"]);
        delete_cluster(world, "other");
        world.gone(CLUSTER, "other").await;
    });
}

#[test]
fn unapproved_machine_cannot_be_claimed_through_another_address() {
    without_workers(async |world| {
        world.declare("cp-4", false);
        configure_spare(world).await;
        let is_refused = async |owner: &str, spec: Value| {
            // Creation timestamps have a resolution of one second.
            clock::seconds(1).await;
            world.create(MACHINE, "second", spec);
            let message = ready(world, "second", "False", "DuplicateMachine").await;
            assert!(message.contains(owner), "{message}");
            discard(world, "second").await;
        };
        is_refused("cp-4", forwarded(world, true)).await;
        // The reverse case: the legitimate TalosMachine uses an address that is not its Node's.
        discard(world, "cp-4").await;
        world.create(MACHINE, "renamed", forwarded(world, false));
        is_refused("renamed", manifest(world, "cp-4")).await;
        discard(world, "renamed").await;
        assert_unchanged(world);
    });
}

#[test]
fn git_managed_object_takes_over_an_already_claimed_machine() {
    without_workers(async |world| {
        configure_spare(world).await;
        world.create(MACHINE, "other", forwarded(world, true));
        healthy(world, "other").await;
        // Creation timestamps have a resolution of one second.
        clock::seconds(1).await;
        sync(world, manifest(world, "cp-4"));
        ready(world, "other", "False", "DuplicateMachine").await;
        healthy(world, "cp-4").await;
        discard(world, "other").await;
        healthy(world, "cp-4").await;
        assert_unchanged(world);
    });
}

#[test]
fn machine_declared_in_git_is_not_drained_or_wiped_for_a_duplicate() {
    without_workers(async |world| {
        configure_spare(world).await;
        world.create(MACHINE, "other", manifest(world, "cp-4"));
        healthy(world, "other").await;
        sync(world, forwarded(world, false));
        reboot(world, "theirs", "other");
        let is_refused = || {
            text(&world.object(OPERATION, "theirs").unwrap()["status"]["message"]).contains("cp-4")
        };
        world.until(5, "the reboot is refused", is_refused).await;
        cordoned(world, "cp-4", false).await;
        remove(world, "other");
        let message = blocked(world, "other", "DuplicateMachine").await;
        assert!(message.contains("cp-4"), "{message}");
        unlocked(world).await;
        cordoned(world, "cp-4", false).await;
        assert_unchanged(world);
    });
}

#[test]
fn concurrent_adoption_has_one_winner() {
    without_workers(async |world| {
        world.declare("cp-4", false);
        configure_spare(world).await;
        create_cluster(world, "other");
        let both = [&duplicate(world, "cp-4"), "cp-4"];
        world.edit(MACHINE, "cp-4", json!({"spec": {"approved": true}}));
        let with = |reason: &str| {
            let mut names = both.into_iter();
            names.find(|name| world.object(MACHINE, name).unwrap().reason("Ready") == reason)
        };
        let is_decided = || with("Healthy").and(with("DuplicateMachine")).is_some();
        world.until(5, "one has won", is_decided).await;
        let loser = with("DuplicateMachine").unwrap();
        assert_eq!(identity(world, loser)["nodeID"], Value::Null);
        discard(world, loser).await;
        assert_unchanged(world);
        delete_cluster(world, "other");
        world.gone(CLUSTER, "other").await;
    });
}
