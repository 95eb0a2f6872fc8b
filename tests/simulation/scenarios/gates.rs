//! A closed gate holds a rollout without the cluster lock, and `why` explains it.

use ichor_api::names;
use serde_json::{Value, json};

use super::operations::{
    next_operation, reboot_all, rebooted, until_complete, until_message, until_reason,
};
use super::steps::{
    assert_mentions, bind_volume, create, delete, is_cordoned, on_workers, pods_of, prints, run_on,
    store, unlocked,
};
use crate::api::resources::{
    DEPLOYMENT, LONGHORN_REPLICA, LONGHORN_VOLUME, NODE, OPERATION, PATCH, POD, REPLICA_SET, VOLUME,
};
use crate::api::text;
use crate::scenarios::steps::advises;
use crate::world::World;

const WORKERS: [&str; 2] = ["worker-1", "worker-2"];

/// Checks that the rollout waits after rebooting `done`, and that `why` names `subject`.
async fn is_held(world: &World, reason: &str, subject: &str, done: &[&str]) {
    let name = next_operation(world).await;
    until_reason(world, &name, reason).await;
    until_message(world, &name, subject).await;
    unlocked(world).await;
    let why = world.run_command("kubectl ichor why").await.stdout;
    assert_mentions(
        &why.split_whitespace().collect::<Vec<_>>().join(" "),
        &[subject],
    );
    assert_eq!(WORKERS.map(|name| is_cordoned(world, name)), [false; 2]);
    assert_eq!(rebooted(world), done);
}

async fn completes(world: &World) {
    until_complete(world, "roll").await;
    assert_eq!(world.calls("Reboot"), WORKERS);
}

fn check(world: &World, check: Value) {
    world.edit_cluster(json!({"rollout": {"healthChecks": [check]}}));
}

fn label(world: &World, node: &str, labels: Value) {
    world.edit(NODE, node, json!({"metadata": {"labels": labels}}));
}

#[test]
fn allow_empty_passes_without_objects_but_not_without_their_kind_or_permission() {
    on_workers(2, async |world| {
        let set = |kind: &str, allow_empty: bool| {
            check(
                world,
                json!({"apiVersion": "v1", "kind": kind, "selector": "backup=running", "expression": "false", "allowEmpty": allow_empty}),
            );
        };
        set("Node", false);
        reboot_all(world, "roll", &WORKERS);
        is_held(world, "HealthCheckFailed", "allowEmpty", &[]).await;
        assert_mentions(
            &world
                .run_command("kubectl ichor doctor --timeout=0 -o json")
                .await
                .stdout,
            &["set allowEmpty"],
        );
        set("Typo", true);
        is_held(world, "HealthCheckFailed", "not serve", &[]).await;
        label(world, "worker-2", json!({"backup": "running"}));
        set("Node", true);
        is_held(world, "HealthCheckFailed", "is false", &[]).await;
        set("ConfigMap", true);
        is_held(world, "HealthCheckForbidden", "ConfigMap", &[]).await;
        world.api.allow_health_checks(
            json!({"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list"]}),
        );
        completes(world).await;
    });
}

#[test]
fn a_check_that_turns_false_holds_the_next_machine() {
    on_workers(2, async |world| {
        check(
            world,
            json!({"apiVersion": "v1", "kind": "Node", "name": "worker-1", "expression": "!has(metadata.labels.alert)"}),
        );
        reboot_all(world, "roll", &WORKERS);
        world.reach("cordon", "worker-1").await;
        label(world, "worker-1", json!({"alert": "firing"}));
        is_held(
            world,
            "HealthCheckFailed",
            "healthChecks[0] (Node worker-1)",
            &["worker-1"],
        )
        .await;
        label(world, "worker-1", json!({"alert": null}));
        completes(world).await;
    });
}

