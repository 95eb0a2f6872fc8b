//! Deleting and re-creating a TalosCluster.

use std::time::Duration;

use http::Method;
use ichor_api::names;
use ichor_talos::Stage;
use serde_json::{Value, json};

use super::advice::resolve;
use super::operations::most_cordoned;
use super::steps::prints;
use crate::api::resources::{BUDGET, CLUSTER, DEPLOYMENT, MACHINE, NODE, POD};
use crate::api::{RequestFault, User};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::advises;
use crate::scenarios::steps::{
    adopt_spare, assert_unchanged, blocked, changes, condition, cordoned, crash_agents, create,
    create_cluster, delete_cluster, identity, manifest, pods_of, ready, run_on, unmanage,
    with_workers,
};
use crate::world::World;

async fn all_gone(world: &World) {
    world.gone(CLUSTER, "demo").await;
    let is_empty = || world.api.list(MACHINE).is_empty();
    world.until(5, "the machines are gone", is_empty).await;
}

#[test]
fn a_cluster_deleted_during_a_removal_is_torn_down() {
    with_workers(async |world| {
        run_on(world, "app", "worker-1").await;
        let selector = &world.object(DEPLOYMENT, "app").unwrap()["spec"]["selector"];
        let budget = json!({"selector": selector, "minAvailable": 1});
        create(world, BUDGET, "app", Value::Null, budget);
        let pod = pods_of(world, "app").remove(0);
        remove(world, "worker-1");
        blocked(world, "worker-1", "DrainFailed").await;
        cordoned(world, "worker-1", true).await;
        delete_cluster(world, "demo");
        all_gone(world).await;
        // The removal stops and its cordon is reverted.
        cordoned(world, "worker-1", false).await;
        assert_unchanged(world);
        assert!(!world.object(POD, pod.name()).unwrap().is_deleted());
    });
}

#[test]
fn removal_past_its_leave_finishes_before_the_cluster_is_deleted() {
    with_workers(async |world| {
        adopt_spare(world).await;
        remove(world, "cp-3");
        world.reach("after-LeaveEtcd", "cp-3").await;
        crash_agents(world);
        // The machine responds too slowly to be reset yet.
        let machine = world.machine("cp-3");
        machine.slow(Duration::from_mins(5));
        blocked(world, "cp-3", "NodeUnreachable").await;
        delete_cluster(world, "demo");
        // Workers are released immediately. The control planes stay to confirm that the member left.
        world.gone(MACHINE, "worker-1").await;
        world.gone(MACHINE, "worker-2").await;
        clock::minutes(2).await;
        for name in ["cp-1", "cp-2", "cp-3", "cp-4"] {
            assert!(world.object(MACHINE, name).is_some(), "{name}");
        }
        machine.slow(Duration::ZERO);
        all_gone(world).await;
        assert_eq!(world.calls("Reset"), ["cp-3"]);
        assert_eq!(machine.now().stage, Stage::Maintenance);
    });
}

