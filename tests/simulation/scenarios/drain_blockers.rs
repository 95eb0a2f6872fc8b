//! Drains that cannot succeed, that take long, or that only pods which are already down would block.

use serde_json::{Value, json};

use super::alerts::set_check;
use super::operations::{reboot_all, until_reason};
use super::steps::{
    bind_volume, crash_agents, create, free, is_cordoned, on_workers, prints, protect, run_pod,
    store,
};
use crate::api::resources::{
    DATABASE, LONGHORN_REPLICA, LONGHORN_SETTING, LONGHORN_VOLUME, NODE, POD,
};
use crate::cases::procedures::remove;
use crate::clock;
use crate::world::World;

/// Gives the pod of [`protect`] on `worker-1` the controller `stored`, and returns the pod's metadata.
fn own(world: &World, api_version: &str, kind: &str, labels: Value) -> Value {
    let owner = json!({"apiVersion": api_version, "kind": kind, "name": "stored", "uid": "1", "controller": true});
    let metadata = json!({"metadata": {"ownerReferences": [owner], "labels": labels}});
    world.edit(POD, "on-worker-1", metadata.clone());
    metadata
}

#[test]
fn a_single_database_instance_is_not_cordoned_and_each_choice_works() {
    for choice in 0..2 {
        on_workers(2, async |world| {
            store(world, DATABASE, json!({"instances": 1}), json!({}));
            protect(world, "worker-1").await;
            let mut replica = own(
                world,
                "postgresql.cnpg.io/v1",
                "Cluster",
                json!({"cnpg.io/instanceRole": "primary"}),
            );
            world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
            world.operation_with("DrainFailed").await;
            clock::minutes(3).await;
            assert!(
                world
                    .versions(NODE)
                    .iter()
                    .all(|n| n.name() != "worker-1" || n["spec"]["unschedulable"] != true)
            );
            prints(world, "kubectl ichor why", 4, &["skipSelector"]).await;
            world.follow_choice("DrainFailed", choice).await;

            // The operator's part.
            let spec = world.object(DATABASE, "stored").unwrap()["spec"].clone();
            if spec["instances"] == 2 {
                replica["metadata"]["labels"]["cnpg.io/instanceRole"] = "replica".into();
                run_pod(world, "replica", "worker-2", replica).await;
                world.reach("cordon", "worker-1").await;
            } else {
                assert_eq!(spec["enablePDB"], false);
            }
            free(world, "worker-1");
            world.settle().await;
        });
    }
}

#[test]
fn a_budget_for_one_pod_of_several_gets_its_cordon() {
    on_workers(2, async |world| {
        // An operator that Ichor does not know may move such a budget to the other pod.
        protect(world, "worker-1").await;
        run_pod(
            world,
            "standby",
            "worker-2",
            own(world, "apps/v1", "StatefulSet", json!({})),
        )
        .await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.operation_with("DrainFailed").await;
        assert!(is_cordoned(world, "worker-1"));
    });
}

#[test]
fn the_last_replica_of_a_longhorn_volume_blocks_the_drain_before_the_cordon() {
    on_workers(2, async |world| {
        protect(world, "worker-1").await;
        own(world, "longhorn.io/v1beta2", "InstanceManager", json!({}));
        bind_volume(
            world,
            json!({"csi": {"driver": "driver.longhorn.io", "volumeHandle": "stored"}}),
        );
        store(
            world,
            LONGHORN_VOLUME,
            json!({"numberOfReplicas": 1}),
            json!({"robustness": "healthy"}),
        );
        let replica = |node| json!({"volumeName": "stored", "nodeID": node, "healthyAt": "t"});
        create(
            world,
            LONGHORN_REPLICA,
            "first",
            Value::Null,
            replica("worker-1"),
        );
        let parts = ["volumes.longhorn.io stored", "node-drain-policy"];
        prints(world, "kubectl ichor plan reboot worker-1", 4, &parts).await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.operation_with("DrainFailed").await;
        assert!(!is_cordoned(world, "worker-1"));
        prints(world, "kubectl ichor why", 4, &parts).await;
        create(
            world,
            LONGHORN_REPLICA,
            "second",
            Value::Null,
            replica("worker-2"),
        );
        world.types("kubectl ichor plan reboot worker-1").await;
        world.reach("cordon", "worker-1").await;
    });
}