#[test]
fn unknown_or_rebuilding_storage_holds_the_rollout_until_it_recovers_or_is_waived() {
    on_workers(2, async |world| {
        bind_volume(
            world,
            json!({"csi": {"driver": "driver.longhorn.io", "volumeHandle": "stored"}}),
        );
        reboot_all(world, "roll", &WORKERS);
        is_held(world, "StorageUnknown", "stored", &[]).await;
        store(
            world,
            LONGHORN_VOLUME,
            json!({}),
            json!({"state": "attached", "robustness": "healthy"}),
        );
        world.reach("cordon", "worker-1").await;
        world.edit(
            LONGHORN_VOLUME,
            "stored",
            json!({"status": {"robustness": "degraded"}}),
        );
        let waiver = format!("{}=true", names::SKIP_STORAGE_WAIT);
        is_held(
            world,
            "StorageRecovering",
            "claim default/stored",
            &["worker-1"],
        )
        .await;
        advises(world, "why", "ignore-storage=default/stored").await;
        world
            .types(&format!("kubectl annotate top roll {waiver}"))
            .await;
        completes(world).await;
    });
}

/// Rook scales down and then deletes the Deployment of a monitor whose machine returns slowly.
#[test]
fn the_next_machine_does_not_wait_for_a_workload_that_was_deleted_or_scaled_down() {
    for is_deleted in [false, true] {
        on_workers(2, async |world| {
            run_on(world, "web", "worker-1").await;
            let set = json!({"metadata": {"name": "web"}, "spec": {"replicas": 1}});
            world.api.create(REPLICA_SET, "default", set);
            reboot_all(world, "roll", &WORKERS);
            world.reach("after-Reboot", "worker-1").await;
            world.edit(DEPLOYMENT, "web", json!({"spec": {"replicas": 0}}));
            if is_deleted {
                delete(world, REPLICA_SET, "web");
            }
            completes(world).await;
            assert_eq!(world.events("WorkloadsNotReady"), [""; 0]);
        });
    }
}

#[test]
fn the_next_machine_waits_for_ready_replacements() {
    on_workers(2, async |world| {
        run_on(world, "web", "worker-1").await;
        let slow = json!({"metadata": {"annotations": {"broken-on": "v1.14.1"}}, "spec": {"nodeName": "cp-1"}});
        world.edit(DEPLOYMENT, "web", json!({"spec": {"template": slow}}));
        reboot_all(world, "roll", &WORKERS);
        is_held(world, "WorkloadsNotReady", "default/web", &["worker-1"]).await;
        world.annotate(
            POD,
            pods_of(world, "web")[0].name(),
            "broken-on",
            Value::Null,
        );
        completes(world).await;
        assert_eq!(world.events("WorkloadsNotReady"), [""; 0]);
    });
}

#[test]
fn an_automatic_reboot_waits_for_its_window_and_a_requested_one_does_not() {
    on_workers(2, async |world| {
        let closed = json!({"schedule": "0 21 * * *", "duration": "1h", "timeZone": "Asia/Tokyo"});
        let open = json!({"schedule": "* * * * *", "duration": "1h"});
        let both_need_a_reboot = async || {
            for name in WORKERS {
                world
                    .machine_with(name, "ConfigApplied", "RebootPending")
                    .await;
            }
        };
        world.create_patch(
            "boot",
            "worker",
            &json!({"machine": {"env": {"BOOT_a": "1"}}}),
        );
        both_need_a_reboot().await;
        world.edit_cluster(
            json!({"rollout": {"windows": [closed]}, "configuration": {"reboots": "Automatic"}}),
        );
        is_held(world, "WindowClosed", "2021-01-04 at 21:00 Asia/Tokyo", &[]).await;
        world.edit_cluster(json!({"rollout": {"windows": [closed, open], "paused": true}}));
        is_held(world, "RolloutPaused", "spec.rollout.paused", &[]).await;
        let order =
            world.unfinished_operations()[0]["spec"]["reboot"]["target"]["machines"].clone();
        world.edit_cluster(json!({"rollout": {"paused": false}}));
        world.settle().await;
        assert_eq!(json!(world.calls("Reboot")), order);

        world.edit_cluster(json!({"rollout": {"windows": [closed], "paused": true}, "configuration": {"reboots": "Manual"}}));
        delete(world, PATCH, "boot");
        both_need_a_reboot().await;
        reboot_all(world, "roll", &WORKERS);
        until_complete(world, "roll").await;
        assert_eq!(rebooted(world).len(), 4);
        assert!(
            world
                .versions(OPERATION)
                .iter()
                .any(|o| o.name() == "roll" && !text(&o["status"]["notice"]).is_empty())
        );
        assert!(
            WORKERS
                .iter()
                .all(|name| !world.booted_config(name).contains("BOOT_a"))
        );
    });
}

