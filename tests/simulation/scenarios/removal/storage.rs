//! A storage system that cannot confirm another copy blocks a removal. The tests create the
//! objects that each system would write.

use serde_json::{Value, json};

use super::{assert_mentions, blocked, changes, machine, managed_again, removal, run_pod};
use crate::api::resources::{CEPH_CLUSTER, CLAIM, DISK_POOL, Resource, VOLUME};
use crate::api::{items, text};
use crate::cases::procedures::remove;
use crate::clock;
use crate::world::World;

fn create(world: &World, resource: Resource, spec: Value, status: Value) {
    let namespace = if resource.is_namespaced {
        "default"
    } else {
        ""
    };
    let object = json!({"metadata": {"name": "stored"}, "spec": spec});
    let object = world.api.create(resource, namespace, object);
    world
        .api
        .patch(resource, &object, &json!({"status": status}));
}

/// The exit code of `plan remove`, and the result of the rule `local-data`.
async fn plan(world: &World, name: &str) -> (u8, Value) {
    let output = world
        .run_command(&format!("kubectl ichor plan remove {name} -o json"))
        .await;
    let plan: Value = serde_json::from_str(&output.stdout).unwrap();
    let check = items(&plan["checks"])
        .iter()
        .find(|check| check["rule"] == "local-data");
    (output.code, check.unwrap().clone())
}

/// Asserts that a volume of `driver` blocks the plan and the removal of `worker-1`. Returns the
/// verdict for `worker-2`.
async fn blocks(world: &World, store: &str, driver: &str) -> Value {
    let volume = json!({
        "csi": {"driver": driver, "volumeHandle": "stored"},
        "claimRef": {"namespace": "default", "name": "stored"},
    });
    create(world, VOLUME, volume, json!({"phase": "Bound"}));
    create(
        world,
        CLAIM,
        json!({"volumeName": "stored"}),
        json!({"phase": "Bound"}),
    );

    let (code, check) = plan(world, "worker-1").await;
    assert_eq!((code, text(&check["verdict"])), (4, "Wait"));
    assert_mentions(text(&check["message"]), &[store]);
    let (_, control) = plan(world, "worker-2").await;
    assert_eq!(
        world
            .run_command("kubectl ichor remove worker-1")
            .await
            .code,
        4
    );
    let before = machine(world, "worker-1");
    assert!(!before.is_deleted());

    // A plain deletion, as from Git, bypasses the plugin's check.
    remove(world, "worker-1");
    assert_mentions(&blocked(world, "worker-1", "LocalData").await, &[store]);
    world.types("kubectl ichor remove worker-1 --cancel").await;
    managed_again(world, &before).await;
    assert_eq!(changes(world), [""; 0]);
    control["verdict"].clone()
}

#[test]
fn the_only_ceph_monitor_blocks_the_removal() {
    removal(2, async |world| {
        run_pod(world, "rook-ceph-mon", "worker-1", json!({})).await;
        let status = json!({"ceph": {"health": "HEALTH_OK", "lastChecked": clock::stamp()}});
        create(world, CEPH_CLUSTER, json!({"mon": {"count": 1}}), status);
        assert_eq!(
            blocks(world, "Ceph", "rook-ceph.rbd.csi.ceph.com").await,
            "Proceed"
        );
    });
}

#[test]
fn a_mayastor_volume_without_a_replica_count_blocks_the_removal() {
    removal(2, async |world| {
        let status = json!({"used": 9, "pool_status": "Online"});
        create(world, DISK_POOL, json!({"node": "worker-1"}), status);
        assert_eq!(
            blocks(world, "Mayastor", "io.openebs.csi-mayastor").await,
            "Proceed"
        );
    });
}

#[test]
fn a_longhorn_volume_without_replica_objects_blocks_every_removal() {
    removal(2, async |world| {
        assert_eq!(
            blocks(world, "Longhorn", "driver.longhorn.io").await,
            "Wait"
        );
    });
}
