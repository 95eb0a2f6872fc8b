//! `start` lets one change pass the schedule, and nothing else.

use ichor_api::names::{PAUSE, START};
use serde_json::{Value, json};

use super::alerts::set_check;
use super::steps::{
    assert_mentions, crash_agents, on_workers, prints, put_secret, voters, without_workers,
};
use super::{closed_window, scenario};
use crate::api::resources::{CLUSTER, MACHINE, NODE, OPERATION, PATCH};
use crate::clock;
use crate::world::Topology::{AllPurpose, Single};
use crate::world::{Resumed, World};

fn kubelet(value: &str) -> Value {
    json!({"machine": {"kubelet": {"extraArgs": {"max-pods": value}}}})
}

fn having(world: &World, value: &str) -> usize {
    let machines = world.sim.nodes().iter();
    machines
        .filter(|m| {
            m.active_config()
                .lines()
                .any(|line| line.contains("max-pods") && line.contains(value))
        })
        .count()
}

async fn waiting_upgrade(world: &World) -> String {
    world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
    world.operation_with("WindowClosed").await.name().to_owned()
}

async fn waiting_patch(world: &World) {
    world.edit_cluster(json!({"rollout": closed_window()}));
    world.create_patch("pods", "controlplane", &kubelet("251"));
    clock::minutes(2).await;
}

#[test]
fn an_emergency_fix_starts_at_once_and_the_upgrade_keeps_waiting() {
    for (topology, machines) in [(Single, 1), (AllPurpose, 3)] {
        scenario(topology, async |world| {
            world.create_patch("pods", "controlplane", &kubelet("77"));
            world.settle().await;
            world.edit_cluster(json!({"configuration": {"settle": "10m"}}));
            waiting_upgrade(world).await;
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, kubelet("251").to_string()).unwrap();
            let fix = format!(
                "kubectl ichor config update-patch pods -f {} --override --context responder",
                file.path().display()
            );
            prints(
                world,
                &format!("{fix} --dry-run"),
                0,
                &["which opens on", "kubectl ichor start tcp/pods"],
            )
            .await;
            prints(world, &format!("{fix} --start"), 0, &["changes now"]).await;
            clock::seconds(5).await;
            assert_eq!(having(world, "251"), 1);
            clock::minutes(15).await;
            assert_eq!(having(world, "251"), machines);

            world
                .types("kubectl ichor config delete-patch pods --override --start")
                .await;
            clock::minutes(9).await;
            assert_eq!(having(world, "251"), 0);
            assert_eq!(world.calls("Upgrade"), [""; 0]);
            let status = &world.cluster()["status"];
            assert_mentions(&status["audit"].to_string(), &["Started", "patch pods"]);
            assert_eq!(status["overrides"], Value::Null);
        });
    }
}

#[test]
fn an_upgrade_takes_its_patches_along_and_survives_a_crash() {
    for topology in [Single, AllPurpose] {
        scenario(topology, async |world| {
            waiting_patch(world).await;
            let name = waiting_upgrade(world).await;
            world.edit_cluster(json!({"rollout": {"paused": true}}));
            prints(world, "kubectl ichor start", 2, &[&name, "tcp/pods"]).await;
            prints(
                world,
                &format!("kubectl ichor start {name} --dry-run=server"),
                0,
                &["v1.14.2", "pods: apply to cp-1"],
            )
            .await;
            assert_eq!(world.run_unconfirmed(&["start", &name]).await.code, 2);
            clock::minutes(2).await;
            assert_eq!(having(world, "251") + world.calls("Upgrade").len(), 0);
            world
                .types(&format!("kubectl ichor start {name} --context responder"))
                .await;
            crash_agents(world);
            clock::seconds(50).await;
            prints(
                world,
                "kubectl ichor status",
                0,
                &["started outside the schedule"],
            )
            .await;
            assert_mentions(&world.end_of(&name).await, &["Complete: all machines"]);
            assert_eq!(having(world, "251"), world.calls("Upgrade").len());
        });
    }
}

