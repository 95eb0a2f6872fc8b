//! `spec.mode: Observe`. The enumeration covers a switch in the middle of each procedure.

use std::time::Duration;

use ichor_fake_talos::TalosVersion;
use serde_json::json;

use super::steps::{
    assert_unchanged, changes, condition, healthy, put_secret, ready, with_workers,
};
use super::{Topology, World, scenario_with};
use crate::api::resources::{CLUSTER, MACHINE, NODE, OPERATION};
use crate::cases::procedures::{Request, reboot, remove};
use crate::clock;

const IDLE: [&str; 3] = ["Observing", "True", "ObserveMode"];

async fn observe(world: &World) {
    world.edit_cluster(json!({"mode": "Observe"}));
    condition(world, CLUSTER, "demo", IDLE, "").await;
}

fn use_roles(world: &World, roles: &str) {
    let expiry = clock::now() + Duration::from_hours(24 * 3650);
    let config = world.sim.talosconfig_for(roles, expiry).unwrap();
    put_secret(world, "talos", "talos", "talosconfig", &config);
}

#[test]
fn two_roles_suffice_without_a_boot_id_and_previews_are_unknown() {
    scenario_with(
        Topology::AllPurpose,
        |options, _| options.version = TalosVersion::V1_13,
        async |world| {
            use_roles(world, "os:reader,os:etcd:backup");
            let too_weak = ["Ready", "False", "CredentialsInvalid"];
            condition(world, CLUSTER, "demo", too_weak, "needs os:admin").await;

            observe(world).await;
            world.machine("cp-4").join().await.unwrap();
            world.declare("cp-4", true);
            healthy(world, "cp-4").await;
            world.edit_cluster(json!({"talos": {"version": "v1.13.99"}}));
            Request::LivePatch.make(world, "first").await;
            let unknown = ["ConfigApplied", "False", "ObserveMode"];
            condition(world, MACHINE, "cp-1", unknown, "unknown").await;
            assert!(world.up_to_date("ObserveMode").await.contains("unknown"));
            clock::minutes(2).await;

            let status = &world.cluster()["status"];
            let roles = json!(["os:etcd:backup", "os:reader"]);
            assert_eq!(status["talosconfigRoles"], roles);
            // Boot IDs that can no longer be read must not look like a restore.
            assert!(status["restoreDetection"]["boots"].is_null(), "{status}");
            let shown = world.types("kubectl ichor status").await;
            assert!(shown.contains("healthy") && shown.contains("ObserveMode"));
            world.types("kubectl ichor why").await;
            assert_unchanged(world);
        },
    );
}

#[test]
fn requests_fail_and_declared_work_waits_for_the_command_that_why_prints() {
    with_workers(async |world| {
        observe(world).await;
        reboot(world, "reboot", "worker-1");
        remove(world, "worker-2");
        Request::TalosUpgrade.make(world, "first").await;
        Request::LivePatch.make(world, "first").await;
        let label = json!({"machine": {"nodeLabels": {"node-role.kubernetes.io/gpu": "yes"}}});
        world.create_patch("label", "worker-1", &label);

        let ended = world.end_of("reboot").await;
        assert!(
            ended.starts_with("Failed") && ended.contains("Observe mode"),
            "{ended}"
        );
        world.up_to_date("ObserveMode").await;
        let pending = ["ConfigApplied", "False", "ObserveMode"];
        condition(world, MACHINE, "worker-2", pending, "pending").await;
        clock::minutes(10).await;
        assert!(!world.object(MACHINE, "worker-2").unwrap().is_deleted());
        assert_eq!(world.api.list(OPERATION).len(), 1);
        assert_unchanged(world);
        for command in [
            "plan reboot worker-1",
            "plan remove worker-1",
            "reboot --all --queue",
        ] {
            let output = world.run_command(&format!("kubectl ichor {command}")).await;
            assert_eq!(output.code, 3, "{command}");
            assert!(output.text().contains("Observe mode"), "{command}");
        }
        world.types("kubectl ichor why").await;

        world.follow_advice("ObserveMode").await;
        world.up_to_date("VersionsMatch").await;
        world
            .machine_with("worker-1", "ConfigApplied", "Applied")
            .await;
        let labels = &world.object(NODE, "worker-1").unwrap()["metadata"]["labels"];
        assert_eq!(labels["node-role.kubernetes.io/gpu"], "yes");
        assert!(world.cluster().condition("Observing").is_null());
    });
}

#[test]
fn the_object_of_a_machine_that_has_left_can_be_deleted() {
    with_workers(async |world| {
        observe(world).await;
        world.cut_power("worker-2").await;
        ready(world, "worker-2", "False", "NodeUnreachable").await;
        world
            .machine_with("worker-2", "NodeReady", "KubeletNotReady")
            .await;
        remove(world, "worker-2");
        world.gone(MACHINE, "worker-2").await;
        clock::minutes(2).await;
        assert!(world.object(MACHINE, "worker-2").is_none());
        assert_eq!(
            world.cluster()["status"]["notWiped"][0]["machine"],
            "worker-2"
        );
        assert_unchanged(world);
    });
}

#[test]
fn the_removal_of_a_dead_worker_is_canceled_by_the_switch() {
    with_workers(async |world| {
        world.cut_power("worker-2").await;
        world
            .machine_with("worker-2", "NodeReady", "KubeletNotReady")
            .await;
        remove(world, "worker-2");
        clock::seconds(5).await;
        observe(world).await;
        clock::minutes(10).await;
        assert!(!world.object(MACHINE, "worker-2").unwrap().is_deleted());
        assert_unchanged(world);
    });
}

#[test]
fn only_the_first_step_of_a_patch_finishes() {
    with_workers(async |world| {
        let kubelet = json!({"extraArgs": {"max-pods": "123"}});
        let steps = json!({"sysctls": {"user.a": "1"}, "kubelet": kubelet, "env": {"A": "1"}});
        world.create_patch("steps", "worker-1", &json!({"machine": steps}));
        world.reach("call-ApplyConfiguration", "worker-1").await;
        observe(world).await;
        let pending = ["ConfigApplied", "False", "ObserveMode"];
        condition(world, MACHINE, "worker-1", pending, "pending").await;
        assert_eq!(changes(world), ["ApplyConfiguration of worker-1"]);
    });
}

#[test]
fn an_installed_image_is_booted_after_a_check_has_failed() {
    with_workers(async |world| {
        Request::TalosUpgrade.make(world, "first").await;
        world.reach("call-Upgrade", "cp-2").await;
        world.edit_cluster(json!({"mode": "Observe"}));
        world.cut_power("cp-3").await;
        clock::minutes(4).await;
        assert!(!world.is_observing());
        world.restore_power("cp-3").await;
        condition(world, CLUSTER, "demo", IDLE, "").await;
        let installation = &world.object(MACHINE, "cp-2").unwrap()["status"]["installation"];
        assert_eq!(installation["state"], "Booted");
    });
}

#[test]
fn the_lock_of_a_crashed_agent_does_not_keep_the_cluster_from_resting() {
    with_workers(async |world| {
        Request::TalosUpgrade.make(world, "first").await;
        world.reach("cordon", "cp-2").await;
        world.edit_cluster(json!({"mode": "Observe"}));
        let leader = world.leader().unwrap();
        world.agents.crash(leader.uid());
        world.api.delete(crate::api::resources::POD, &leader, true);
        condition(world, CLUSTER, "demo", IDLE, "").await;
        world.edit_cluster(json!({"mode": "Manage"}));
        world.settle().await;
    });
}
