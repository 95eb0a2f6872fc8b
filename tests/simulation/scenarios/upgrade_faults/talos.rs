//! Talos installations that are blocked, fail or are interrupted. None is ever repeated.

mod installers;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ichor_api::conditions::NODE_READY;
use ichor_failpoint::{Procedure, points};
use ichor_fake_talos::Fault;
use ichor_fake_talos::TalosVersion::V1_13;
use ichor_fake_talos::installer::ImageFault;
use ichor_talos::ApplyMode;
use serde_json::{Value, json};

use super::{cancel, until_complete, until_reason};
use crate::api::resources::{NODE, OPERATION};
use crate::api::{RequestFault, text};
use crate::clock;
use crate::scenarios::configuration::fixture::{
    History, crash_agents, on_cluster, status, stays, until_unlocked,
};
use crate::scenarios::operations::most_cordoned;
use crate::scenarios::steps::end_request_faults;
use crate::world::Resumed::{ByAnotherPod, BySamePod};
use crate::world::Topology::{AllPurpose, Dedicated, Single};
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

/// Checks that one installer run and one power cycle have brought the machine to [`VERSION`].
async fn assert_upgraded_once(world: &World, name: &str) {
    let node = world.machine(name);
    let runs = node.installations();
    assert!(runs.len() == 1 && runs[0].ends_with(VERSION), "{runs:?}");
    assert_eq!(node.system().version, VERSION);
    assert_ne!(node.boot_slots()[1].version, VERSION);
    assert_eq!(world.reboot_modes(name), ["POWERCYCLE"]);
    let status = status(world, name);
    assert_eq!(status["talosVersion"], VERSION);
    assert_eq!(status["installation"]["state"], "Booted");
    until_uncordoned(world, name).await;
}

#[test]
fn three_all_purpose_nodes_upgrade_under_their_own_agent() {
    on_cluster(AllPurpose, 0, V1_13, async |world| {
        let history = History::record(world, OPERATION).await;
        world.create(OPERATION, "up", json!({"upgrade": {"talos": VERSION}}));
        assert_eq!(until_complete(world, "up").await, [""; 0]);
        let versions = history.versions();
        for done in ["1/3", "2/3"] {
            assert!(versions.iter().any(|o| o["status"]["progress"] == done));
        }
        for name in ["cp-1", "cp-2", "cp-3"] {
            assert_upgraded_once(world, name).await;
        }
    });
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
        // The machine still runs the last image that worked.
        assert_eq!(
            world.end_of("back").await,
            "Complete: 0 machines rolled back; skipped: worker-1"
        );
        assert_eq!(world.calls("Upgrade").len(), 1);
        world.create(
            OPERATION,
            "never",
            json!({"rollback": {"target": {"machines": ["cp-1"]}}}),
        );
        until_reason(world, "never", "NoPreviousImage").await;
    });
}

/// tuppr#575
#[test]
fn nothing_is_installed_while_the_drain_is_blocked() {
    on_cluster(Dedicated, 3, V1_13, async |world| {
        world.set_budget(0);
        upgrade(world, "up", WORKER, VERSION);
        until_reason(world, "up", "DrainFailed").await;
        assert_eq!(world.calls("Upgrade"), [""; 0]);
        world.set_budget(1);
        until_complete(world, "up").await;
        assert_upgraded_once(world, WORKER).await;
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
        world.edit_cluster(json!({"backup": null}));
        break_kubelet(world, "cp-3").await;
        upgrade(world, "up", "cp-3", "v1.14.1");
        until_reason(world, "up", "BackupUnavailable").await;
        assert_eq!(world.calls("Upgrade"), [""; 0]);
    });
}

#[test]
fn lost_and_late_responses_install_once() {
    for fault in [Fault::AnswerLate, Fault::ActLate(Duration::from_secs(12))] {
        on_one_worker(async |world| {
            let worker = world.machine(WORKER);
            worker.fault("Upgrade", fault);
            if fault == Fault::AnswerLate {
                // Without the kubelet's image, the upgrade also changes the configuration.
                let config = worker.config();
                let lines = config.split_inclusive('\n');
                let omitted: String = lines.filter(|line| !line.contains("/kubelet:v")).collect();
                assert_ne!(omitted, config);
                worker.reconfigure(omitted, ApplyMode::Now);
                worker.fault("ApplyConfiguration", fault);
                worker.fault("Reboot", fault);
            }
            upgrade(world, "up", WORKER, VERSION);
            until_complete(world, "up").await;
            assert_upgraded_once(world, WORKER).await;
        });
    }
}

#[test]
fn without_evidence_the_upgrade_pauses_and_a_resume_only_reboots() {
    on_one_worker(async |world| {
        crash_during_installation(world).await;
        world.machine(WORKER).rotate_log();
        until_paused(world, "up", "InstallUnconfirmed").await;
        assert_eq!(world.calls("Reboot"), [""; 0]);
        world.types("kubectl ichor resume up").await;
        until_complete(world, "up").await;
        assert_upgraded_once(world, WORKER).await;
    });
}

