//! The migration of a cluster: its interruptions, its repetition and the limits of its hold.

use ichor_failpoint::{Procedure, points};
use serde_json::{Value, json};

use crate::api::resources::{CLUSTER, EVENT, MACHINE, OPERATION, PATCH};
use crate::cases::procedures::{join, reboot};
use crate::clock;
use crate::scenarios::closed_window;
use crate::scenarios::steps::{
    assert_mentions, changes, delete, left_as, on_workers, prints, unmark, without_workers,
};
use crate::world::Resumed::{ByAnotherPod, BySamePod};
use crate::world::World;

fn held(world: &World) -> Value {
    world.cluster()["status"]["migrationHold"]["held"].clone()
}

/// Stops the agents beside a waiting upgrade, a declined patch and a withheld label, as a release
/// with rules version 4 left them. Nothing else keeps the upgrade from starting.
async fn leave_old_work(world: &World) {
    world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
    let upgrade = world.operation_with("WindowClosed").await;
    world.stop_agents();
    world.edit_cluster(json!({"rollout": {"windows": null}}));
    let old = json!({"status": {"rulesVersion": 4}});
    world.edit(OPERATION, upgrade.name(), old);
    let sysctl = json!({"machine": {"sysctls": {"user.declined": "1"}}});
    world.create_patch("declined", "worker-1", &sysctl);
    left_as(world, PATCH, "declined", "NotActedOn");
    let label = json!({"machine": {"nodeLabels": {"node-role.kubernetes.io/db": "yes"}}});
    world.create_patch("label", "worker-1", &label);
    let withheld = json!({
        "map": "machine.nodeLabels", "key": "node-role.kubernetes.io/db", "value": "yes",
        "patch": "label", "reason": "Unsupported", "message": "Use kubectl label node",
    });
    let status = json!({"status": {"heldChanges": [withheld]}});
    world.edit(MACHINE, "worker-1", status);
    unmark(world, 4);
}

/// An old pod writes each status without the fields that its release lacks.
fn lead_with_an_old_pod(world: &World) {
    world.stop_agents();
    let status = json!({"status": {"formatVersion": null, "migrationHold": null}});
    world.edit(CLUSTER, "demo", status);
    world.edit(PATCH, "declined", json!({"status": {"inactive": null}}));
    world.start_agents(ByAnotherPod);
}

async fn assert_held(world: &World) {
    let pulls = world.pulls();
    clock::minutes(15).await;
    assert_eq!((changes(world), world.pulls()), (vec![], pulls));
    prints(world, "kubectl ichor why", 4, &["IchorUpgraded"]).await;
}

async fn assert_finishes(world: &World) {
    world.up_to_date("VersionsMatch").await;
    clock::minutes(15).await;
    assert_eq!(held(world), Value::Null);
    assert_eq!(world.calls("Upgrade"), ["cp-1", "worker-1"]);
    assert_eq!(world.calls("ApplyConfiguration"), [""; 0]);
    let declined = world.object(PATCH, "declined").unwrap();
    assert_eq!(declined.reason("Ready"), "NotActedOn");
}

#[test]
fn an_interruption_at_any_write_changes_nothing() {
    for point in points(&[Procedure::Migration]) {
        on_workers(1, async |world| {
            leave_old_work(world).await;
            world.start_agents(ByAnotherPod);
            world.stop_at(point).await;
            world.start_agents(BySamePod);
            assert_held(world).await;
            world.follow_advice("IchorUpgraded").await;
            assert_finishes(world).await;
        });
    }
}

#[test]
fn the_migration_repeats_after_an_old_pod_and_needs_only_one_resume() {
    on_workers(1, async |world| {
        leave_old_work(world).await;
        world.start_agents(ByAnotherPod);
        assert_held(world).await;
        let first = held(world);
        lead_with_an_old_pod(world);
        assert_held(world).await;
        assert_eq!(held(world), first);

        let resume = "kubectl ichor resume tcl/demo";
        prints(world, &format!("{resume} --context editor"), 3, &[]).await;
        prints(world, resume, 0, &["upgrade of demo"]).await;
        lead_with_an_old_pod(world);
        assert_finishes(world).await;
    });
}

#[test]
fn new_work_continues_beside_held_work_and_a_cancellation_ends_the_hold() {
    on_workers(2, async |world| {
        world.stop_agents();
        reboot(world, "old", "worker-1");
        unmark(world, 4);
        world.start_agents(ByAnotherPod);
        assert_held(world).await;
        world.types("kubectl ichor reboot worker-2 -w").await;
        assert_eq!(held(world), json!([{"kind": "Operation", "name": "old"}]));

        delete(world, OPERATION, "old");
        clock::minutes(2).await;
        assert_eq!(world.why().await.0, 0);
        assert_eq!(changes(world), ["Reboot of worker-2"]);
    });
}

