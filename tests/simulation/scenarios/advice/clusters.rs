//! The advice for the deletion of a cluster, and for an abandoned removal.

use ichor_api::names;
use serde_json::{Value, json};

use super::{advised, explained, resolve};
use crate::api::items;
use crate::api::resources::{CLUSTER, MACHINE};
use crate::scenarios::steps::{
    assert_unchanged, condition, cordoned, create, delete_cluster, manifest, on_workers, prints,
    remove_blocked, unlocked, without_workers,
};

#[test]
fn a_stripped_finalizer_leaves_a_record_that_names_the_node() {
    on_workers(3, async |world| {
        let (healthy, abandoned) = (
            ["Healthy", "True", "AllHealthy"],
            ["Healthy", "False", "AbandonedRemoval"],
        );
        let strip = |name| {
            let patch = json!({"metadata": {"finalizers": null}});
            format!("kubectl patch tm {name} -p '{patch}'")
        };
        remove_blocked(world, "worker-1").await;
        let as_editor = strip("worker-1") + " --context editor";
        prints(world, &as_editor, 1, &["denied", "override"]).await;
        world.types(&strip("worker-1")).await;
        world.gone(MACHINE, "worker-1").await;
        let part = "Node worker-1 is still cordoned";
        condition(world, CLUSTER, "demo", abandoned, part).await;
        let (cluster, machine) = (world.cluster(), world.machine("worker-1"));
        let [record] = items(&cluster["status"]["abandoned"]) else {
            panic!("{}", cluster.json());
        };
        let address = machine.address().to_string();
        assert_eq!(
            ["node", "hardwareUUID", "address", "step"].map(|key| &record[key]),
            ["worker-1", &machine.hardware_uuid, &address, "Drain"]
        );
        unlocked(world).await;
        cordoned(world, "worker-1", true).await;
        assert_unchanged(world);

        // Adopting the machine with a new object clears the record.
        world.declare("worker-1", true);
        condition(world, CLUSTER, "demo", healthy, "").await;
        cordoned(world, "worker-1", false).await;

        // So does the advised wipe.
        remove_blocked(world, "worker-2").await;
        world.types(&strip("worker-2")).await;
        condition(world, CLUSTER, "demo", abandoned, "").await;
        let wipe = advised(world, "worker-2", "Abandoned").await;
        world.types(&wipe).await;
        condition(world, CLUSTER, "demo", healthy, "").await;
    });
}

#[test]
fn why_resolves_empty_and_terminating_clusters() {
    without_workers(async |world| {
        let talos = json!({"credentialsSecretRef": {"name": "talos"}});
        let spec = json!({"controlPlane": {"count": 3}, "talos": talos});
        create(world, CLUSTER, "other", json!({}), spec);
        let mut spec = manifest(world, "cp-4");
        (spec["clusterRef"]["name"], spec["approved"]) = ("other".into(), false.into());
        create(world, MACHINE, "cp-4", json!({}), spec);
        resolve(world, "other", "NoMachines").await;

        // Another controller's finalizer holds the machine.
        let set_finalizers =
            |list| world.edit(MACHINE, "cp-4", json!({"metadata": {"finalizers": list}}));
        set_finalizers(json!([names::MACHINE_FINALIZER, "example.org/reader"]));
        delete_cluster(world, "other");
        world
            .condition_with(CLUSTER, "other", "Ready", "TearingDown")
            .await;
        explained(world, "other", "Teardown").await;
        set_finalizers(Value::Null);
        world.gone(CLUSTER, "other").await;

        let mut spec = manifest(world, "cp-4");
        (spec["approved"], spec["rejected"]) = (false.into(), true.into());
        world.create(MACHINE, "cp-4", spec);
        resolve(world, "cp-4", "Rejected").await;
    });
}