#[test]
fn the_response_of_the_installer_survives_a_failed_write() {
    on_one_worker(async |world| {
        let rejected = Arc::new(OnceLock::new());
        let mark = rejected.clone();
        world.api.intercept(move |request| {
            let is_result = request.body().to_string().contains(r#""Installed""#);
            is_result.then(|| RequestFault::Status(*mark.get_or_init(|| 500)))
        });
        upgrade(world, "up", WORKER, VERSION);
        world
            .until(30, "the write has failed", || rejected.get().is_some())
            .await;
        world.machine(WORKER).rotate_log();
        end_request_faults(world);
        assert_eq!(until_complete(world, "up").await, [""; 0]);
        assert_upgraded_once(world, WORKER).await;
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

#[test]
fn later_operations_respect_the_installation_of_a_canceled_upgrade() {
    for continues_by_reboot in [true, false] {
        on_one_worker(async |world| {
            set_fault(world, VERSION, Some(ImageFault::InstallerHangs));
            upgrade(world, "up", WORKER, VERSION);
            until_installing(world, true).await;
            world.types("kubectl delete top up").await;
            clock::seconds(1).await;
            set_fault(world, VERSION, None);
            let is_installed = || status(world, WORKER)["installation"]["state"] == "Installed";
            world
                .until(5, "the installation is recorded", is_installed)
                .await;
            until_uncordoned(world, WORKER).await;
            until_unlocked(world).await;

            let mut reboot = json!({"node": {"machineRef": {"name": WORKER}, "action": "Reboot"}});
            let other = json!({"upgrade": {"talos": "v1.13.11", "target": {"machines": [WORKER]}}});
            for (name, spec) in [("plain", reboot.clone()), ("other", other)] {
                world.create(OPERATION, name, spec);
                until_reason(world, name, "UpgradePending").await;
                cancel(world, name).await;
            }
            assert_eq!(world.calls("Reboot"), [""; 0]);

            if continues_by_reboot {
                reboot["node"]["override"] = true.into();
                world.create(OPERATION, "last", reboot);
            } else {
                upgrade(world, "last", WORKER, VERSION);
            }
            until_complete(world, "last").await;
            assert_upgraded_once(world, WORKER).await;
        });
    }
}

/// talm#175 and talos#9369
#[test]
fn a_fallback_boot_pauses_and_only_a_resume_installs_again() {
    on_cluster(Single, 2, V1_13, async |world| {
        set_fault(world, VERSION, Some(ImageFault::FallsBack));
        world.create(
            OPERATION,
            "up",
            json!({"upgrade": {"talos": VERSION, "target": {"role": "worker"}}}),
        );
        assert_eq!(
            until_paused(world, "up", "FallbackBoot").await["state"],
            "FellBack"
        );
        set_fault(world, VERSION, None);
        stays(world, "the upgrade is paused", || {
            world.calls("Upgrade") == [WORKER]
        })
        .await;
        world.types("kubectl ichor resume up").await;
        until_complete(world, "up").await;
        assert_eq!(world.calls("Upgrade"), [WORKER, WORKER, "worker-2"]);
    });
}

#[test]
fn an_agent_that_dies_during_the_installation_finds_its_result_in_the_log() {
    on_one_worker(async |world| {
        crash_during_installation(world).await;
        until_complete(world, "up").await;
        assert_upgraded_once(world, WORKER).await;
    });
}

#[test]
fn killed_at_every_named_point_a_machine_is_installed_once() {
    for (index, point) in points(&[Procedure::Installation, Procedure::Reboot])
        .into_iter()
        .enumerate()
    {
        let (topology, workers, name) = if index % 3 == 0 {
            (AllPurpose, 0, "cp-3")
        } else {
            (Single, 1, WORKER)
        };
        on_cluster(topology, workers, V1_13, async |world| {
            omit_kubelet_image(world, name);
            upgrade(world, "up", name, VERSION);
            world.stop_at(point).await;
            world.start_agents([ByAnotherPod, BySamePod][index % 2]);
            until_complete(world, "up").await;
            assert_upgraded_once(world, name).await;
        });
    }
}

/// The agent then pins the running version before it installs Talos.
fn omit_kubelet_image(world: &World, name: &str) {
    let config = world.machine(name).config();
    let omitted: String = config
        .split_inclusive('\n')
        .filter(|line| !line.contains("/kubelet:v"))
        .collect();
    assert_ne!(omitted, config);
    world.machine(name).reconfigure(omitted, ApplyMode::Now);
}

/// tuppr#65
#[test]
fn a_single_node_upgrades_under_its_own_agent_only_with_allow_downtime() {
    on_cluster(Single, 0, V1_13, async |world| {
        world.edit_cluster(json!({"talos": {"version": VERSION}, "rollout": null}));
        stays(world, "nothing is installed", || {
            world.recorded_calls().is_empty()
        })
        .await;
        world.edit_cluster(json!({"rollout": {"allowDowntime": true}}));
        world.settle().await;
        assert_upgraded_once(world, "cp-1").await;
        assert_eq!(most_cordoned(world), 0);
    });
}