/// Gives `worker-1` an instance manager, and each of `nodes` a replica of a volume with this `status`.
async fn longhorn_on(world: &World, nodes: &[&str], status: Value) {
    protect(world, "worker-1").await;
    own(world, "longhorn.io/v1beta2", "InstanceManager", json!({}));
    let spec = json!({"numberOfReplicas": nodes.len()});
    store(world, LONGHORN_VOLUME, spec, status);
    for node in nodes {
        let replica = json!({"volumeName": "stored", "nodeID": node, "healthyAt": "t"});
        create(world, LONGHORN_REPLICA, node, Value::Null, replica);
    }
}

#[test]
fn a_longhorn_volume_that_follows_its_evicted_pod_does_not_undo_the_drain() {
    on_workers(3, async |world| {
        let attached = json!({"state": "attached", "robustness": "healthy"});
        longhorn_on(world, &["worker-1", "worker-2"], attached).await;
        let csi = json!({"driver": "driver.longhorn.io", "volumeHandle": "stored"});
        bind_volume(world, json!({"csi": csi}));
        world.types("kubectl ichor reboot worker-1").await;
        assert!(is_cordoned(world, "worker-1"));
        let moving = json!({"state": "attaching", "robustness": "unknown"});
        world.edit(LONGHORN_VOLUME, "stored", json!({"status": moving}));
        let failed = json!({"spec": {"failedAt": "t"}});
        world.edit(LONGHORN_REPLICA, "worker-1", failed);
        // A new leader checks the storage again.
        crash_agents(world);
        clock::minutes(2).await;
        assert!(is_cordoned(world, "worker-1"));
        free(world, "worker-1");
        assert!(
            world
                .within(3, || world.calls("Reboot") == ["worker-1"])
                .await
        );
        clock::minutes(5).await;
        let parts = ["1 of 2 replicas healthy"];
        prints(world, "kubectl ichor plan reboot worker-2", 4, &parts).await;
    });
}

#[test]
fn longhorn_does_not_rely_on_a_replica_on_a_cordoned_or_dead_node() {
    for is_dead in [false, true] {
        on_workers(3, async |world| {
            let plan = "kubectl ichor plan reboot worker-1";
            let nodes = ["worker-1", "worker-2"];
            longhorn_on(world, &nodes, json!({"state": "detached"})).await;
            world.types(plan).await;
            if is_dead {
                world.cut_power("worker-2").await;
                clock::minutes(2).await;
            } else {
                world.edit(NODE, "worker-2", json!({"spec": {"unschedulable": true}}));
            }
            prints(world, plan, 4, &["volumes.longhorn.io stored"]).await;
        });
    }
}

#[test]
fn the_advised_drain_policy_releases_a_last_replica_only_once_its_volume_is_detached() {
    on_workers(2, async |world| {
        let attached =
            json!({"state": "attached", "robustness": "healthy", "currentNodeID": "worker-2"});
        longhorn_on(world, &["worker-1"], attached).await;
        let policy = json!({"metadata": {"name": "node-drain-policy"}, "value": "block-if-contains-last-replica"});
        world.api.create(LONGHORN_SETTING, "default", policy);
        let plan = "kubectl ichor plan reboot worker-1";
        let advice = world.run_command(plan).await.stdout;
        let command = advice.lines().find(|line| line.contains("patch settings"));
        world.types(command.expect(&advice).trim()).await;
        prints(world, plan, 4, &["volumes.longhorn.io stored"]).await;
        let detached = json!({"state": "detached", "currentNodeID": ""});
        world.edit(LONGHORN_VOLUME, "stored", json!({"status": detached}));
        world.types(plan).await;
    });
}