#[test]
fn recreated_cluster_readopts_etcd_members_and_other_machines_need_consent() {
    with_workers(async |world| {
        let first = world.cluster();
        // Force-delete the TalosCluster. Failing machine deletions keeps its TalosMachines.
        world.api.intercept(|request| {
            let is_machine = request.uri().path().contains("/talosmachines/")
                && request.extensions().get() == Some(&User::Agent);
            (request.method() == Method::DELETE && is_machine).then_some(RequestFault::Status(500))
        });
        delete_cluster(world, "demo");
        world.edit(CLUSTER, "demo", json!({"metadata": {"finalizers": null}}));
        world.gone(CLUSTER, "demo").await;

        // Without the cluster, no machine is changed and the removal can only be canceled.
        remove(world, "worker-2");
        blocked(world, "worker-2", "ClusterMissing").await;
        advises(world, "why worker-2", "ichor cancel").await;
        world.api.intercept(|_| None);
        world.annotate(MACHINE, "worker-2", names::CANCEL_REMOVAL, "true");
        world.gone(MACHINE, "worker-2").await;

        // worker-1 is now the last worker.
        let mut spec = first["spec"].clone();
        spec["schedulable"] = "true".into();
        create(world, CLUSTER, "demo", Value::Null, spec);
        let uid = world.cluster().uid().to_owned();
        assert_ne!(first.uid(), uid);
        for name in ["cp-1", "cp-2", "cp-3"] {
            let is_adopted = || identity(world, name)["clusterUID"] == uid;
            world.until(5, "the member is adopted", is_adopted).await;
        }
        ready(world, "worker-1", "False", "ClusterReplaced").await;
        let consent = format!("{}={uid}", names::ADOPT_CLUSTER);
        advises(world, "why worker-1", &consent).await;
        remove(world, "worker-1");
        blocked(world, "worker-1", "ClusterReplaced").await;
        assert_unchanged(world);
        world.annotate(MACHINE, "worker-1", names::ADOPT_CLUSTER, uid);
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}

/// Runs the first command in the output of `line`, which must exit with `code`.
async fn follow_advice(world: &World, line: &str, code: u8) {
    let output = world.run_command(line).await;
    assert_eq!(output.code, code, "{output:?}");
    let text = output.text();
    let advice = text.lines().find(|line| line.starts_with("  kubectl "));
    for command in advice.unwrap().split(" && ") {
        world.types(command).await;
    }
}

#[test]
fn the_advice_for_a_machine_without_a_cluster_deletes_only_its_object() {
    with_workers(async |world| {
        for (line, code) in [("why", 4), ("why stray", 4), ("status stray", 0)] {
            let spec =
                json!({"clusterRef": {"name": "other"}, "role": "worker", "address": "192.0.2.99"});
            create(world, MACHINE, "stray", Value::Null, spec);
            ready(world, "stray", "False", "NotApproved").await;
            let status = world.types("kubectl ichor status").await;
            assert!(!status.contains("ichor approve stray"), "{status}");
            follow_advice(world, &format!("kubectl ichor {line}"), code).await;
            world.gone(MACHINE, "stray").await;
        }

        // These machines were adopted before their TalosCluster was force-deleted.
        world.api.intercept(|request| {
            let is_machine = request.uri().path().contains("/talosmachines/")
                && request.extensions().get() == Some(&User::Agent);
            (request.method() == Method::DELETE && is_machine).then_some(RequestFault::Status(500))
        });
        delete_cluster(world, "demo");
        world.edit(CLUSTER, "demo", json!({"metadata": {"finalizers": null}}));
        world.gone(CLUSTER, "demo").await;
        for (name, command, code) in [
            ("worker-1", "remove", 4),
            ("worker-2", "status", 0),
            ("cp-3", "why", 4),
        ] {
            ready(world, name, "False", "ClusterMissing").await;
            follow_advice(world, &format!("kubectl ichor {command} {name}"), code).await;
            world.gone(MACHINE, name).await;
        }
        assert_unchanged(world);
    });
}

#[test]
fn duplicate_cluster_runs_no_disruptive_operation() {
    with_workers(async |world| {
        let healthy = ["Healthy", "True", "AllHealthy"];
        create_cluster(world, "twin");
        unmanage(world, "worker-1");
        for name in ["cp-1", "cp-2", "cp-3", "worker-1"] {
            let mut spec = manifest(world, name);
            spec["clusterRef"]["name"] = "twin".into();
            create(world, MACHINE, &format!("twin-{name}"), Value::Null, spec);
        }
        let message = world
            .condition_with(CLUSTER, "twin", "Healthy", "DuplicateCluster")
            .await;
        assert!(message.contains("default/demo"), "{message}");
        condition(world, CLUSTER, "demo", healthy, "").await;
        let is_adopted = || !identity(world, "twin-worker-1")["nodeID"].is_null();
        world.until(5, "the worker is adopted", is_adopted).await;
        world.annotate(MACHINE, "twin-worker-1", names::ALLOW_LAST_WORKER, "true");
        remove(world, "twin-worker-1");
        let message = blocked(world, "twin-worker-1", "Held").await;
        assert!(message.contains("default/demo"), "{message}");
        assert_unchanged(world);

        resolve(world, "twin", "DuplicateCluster").await;
        world.gone(CLUSTER, "twin").await;
        world.gone(MACHINE, "twin-worker-1").await;
        assert_unchanged(world);
        condition(world, CLUSTER, "demo", healthy, "").await;
    });
}

#[test]
fn deleted_cluster_releases_all_its_machines() {
    with_workers(async |world| {
        let consent = format!(
            "kubectl annotate tcl demo -n default {}=true",
            names::ALLOW_DELETE
        );
        prints(world, "kubectl delete tcl demo", 1, &[&consent]).await;
        world.types(&consent).await;
        world.types("kubectl delete tcl demo").await;
        world.gone(CLUSTER, "demo").await;
        world
            .until(2, "the machines are released", || {
                world.api.list(MACHINE).is_empty()
            })
            .await;
        assert_unchanged(world);
        assert_eq!((most_cordoned(world), world.api.list(NODE).len()), (0, 5));
    });
}

#[test]
fn orphaning_the_cluster_wipes_no_data_that_blocks_a_removal() {
    with_workers(async |world| {
        adopt_spare(world).await;
        remove(world, "cp-3");
        world.stop_at("leave-after-call").await;
        super::steps::bind_local_volume(world, "cp-3");
        world.start_agents(crate::world::Resumed::BySamePod);
        blocked(world, "cp-3", "LocalData").await;
        delete_cluster(world, "demo");
        all_gone(world).await;
        assert_eq!(world.calls("Reset"), [""; 0]);
    });
}
