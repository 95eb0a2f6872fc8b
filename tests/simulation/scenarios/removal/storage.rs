//! A storage system that cannot confirm another copy blocks a removal. The tests create the
//! objects that each system would write.

use std::time::Duration;

use ichor_api::names;
use ichor_test_host::advice::first_command;
use serde_json::{Value, json};

use super::{
    assert_mentions, blocked, changes, machine, managed_again, removal, run_pod, stays, unlocked,
};
use crate::api::resources::{
    CEPH_CLUSTER, CEPH_POOL, DISK_POOL, LONGHORN_REPLICA, LONGHORN_SHARD, LONGHORN_VOLUME, MACHINE,
    POD,
};
use crate::api::text;
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::configuration::fixture::status;
use crate::scenarios::steps::{
    assert_unchanged, bind_local_volume, bind_volume, create, holder, is_cordoned, on_workers,
    planned, prints, store,
};
use crate::world::{Resumed, World};

/// Asserts that a volume with the source `csi` blocks the plan and the removal of `worker-1`. Returns the
/// verdict for `worker-2`.
async fn blocks(world: &World, store: &str, mut csi: Value) -> Value {
    csi["volumeHandle"] = "stored".into();
    bind_volume(world, json!({"csi": csi}));
    let (code, check) = planned(world, "remove worker-1", "local-data").await;
    assert_eq!((code, text(&check["verdict"])), (4, "Wait"));
    assert_mentions(text(&check["message"]), &[store]);
    let (_, control) = planned(world, "remove worker-2", "local-data").await;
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
    world.types("kubectl ichor cancel worker-1").await;
    managed_again(world, &before).await;
    assert_eq!(changes(world), [""; 0]);
    control["verdict"].clone()
}

#[test]
fn the_only_ceph_monitor_blocks_the_removal() {
    removal(2, async |world| {
        run_pod(world, "rook-ceph-mon", "worker-1", json!({})).await;
        let status = json!({"ceph": {"health": "HEALTH_OK", "lastChecked": clock::stamp()}});
        store(world, CEPH_CLUSTER, json!({"mon": {"count": 1}}), status);
        assert_eq!(
            blocks(
                world,
                "Ceph",
                json!({"driver": "rook-ceph.rbd.csi.ceph.com"})
            )
            .await,
            "Proceed"
        );
    });
}

#[test]
fn a_mayastor_volume_without_a_replica_count_blocks_the_removal() {
    removal(2, async |world| {
        let status = json!({"used": 9, "pool_status": "Online"});
        store(world, DISK_POOL, json!({"node": "worker-1"}), status);
        assert_eq!(
            blocks(
                world,
                "Mayastor",
                json!({"driver": "io.openebs.csi-mayastor"})
            )
            .await,
            "Proceed"
        );
    });
}

#[test]
fn a_longhorn_volume_without_replica_objects_blocks_every_removal() {
    removal(2, async |world| {
        assert_eq!(
            blocks(world, "Longhorn", json!({"driver": "driver.longhorn.io"})).await,
            "Wait"
        );
    });
}

#[test]
fn a_ceph_that_rook_cannot_reach_blocks_the_removal() {
    on_workers(2, async |world| {
        run_pod(world, "rook-ceph-osd", "worker-1", json!({})).await;
        let details = json!({"error": {"severity": "Urgent", "message": "timed out"}});
        let ceph =
            json!({"health": "HEALTH_ERR", "details": details, "lastChecked": clock::stamp()});
        store(
            world,
            CEPH_CLUSTER,
            json!({"mon": {"count": 1}}),
            json!({"ceph": ceph}),
        );
        assert_eq!(
            blocks(
                world,
                "Ceph",
                json!({"driver": "rook-ceph.rbd.csi.ceph.com"})
            )
            .await,
            "Proceed"
        );
    });
}

#[test]
fn an_unreachable_mayastor_pool_blocks_the_removal() {
    on_workers(2, async |world| {
        store(
            world,
            DISK_POOL,
            json!({"node": "worker-1"}),
            json!({"used": 0, "pool_status": "Unknown"}),
        );
        let csi = json!({"driver": "io.openebs.csi-mayastor", "volumeAttributes": {"repl": "1"}});
        assert_eq!(blocks(world, "Mayastor", csi).await, "Proceed");
    });
}

#[test]
fn a_longhorn_replica_on_a_deleted_node_does_not_allow_the_removal() {
    on_workers(2, async |world| {
        for node in ["worker-1", "deleted"] {
            let spec = json!({"volumeName": "stored", "nodeID": node, "healthyAt": clock::stamp()});
            create(world, LONGHORN_REPLICA, node, Value::Null, spec);
        }
        assert_eq!(
            blocks(world, "Longhorn", json!({"driver": "driver.longhorn.io"})).await,
            "Proceed"
        );
    });
}

