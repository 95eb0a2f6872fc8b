//! Advice never weakens a storage system, and says what Ichor cannot see.

use ichor_test_host::advice::first_command;
use serde_json::{Value, json};

use super::{Layout, Volume, reports};
use crate::api::resources::{BUDGET, DEPLOYMENT, LONGHORN_NODE, LONGHORN_REPLICA, MACHINE, POD};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{
    assert_mentions, bind_volume, blocked, delete, on_workers, prints, run_on, run_pod,
};

#[test]
fn nothing_advises_an_edit_of_the_budget_that_protects_ceph() {
    on_workers(2, async |world| {
        run_on(world, "osd", "worker-1").await;
        let selector = &world.object(DEPLOYMENT, "osd").unwrap()["spec"]["selector"];
        let owner = json!({"apiVersion": "ceph.rook.io/v1", "kind": "CephCluster", "name": "ceph", "uid": "ceph", "controller": true});
        let budget = json!({"metadata": {"name": "osd", "ownerReferences": [owner]}, "spec": {"selector": selector, "maxUnavailable": 0}});
        world.api.create(BUDGET, "default", budget);
        world.types("kubectl ichor reboot worker-1 --queue").await;
        clock::minutes(1).await;
        prints(world, "kubectl ichor why", 0, &[]).await;
        world.operation_with("DrainFailed").await;
        let why = world.run_command("kubectl ichor why").await.stdout;
        assert!(
            why.contains("get cephcluster ceph") && !why.contains("relax"),
            "{why}"
        );
    });
}

#[test]
fn a_budget_without_an_owner_is_left_to_the_operator_of_its_pods() {
    let owner = json!([{"apiVersion": "example.com/v1", "kind": "Queue", "name": "q", "uid": "q", "controller": true}]);
    for (app, advice) in [
        ("rook-ceph-mon", "Do not edit"),
        ("queue", "Queue q controls"),
    ] {
        on_workers(2, async |world| {
            run_pod(world, app, "worker-1", json!({})).await;
            if app == "queue" {
                world.edit(POD, app, json!({"metadata": {"ownerReferences": owner}}));
            }
            let spec = json!({"selector": {"matchLabels": {"app": app}}, "maxUnavailable": 0});
            world.api.create(
                BUDGET,
                "default",
                json!({"metadata": {"name": app}, "spec": spec}),
            );
            world.types("kubectl ichor reboot worker-1 --queue").await;
            world.operation_with("DrainFailed").await;
            for command in ["why", "plan reboot worker-1"] {
                let text = world
                    .run_command(&format!("kubectl ichor {command}"))
                    .await
                    .stdout;
                assert!(
                    text.contains(advice) && !text.contains("relax") && !text.contains("patch pdb"),
                    "{text}"
                );
            }
        });
    }
}

#[test]
fn the_removal_continues_after_the_advised_eviction() {
    on_workers(3, async |world| {
        let mut volume = Volume::new(Layout::DetachedLonghorn);
        volume.copies.remove("worker-2");
        reports::install(world, &volume).await;
        remove(world, "worker-1");
        blocked(world, "worker-1", "LocalData").await;
        let spec = || -> Value { world.object(LONGHORN_NODE, "worker-1").unwrap()["spec"].clone() };
        world
            .types(first_command(&world.run_command("kubectl ichor why").await.stdout).unwrap())
            .await;
        assert_eq!(
            spec(),
            json!({"allowScheduling": false, "evictionRequested": true})
        );
        world
            .types(
                world.why().await.1[0]["advice"]["alternatives"][0]["command"]
                    .as_str()
                    .unwrap(),
            )
            .await;
        assert_eq!(
            spec(),
            json!({"allowScheduling": true, "evictionRequested": false})
        );

        let moved = json!({"volumeName": "stored", "nodeID": "worker-2", "diskID": "worker-2-0", "healthyAt": clock::stamp()});
        world.api.create(
            LONGHORN_REPLICA,
            "default",
            json!({"metadata": {"name": "moved"}, "spec": moved}),
        );
        delete(world, LONGHORN_REPLICA, "worker-1");
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn every_view_of_a_rollout_names_a_driver_that_it_cannot_watch() {
    on_workers(2, async |world| {
        bind_volume(
            world,
            json!({"csi": {"driver": "linstor.csi.linbit.com", "volumeHandle": "stored"}}),
        );
        for command in [
            "plan upgrade --talos v1.14.2",
            "plan reboot --all",
            "doctor --timeout=0",
            "reboot --role worker",
        ] {
            let text = world
                .run_command(&format!("kubectl ichor {command}"))
                .await
                .text();
            assert_mentions(
                &text,
                &["cannot see whether the replicas of linstor.csi.linbit.com"],
            );
        }
    });
}