#[test]
fn an_upgrade_waits_for_the_trial_of_a_patch_without_advising_a_reboot() {
    scenario(AllPurpose, async |world| {
        // Talos reports a stored configuration only after the first change.
        world.create_patch(
            "first",
            "controlplane",
            &json!({"machine": {"sysctls": {"vm.swappiness": "10"}}}),
        );
        world.settle().await;
        world.create_patch("pods", "controlplane", &kubelet("251"));
        world
            .until(10, "a trial runs", || having(world, "251") == 1)
            .await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.settle().await;
        let reports = [OPERATION, CLUSTER]
            .into_iter()
            .flat_map(|kind| world.versions(kind));
        let reports: String = reports.map(|own| own["status"].to_string()).collect();
        assert!(!reports.contains("ConfigurationStaged"));
        assert!(reports.contains("still receiving"));
        assert_eq!((having(world, "251"), world.calls("Upgrade").len()), (3, 3));
    });
}

#[test]
fn a_started_upgrade_is_still_automatic() {
    scenario(Single, async |world| {
        world.edit_cluster(json!({"rollout": {"allowDowntime": false}}));
        waiting_upgrade(world).await;
        world.types("kubectl ichor start").await;
        clock::minutes(10).await;
        assert_eq!(world.calls("Upgrade"), [""; 0]);
        prints(world, "kubectl ichor why", 4, &["allowDowntime"]).await;
    });
}

#[test]
fn the_advice_starts_a_patch_a_reboot_and_a_kubernetes_upgrade() {
    without_workers(async |world| {
        waiting_patch(world).await;
        assert_eq!(
            world.follow_advice("Waiting").await,
            "kubectl ichor start tcp/pods"
        );
        world.settle().await;
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        world.create_patch(
            "boot",
            "cp-1",
            &json!({"machine": {"env": {"BOOT_value": "1"}}}),
        );
        world.operation_with("WindowClosed").await;
        prints(
            world,
            "kubectl ichor start tcp/boot",
            0,
            &["reboot of cp-1", "machine.env"],
        )
        .await;
        world.settle().await;
        world.edit_cluster(json!({"kubernetes": {"version": "v1.37.0"}}));
        world.operation_with("WindowClosed").await;
        world.follow_advice("WindowClosed").await;
        world.settle().await;
    });
}

#[test]
fn an_editor_cannot_set_the_marker() {
    scenario(Single, async |world| {
        let name = waiting_upgrade(world).await;
        prints(
            world,
            "kubectl ichor start --context editor",
            3,
            &["override"],
        )
        .await;
        prints(
            world,
            &format!("kubectl annotate top {name} {START}=x --context editor"),
            1,
            &["needs-override"],
        )
        .await;
    });
}

#[test]
fn only_the_checks_that_failed_at_the_start_are_ignored() {
    without_workers(async |world| {
        let check = |name| json!({"apiVersion": "v1", "kind": "Node", "name": name, "expression": "!has(metadata.labels.broken)"});
        set_check(world, false);
        world.edit_cluster(json!({"rollout": {"healthChecks": [check("cp-1"), check("cp-2")]}}));
        let name = waiting_upgrade(world).await;
        prints(
            world,
            "kubectl ichor start",
            0,
            &["without --ignore-checks"],
        )
        .await;
        world.operation_with("HealthCheckFailed").await;
        world.edit(
            NODE,
            "cp-2",
            json!({"metadata": {"labels": {"broken": "yes"}}}),
        );
        prints(
            world,
            "kubectl ichor start --ignore-checks",
            0,
            &["healthChecks[0]"],
        )
        .await;
        clock::minutes(5).await;
        assert_eq!(world.calls("Upgrade"), [""; 0]);
        world.edit(
            NODE,
            "cp-2",
            json!({"metadata": {"labels": {"broken": null}}}),
        );
        assert_mentions(&world.end_of(&name).await, &["Complete: all machines"]);
        clock::minutes(12).await;
        prints(world, "kubectl ichor why", 0, &["Nothing is blocked"]).await;
    });
}