#[test]
fn a_last_longhorn_replica_that_follows_its_pod_gets_its_cordon() {
    on_workers(2, async |world| {
        protect(world, "worker-1").await;
        own(world, "longhorn.io/v1beta2", "InstanceManager", json!({}));
        let state = json!({"robustness": "healthy", "currentNodeID": "worker-1"});
        store(
            world,
            LONGHORN_VOLUME,
            json!({"numberOfReplicas": 1, "dataLocality": "best-effort"}),
            state,
        );
        let replica = json!({"volumeName": "stored", "nodeID": "worker-1", "healthyAt": "t"});
        create(world, LONGHORN_REPLICA, "first", Value::Null, replica);
        world.types("kubectl ichor plan reboot worker-1").await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.reach("cordon", "worker-1").await;
    });
}

#[test]
fn plan_mentions_a_job_that_the_drain_interrupts() {
    on_workers(2, async |world| {
        run_pod(world, "on-worker-1", "worker-1", json!({})).await;
        own(world, "batch/v1", "Job", json!({}));
        prints(
            world,
            "kubectl ichor plan reboot worker-1",
            0,
            &["Job stored", "backoffLimit"],
        )
        .await;
    });
}

#[test]
fn the_gates_are_checked_again_after_a_long_drain() {
    on_workers(2, async |world| {
        set_check(world, true);
        protect(world, "worker-1").await;
        reboot_all(world, "roll", &["worker-1", "worker-2"]);
        clock::minutes(15).await;
        set_check(world, false);
        free(world, "worker-1");
        until_reason(world, "roll", "HealthCheckFailed").await;
        assert!(world.calls("Reboot").is_empty() && !is_cordoned(world, "worker-1"));
        set_check(world, true);
        world.settle().await;
    });
}

#[test]
fn the_budget_of_a_pod_on_a_dead_worker_does_not_block_its_removal() {
    on_workers(2, async |world| {
        protect(world, "worker-1").await;
        remove(world, "worker-1");
        world
            .machine_with("worker-1", "Removal", "DrainFailed")
            .await;
        world.cut_power("worker-1").await;
        world
            .machine_with("worker-1", "Removal", "SkipResetNeeded")
            .await;
    });
}

#[test]
fn a_virtual_machine_blocks_a_drain_only_if_it_cannot_migrate() {
    on_workers(2, async |world| {
        let status = |migrates| json!({"conditions": [{"type": "LiveMigratable", "status": migrates, "message": "a disk is not shared"}]});
        let instance = crate::api::resources::VIRTUAL_MACHINE;
        store(
            world,
            instance,
            json!({"evictionStrategy": "LiveMigrate"}),
            status("True"),
        );
        protect(world, "worker-1").await;
        own(world, "kubevirt.io/v1", "VirtualMachineInstance", json!({}));
        prints(
            world,
            "kubectl ichor plan reboot worker-1",
            0,
            &["KubeVirt migrates"],
        )
        .await;
        prints(
            world,
            "kubectl ichor plan upgrade --talos v1.14.2",
            0,
            &["No drain"],
        )
        .await;

        free(world, "worker-1");
        world.edit(instance, "stored", json!({"status": status("False")}));
        let cause = ["a disk is not shared", "LiveMigrateIfPossible"];
        prints(world, "kubectl ichor plan reboot worker-1", 4, &cause).await;
        prints(
            world,
            "kubectl ichor plan upgrade --talos v1.14.2",
            4,
            &["on-worker-1"],
        )
        .await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.operation_with("DrainFailed").await;
        prints(world, "kubectl ichor why", 4, &cause).await;
        let was_cordoned =
            |n: &crate::api::Stored| n.name() == "worker-1" && n["spec"]["unschedulable"] == true;
        assert!(!world.versions(NODE).iter().any(was_cordoned));

        world.edit(
            instance,
            "stored",
            json!({"spec": {"evictionStrategy": "LiveMigrateIfPossible"}}),
        );
        world.up_to_date("VersionsMatch").await;
    });
}