#[test]
fn a_drained_machine_finishes_and_the_next_one_waits() {
    without_workers(async |world| {
        world.types("kubectl ichor reboot cp-2 cp-3").await;
        world.stop_at("reboot-after-cordon").await;
        let old = json!({"status": {"rulesVersion": 4}});
        world.edit(OPERATION, world.unfinished_operations()[0].name(), old);
        unmark(world, 4);
        world.start_agents(ByAnotherPod);
        world.operation_with("IchorUpgraded").await;
        clock::minutes(90).await;
        assert_eq!(world.calls("Reboot"), ["cp-2"]);
        world.follow_advice("IchorUpgraded").await;
        world.settle().await;
        assert_eq!(world.calls("Reboot"), ["cp-2", "cp-3"]);
    });
}

#[test]
fn a_trial_finishes_and_the_next_machine_waits() {
    on_workers(2, async |world| {
        let patch = json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "200"}}}});
        world.create_patch("pods", "worker", &patch);
        let is_tried = || !world.trials().is_empty();
        world.until(10, "a trial begins", is_tried).await;
        clock::seconds(10).await;
        world.stop_agents();
        unmark(world, 4);
        world.start_agents(BySamePod);
        clock::minutes(30).await;
        let has_it = |name| world.machine(name).config().contains("max-pods");
        assert_eq!(["worker-1", "worker-2"].map(has_it), [true, false]);
        let waiting = world.object(MACHINE, "worker-2").unwrap();
        assert_eq!(waiting.reason("ConfigApplied"), "IchorUpgraded");
        world.follow_advice("IchorUpgraded").await;
        world.settle().await;
        assert!(has_it("worker-2"));
    });
}

#[test]
fn an_upgrade_to_a_version_that_3baa22cc_did_not_know_waits_for_a_resume() {
    on_workers(0, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v2.0.0"}}));
        world.up_to_date("UnknownVersion").await;
        world.stop_agents();
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        unmark(world, 5);
        world.start_agents(ByAnotherPod);
        assert_held(world).await;
        prints(world, "kubectl ichor plan upgrade", 4, &["resume tcl/demo"]).await;
        world.follow_advice("IchorUpgraded").await;
        world.up_to_date("VersionsMatch").await;
    });
}

#[test]
fn a_talos_patch_release_that_a_skipped_kubernetes_version_blocked_waits_for_a_resume() {
    on_workers(0, async |world| {
        world.edit_cluster(json!({"kubernetes": {"version": "v1.38.0"}}));
        world.up_to_date("MinorSkipped").await;
        world.stop_agents();
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        unmark(world, 5);
        world.start_agents(ByAnotherPod);
        assert_held(world).await;
        world.follow_advice("IchorUpgraded").await;
        clock::minutes(20).await;
        assert_eq!(world.calls("Upgrade"), ["cp-1"]);
    });
}

#[test]
fn a_patch_that_an_earlier_release_rejected_stays_inactive() {
    on_workers(1, async |world| {
        world.stop_agents();
        let endings = [
            "Machines keep what it set before, and their documents as they are",
            "Until the patch is fixed, machines keep the values that it set earlier",
            "because it can contain settings that no patch may change",
            "[held since upgrade]",
            "Its Secret does not exist",
        ];
        for (number, message) in endings.iter().enumerate() {
            let name = format!("p{number}");
            let sysctl = json!({"machine": {"sysctls": {format!("user.{name}"): "1"}}});
            world.create_patch(&name, "worker-1", &sysctl);
            left_as(world, PATCH, &name, "Unusable");
            let mut status = world.object(PATCH, &name).unwrap()["status"].clone();
            status["conditions"][0]["message"] = json!(message);
            world.edit(PATCH, &name, json!({"status": status}));
        }
        unmark(world, 5);
        world.start_agents(ByAnotherPod);
        clock::minutes(15).await;
        let config = world.machine("worker-1").config();
        let applied = [0, 1, 2, 3, 4].map(|number| config.contains(&format!("user.p{number}")));
        assert_eq!(applied, [false, false, false, false, true]);
    });
}