/// Creates or updates the Longhorn volume of the claim `default/NAME`.
pub fn longhorn(world: &World, name: &str, robustness: &str) {
    if world.object(VOLUME, name).is_none() {
        let csi = json!({"driver": "driver.longhorn.io", "volumeHandle": name});
        let spec = json!({"csi": csi, "claimRef": {"namespace": "default", "name": name}});
        world.api.create(
            VOLUME,
            "",
            json!({"metadata": {"name": name}, "spec": spec}),
        );
        create(world, LONGHORN_VOLUME, name, Value::Null, json!({}));
    }
    world.edit(
        LONGHORN_VOLUME,
        name,
        json!({"status": {"state": "attached", "robustness": robustness}}),
    );
}

#[test]
fn a_faulted_volume_needs_action_and_its_waiver_covers_no_other_volume() {
    on_workers(2, async |world| {
        longhorn(world, "db", "degraded");
        longhorn(world, "scratch", "faulted");
        reboot_all(world, "roll", &WORKERS);
        is_held(world, "StorageFaulted", "default/scratch", &[]).await;
        prints(world, "kubectl ichor why", 4, &["default/db"]).await;
        world.follow_advice("StorageFaulted").await;
        is_held(world, "StorageRecovering", "default/db", &[]).await;
        world.follow_advice("StorageRecovering").await;
        completes(world).await;
    });
}

#[test]
fn a_single_reboot_waits_for_degraded_storage_and_a_shutdown_only_warns() {
    on_workers(2, async |world| {
        longhorn(world, "db", "degraded");
        for (node, failed) in [("worker-1", ""), ("worker-2", "t")] {
            let spec =
                json!({"volumeName": "db", "nodeID": node, "healthyAt": "t", "failedAt": failed});
            create(world, LONGHORN_REPLICA, node, Value::Null, spec);
        }
        prints(
            world,
            "kubectl ichor plan reboot worker-1",
            4,
            &["default/db"],
        )
        .await;
        let warning = ["volumes may go offline", "default/db"];
        prints(world, "kubectl ichor plan shutdown worker-1", 0, &warning).await;
        prints(
            world,
            "kubectl ichor shutdown worker-1 --dry-run",
            0,
            &warning,
        )
        .await;
        let refused = world.run_command("kubectl ichor reboot worker-1").await;
        assert!(refused.code == 4 && world.unfinished_operations().is_empty());
        let waiver = refused.stderr.lines().last().unwrap().trim();
        assert_mentions(&world.types(&format!("{waiver} -w")).await, &warning);
        // This machine has only the failed replica.
        world.types("kubectl ichor reboot worker-2 -w").await;
        // A request without the plugin waits too.
        let node = json!({"machineRef": {"name": "worker-1"}, "action": "Reboot"});
        world.create(OPERATION, "plain", json!({"node": node}));
        world.operation_with("StorageRecovering").await;
        crate::clock::minutes(5).await;
        assert!(!is_cordoned(world, "worker-1"));
        assert_eq!(world.calls("Reboot"), WORKERS);
        prints(
            world,
            "kubectl ichor why",
            0,
            &["ignore-storage=default/db"],
        )
        .await;
        longhorn(world, "db", "healthy");
        world
            .until(5, "the reboot is sent", || world.calls("Reboot").len() == 3)
            .await;
    });
}