/// A health check holds the started patch and upgrade until after `event`.
fn after(event: impl AsyncFnOnce(&World, &str) + Send, starts: bool) {
    on_workers(0, async |world| {
        put_secret(
            world,
            "values",
            "configuration",
            "patch",
            "machine: {sysctls: {vm.swappiness: '1'}}",
        );
        world.create(PATCH, "secret", json!({"target": {"role": "controlplane"}, "patchFrom": {"secretKeyRef": {"name": "values", "key": "patch"}}}));
        world
            .condition_with(PATCH, "secret", "Ready", "Applied")
            .await;
        set_check(world, false);
        waiting_patch(world).await;
        let name = waiting_upgrade(world).await;
        world.edit_cluster(json!({"rollout": {"paused": true}}));
        world
            .types(&format!("kubectl ichor start {name} --for 30m"))
            .await;
        clock::minutes(1).await;
        Box::pin(event(world, &name)).await;
        world.edit(
            NODE,
            "cp-1",
            json!({"metadata": {"labels": {"broken": null}}}),
        );
        clock::minutes(15).await;
        assert_eq!(
            [having(world, "25") > 0, !world.calls("Upgrade").is_empty()],
            [starts; 2]
        );
        let calls = super::steps::changes(world);
        assert!(
            calls
                .iter()
                .skip_while(|call| !call.starts_with("Upgrade"))
                .all(|call| !call.starts_with("ApplyConfiguration")),
            "{calls:?}"
        );
        assert_eq!(
            world.cluster()["metadata"]["annotations"][START].is_string(),
            starts
        );
    });
}

#[test]
fn a_marker_outlasts_a_wait_but_not_its_lifetime() {
    after(async |_, _| {}, true);
    after(async |_, _| clock::minutes(30).await, false);
}

#[test]
fn a_marker_starts_nothing_after_an_edit() {
    for (resource, name, edit) in [
        (
            CLUSTER,
            "demo",
            json!({"spec": {"rollout": {"paused": false}}}),
        ),
        (
            PATCH,
            "pods",
            json!({"spec": {"patch": kubelet("252").to_string()}}),
        ),
        (
            MACHINE,
            "cp-1",
            json!({"metadata": {"labels": {"rack": "7"}}}),
        ),
    ] {
        after(async |world, _| world.edit(resource, name, edit), false);
    }
    after(
        async |world, _| {
            put_secret(
                world,
                "values",
                "configuration",
                "patch",
                "machine: {sysctls: {vm.swappiness: '2'}}",
            );
            crash_agents(world);
        },
        false,
    );
}

#[test]
fn a_marker_starts_nothing_after_a_later_pause() {
    after(
        async |world, _| drop(world.types("kubectl ichor pause demo").await),
        false,
    );
    after(
        async |world, name| {
            world.annotate(OPERATION, name, PAUSE, "true");
            clock::minutes(1).await;
            world.types("kubectl ichor resume").await;
        },
        false,
    );
}

#[test]
fn a_marker_starts_nothing_after_a_possible_restore() {
    after(
        async |world, name| {
            let marker =
                world.object(OPERATION, name).unwrap()["metadata"]["annotations"][START].clone();
            world.stop_agents();
            for machine in voters(world) {
                world.machine(&machine).power_cycle().await;
            }
            clock::minutes(16).await;
            world.start_agents(Resumed::BySamePod);
            world
                .condition_with(CLUSTER, "demo", "Restored", "AllControlPlanesRebooted")
                .await;
            world.types("kubectl ichor resume tcl/demo").await;
            world
                .condition_with(CLUSTER, "demo", "Restored", "Acknowledged")
                .await;
            world.annotate(OPERATION, name, START, marker);
        },
        false,
    );
}