#[test]
fn a_patch_that_b68d1e0_read_differently_stays_inactive_after_that_release_has_led_again() {
    on_workers(1, async |world| {
        world.stop_agents();
        let patch = "{apiVersion: v1alpha1, kind: EnvironmentConfig, variables: {A: 1.10}}";
        world.create(
            PATCH,
            "old",
            json!({"target": {"role": "worker"}, "patch": patch}),
        );
        left_as(world, PATCH, "old", "Applied");
        for _ in 0..2 {
            unmark(world, 5);
            world.start_agents(ByAnotherPod);
            clock::minutes(15).await;
            assert_eq!(changes(world), [""; 0]);
            // That release replaces only the condition `Ready`.
            world.stop_agents();
            let mut status = world.object(PATCH, "old").unwrap()["status"].clone();
            status["conditions"][0]["reason"] = json!("Applied");
            status["inactive"] = Value::Null;
            world.edit(PATCH, "old", json!({"status": status}));
        }
    });
}

#[test]
fn a_declined_patch_keeps_its_status_while_its_cluster_is_missing() {
    on_workers(0, async |world| {
        world.stop_agents();
        let spec = json!({"clusterRef": {"name": "later"}, "target": {"role": "worker"}, "patch": "machine: {}"});
        let patch = json!({"metadata": {"name": "early"}, "spec": spec});
        world.api.create(PATCH, "default", patch);
        left_as(world, PATCH, "early", "NotActedOn");
        world.start_agents(ByAnotherPod);
        clock::minutes(5).await;
        let patch = world.object(PATCH, "early").unwrap();
        assert_eq!(patch.reason("Ready"), "NotActedOn");
    });
}

#[test]
fn a_join_waits_for_an_inactive_patch_and_then_for_a_resume() {
    without_workers(async |world| {
        world.stop_agents();
        let sysctl = |value| json!({"machine": {"sysctls": {"user.a": value}}});
        world.create_patch("old", "cp-4", &sysctl("1"));
        left_as(world, PATCH, "old", "Applied");
        let inactive = json!({"status": {"inactive": {"generation": 1}}});
        world.edit(PATCH, "old", inactive);
        world.start_agents(BySamePod);
        join(world, "cp-4").await;
        clock::minutes(15).await;
        let joining = world.object(MACHINE, "cp-4").unwrap();
        let message = joining.condition("Joining")["message"].to_string();
        assert_mentions(&message, &["TalosConfigPatch old", "change its spec"]);

        world.stop_agents();
        let edited = json!({"spec": {"patch": sysctl("2").to_string()}});
        world.edit(PATCH, "old", edited);
        unmark(world, 4);
        world.start_agents(ByAnotherPod);
        assert_held(world).await;
        world.follow_advice("IchorUpgraded").await;
        clock::minutes(10).await;
        assert!(world.machine("cp-4").config().contains("user.a"));
    });
}

#[test]
fn an_upgrade_in_the_step_controllers_finishes() {
    without_workers(async |world| {
        world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
        let upgrade = || world.unfinished_operations().pop();
        let has_api_servers = || {
            let operation = upgrade().filter(|o| o["status"]["kubernetes"]["step"] == "Kubelet");
            operation.is_some()
        };
        world
            .until(20, "the API servers run", has_api_servers)
            .await;
        world.stop_agents();
        let old = json!({"status": {"rulesVersion": 4, "kubernetes": {"step": "Controllers"}}});
        world.edit(OPERATION, upgrade().unwrap().name(), old);
        unmark(world, 4);
        world.start_agents(ByAnotherPod);
        world.operation_with("IchorUpgraded").await;
        world.follow_advice("IchorUpgraded").await;
        world.up_to_date("VersionsMatch").await;
    });
}

#[test]
fn nothing_changes_in_a_cluster_of_a_newer_format() {
    on_workers(1, async |world| {
        world.stop_agents();
        world.edit(CLUSTER, "demo", json!({"status": {"formatVersion": 2}}));
        reboot(world, "reboot", "worker-1");
        let sysctl = json!({"machine": {"sysctls": {"user.a": "1"}}});
        world.create_patch("patch", "worker-1", &sysctl);
        let writes = || [CLUSTER, MACHINE, OPERATION, PATCH].map(|kind| world.api.last_write(kind));
        let before = writes();
        world.start_agents(ByAnotherPod);
        clock::minutes(20).await;
        assert_eq!((writes(), changes(world)), (before, vec![]));
        let events = world.api.list(EVENT);
        let event = events.iter().find(|e| e["reason"] == "UnsupportedFormat");
        assert_mentions(event.unwrap().json(), &["a newer release of Ichor"]);
    });
}
