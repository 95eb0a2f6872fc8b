//! Talos installations that are blocked, fail or are interrupted. None is ever repeated.

use ichor_api::conditions::NODE_READY;
use ichor_talos::ApplyMode;
use ichor_tests::sim::TalosVersion::V1_13;
use ichor_tests::sim::installer::ImageFault;
use serde_json::{Value, json};

use super::{cancel, until_complete, until_reason};
use crate::api::resources::{NODE, OPERATION};
use crate::api::text;
use crate::scenarios::configuration::fixture::{
    crash_agents, on_cluster, status, stays, until_unlocked,
};
use crate::world::Topology::{AllPurpose, Single};
use crate::world::World;

const WORKER: &str = "worker-1";
const VERSION: &str = "v1.13.10";

fn on_one_worker(test: impl AsyncFnOnce(&World) + Send) {
    on_cluster(Single, 1, V1_13, test);
}

fn upgrade(world: &World, name: &str, machine: &str, version: &str) {
    let upgrade = json!({"talos": version, "target": {"machines": [machine]}});
    world.create(OPERATION, name, json!({"upgrade": upgrade}));
}

fn set_fault(world: &World, part: &str, fault: Option<ImageFault>) {
    world.sim.registry().set_fault(part, fault);
}

async fn until_uncordoned(world: &World, name: &str) {
    let is_uncordoned = || world.object(NODE, name).unwrap()["spec"]["unschedulable"] != true;
    world
        .until(5, "the Node is uncordoned", is_uncordoned)
        .await;
}

async fn until_installing(world: &World, is_installing: bool) {
    let holds = || world.machine(WORKER).is_installing() == is_installing;
    world.until(5, "the installer starts or ends", holds).await;
}

/// Waits until the operation has paused and released the cluster. Returns the worker's record.
async fn until_paused(world: &World, name: &str, reason: &str) -> Value {
    let operation = until_reason(world, name, reason).await;
    assert_eq!(operation["status"]["phase"], "Paused");
    until_uncordoned(world, WORKER).await;
    until_unlocked(world).await;
    let record = || status(world, WORKER)["installation"].take();
    world
        .until(5, "the result is reported", || record()["reported"] == true)
        .await;
    record()
}

/// Starts the operation `up`, and kills the agents before they can record the installer's result.
async fn crash_during_installation(world: &World) {
    upgrade(world, "up", WORKER, VERSION);
    until_installing(world, true).await;
    crash_agents(world);
    until_installing(world, false).await;
}

async fn break_kubelet(world: &World, name: &str) {
    let node = world.machine(name);
    let broken = "    kubelet:\n        extraArgs: {unknown: flag}\n";
    node.reconfigure(
        node.config().replacen("    kubelet:\n", broken, 1),
        ApplyMode::Now,
    );
    world
        .machine_with(name, NODE_READY, "KubeletNotReady")
        .await;
}

#[test]
fn the_right_version_with_the_old_schematic_is_a_fallback() {
    on_one_worker(async |world| {
        let (version, schematic) = (world.machine(WORKER).system().version, "d".repeat(64));
        let image = format!("factory.test/metal-installer/{schematic}:{version}");
        let target = json!({"machines": [WORKER]});
        set_fault(world, &schematic, Some(ImageFault::FallsBack));
        world.create(
            OPERATION,
            "up",
            json!({"upgrade": {"image": image, "target": target}}),
        );
        assert_eq!(
            until_paused(world, "up", "FallbackBoot").await["image"],
            image
        );
        cancel(world, "up").await;

        world.create(OPERATION, "back", json!({"rollback": {"target": target}}));
        until_reason(world, "back", "NoPreviousImage").await;
        cancel(world, "back").await;
    });
}

#[test]
fn an_untagged_image_and_changes_by_talosctl_block_before_the_drain() {
    on_one_worker(async |world| {
        let untagged = json!({"upgrade": {"image": "registry.test/installer:latest"}});
        world.create(OPERATION, "latest", untagged);
        until_reason(world, "latest", "UnknownVersion").await;
        cancel(world, "latest").await;

        let worker = world.machine(WORKER);
        let config = worker.config();
        worker.reconfigure(format!("{config}# staged\n"), ApplyMode::Staged);
        set_fault(world, VERSION, Some(ImageFault::InstallerFails));
        upgrade(world, "up", WORKER, VERSION);
        until_reason(world, "up", "ConfigurationStaged").await;

        let theirs = format!("registry.test/installer:{}", worker.system().version);
        let installer = worker.install(&worker.pull(&theirs).unwrap());
        installer.unwrap().await.unwrap();
        worker.reconfigure(config, ApplyMode::Now);
        until_reason(world, "up", "UpgradePending").await;
        assert!(!world.journal().contains(": cordon\n"));
        assert_eq!(world.calls("Upgrade"), [""; 0]);

        worker.power_cycle().await;
        let record = until_paused(world, "up", "InstallFailed").await;
        assert!(text(&record["message"]).contains("no space left"));
        assert_eq!(world.calls("Reboot"), [""; 0]);
        cancel(world, "up").await;
    });
}

#[test]
fn a_cluster_upgrade_does_not_treat_a_broken_machine_as_a_repair() {
    on_cluster(AllPurpose, 1, V1_13, async |world| {
        let worker = world.machine(WORKER);
        let config = worker.config();
        break_kubelet(world, WORKER).await;
        let never = json!({"apiVersion": "v1", "kind": "Node", "expression": "false"});
        world.edit_cluster(json!({"rollout": {"healthChecks": [never]}}));
        world.create(OPERATION, "up", json!({"upgrade": {"talos": VERSION}}));
        until_reason(world, "up", "HealthCheckFailed").await;
        let is_untouched = || world.calls("Upgrade").is_empty();
        stays(world, "the broken worker waits for its turn", is_untouched).await;
        cancel(world, "up").await;
        worker.reconfigure(config, ApplyMode::Now);
        world.machine_with(WORKER, NODE_READY, "KubeletReady").await;
    });
}

#[test]
fn a_broken_control_plane_gets_no_new_minor_version_without_a_backup() {
    on_cluster(AllPurpose, 0, V1_13, async |world| {
        world.edit_cluster(json!({"upgrades": null}));
        break_kubelet(world, "cp-3").await;
        upgrade(world, "up", "cp-3", "v1.14.1");
        until_reason(world, "up", "BackupUnavailable").await;
        assert_eq!(world.calls("Upgrade"), [""; 0]);
    });
}

#[test]
fn a_power_failure_after_the_installation_replaces_the_reboot() {
    on_one_worker(async |world| {
        crash_during_installation(world).await;
        world.machine(WORKER).power_cycle().await;
        assert_eq!(until_complete(world, "up").await, [""; 0]);
        assert_eq!(world.machine(WORKER).system().version, VERSION);
        assert_eq!(world.calls("Upgrade"), [WORKER]);
        assert_eq!(world.calls("Reboot"), [""; 0]);
    });
}