#[test]
fn local_data_is_reported_and_wiped_only_once_its_loss_is_accepted() {
    on_workers(2, async |world| {
        bind_local_volume(world, "worker-1");
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "stored"}}]);
        run_pod(
            world,
            "db-0",
            "worker-1",
            json!({"spec": {"volumes": volumes}}),
        )
        .await;
        let named = [
            "local-data",
            "default/stored",
            "PersistentVolume stored",
            "pod db-0",
        ];
        prints(
            world,
            "kubectl ichor plan remove worker-1 -o wide",
            4,
            &named,
        )
        .await;
        remove(world, "worker-1");
        assert_mentions(&blocked(world, "worker-1", "LocalData").await, &named);
        unlocked(world).await;
        // Accepting the loss is fresh consent, however long the removal was blocked.
        assert!(!status(world, "worker-1")["removal"]["blockedSince"].is_null());
        clock::skip_to_next(Duration::from_hours(24), Duration::ZERO);
        world.annotate(
            MACHINE,
            "worker-1",
            names::ACCEPT_DATA_LOSS,
            "default/other",
        );
        stays("another claim is no consent", || {
            holder(world).is_empty() && !is_cordoned(world, "worker-1")
        })
        .await;
        let flag = "--accept-data-loss=default/stored";
        prints(world, "kubectl ichor remove worker-1", 4, &[flag]).await;
        assert_unchanged(world);
        world
            .types(&format!("kubectl ichor remove worker-1 {flag}"))
            .await;
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}

#[test]
fn only_drivers_that_store_data_on_nodes_need_consent() {
    for (driver, verdict, code) in [
        ("nfs.csi.k8s.io", "Safe", 0),
        ("ebs.csi.aws.com", "Safe", 0),
        ("csi.example.com", "Lost", 4),
        ("linstor.csi.linbit.com", "Lost", 4),
    ] {
        on_workers(2, async |world| {
            bind_volume(
                world,
                json!({"csi": {"driver": driver, "volumeHandle": "stored"}}),
            );
            let plan = world
                .run_command("kubectl ichor plan remove worker-1 -o json")
                .await
                .stdout;
            assert_eq!(
                plan.contains("no volume has its only copy"),
                verdict == "Safe"
            );
            let plan: Value = serde_json::from_str(&plan).unwrap();
            assert_eq!(plan["volumes"][0]["verdict"], verdict);
            let ran = world.run_command("kubectl ichor remove worker-1 -w").await;
            assert_eq!(
                (ran.code, ran.stdout.contains(driver)),
                (code, verdict != "Safe")
            );
            assert_eq!(changes(world).is_empty(), code != 0);
        });
    }
}

#[test]
fn a_removal_that_12f40bf1_blocked_because_of_shards_needs_confirmation() {
    removal(2, async |world| {
        bind_volume(
            world,
            json!({"csi": {"driver": "driver.longhorn.io", "volumeHandle": "stored"}}),
        );
        remove(world, "worker-1");
        blocked(world, "worker-1", "LocalData").await;
        world.stop_agents();
        crate::scenarios::steps::unmark(world, 2);
        let annotations = json!({names::ACCEPT_DATA_LOSS: "another"});
        world.edit(
            MACHINE,
            "worker-1",
            json!({"metadata": {"annotations": annotations}}),
        );
        create(
            world,
            LONGHORN_VOLUME,
            "stored",
            Value::Null,
            json!({"dataLayout": {"type": "sharded", "dataChunks": 1}}),
        );
        create(
            world,
            LONGHORN_SHARD,
            "stored",
            Value::Null,
            json!({"shardGroupName": "stored", "nodeID": "worker-2"}),
        );
        world.start_agents(Resumed::BySamePod);
        blocked(world, "worker-1", "IchorUpgraded").await;
        assert_eq!(changes(world), [""; 0]);
        let warning = ["wipes the machine if you resume it"];
        prints(world, "kubectl ichor why", 4, &warning).await;
        world.types("kubectl ichor resume tcl/demo").await;
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn a_wipe_waits_until_ceph_can_have_noticed_a_restart() {
    removal(2, async |world| {
        let pod = |node: &str| {
            json!({
                "metadata": {"name": node, "labels": {"app": "rook-ceph-osd"}},
                "spec": {"nodeName": node, "containers": [{"name": "osd"}]},
            })
        };
        for node in ["worker-1", "worker-2"] {
            world.api.create(POD, "default", pod(node));
        }
        store(world, CEPH_CLUSTER, json!({}), json!({}));
        let pool = json!({"failureDomain": "rack", "replicated": {"size": 2}});
        store(world, CEPH_POOL, pool, json!({}));
        let report = || {
            let status =
                json!({"status": {"ceph": {"health": "HEALTH_OK", "lastChecked": clock::stamp()}}});
            world
                .api
                .patch(CEPH_CLUSTER, &world.api.list(CEPH_CLUSTER)[0], &status);
        };
        clock::seconds(25).await;
        report();
        remove(world, "worker-1");
        assert_mentions(
            &blocked(world, "worker-1", "LocalData").await,
            &["has not checked Ceph since"],
        );
        let why = world.run_command("kubectl ichor why").await.stdout;
        assert_mentions(first_command(&why).unwrap(), &["ceph health detail"]);
        clock::minutes(1).await;
        report();
        assert_eq!(
            planned(world, "remove worker-1", "local-data").await.1["verdict"],
            "Proceed"
        );
    });
}
