//! Images that do not boot, and requests that must not reach the installer.

use ichor_api::ConditionStatus;
use ichor_api::conditions::NODE_READY;
use ichor_api::installation::InstallationState;
use ichor_api::operation::OperationPhase;
use ichor_talos::ApplyMode;
use ichor_tests::sim::installer::ImageFault;
use serde_json::json;

use super::{
    WORKER, assert_upgraded_once, cancel, create, new_version, on_bed, receivers, resume, rollback,
    set_fault, until_paused, upgrade, was_cordoned,
};
use crate::common::{History, SOON};
use crate::rollout::{kubectl, until, until_complete, until_reason};

/// talm#175 and talos#9369
#[test]
fn a_fallback_boot_pauses_and_only_a_resume_installs_again() {
    on_bed(async |stage| {
        let version = new_version(stage, WORKER);
        set_fault(stage, &version, Some(ImageFault::FallsBack));
        let name = upgrade(stage, &[WORKER, "worker-2"], &version).await;
        assert_eq!(
            until_paused(stage, &name, "FallbackBoot").await.state,
            InstallationState::FellBack
        );
        let is_paused = async || {
            (receivers(stage, "Upgrade") == [WORKER])
                .then_some(())
                .ok_or_else(|| "another installation".to_owned())
        };
        stage.stays("the rollout is paused", is_paused).await;

        set_fault(stage, &version, None);
        resume(stage, &name).await;
        until_complete(stage, &name).await;
        assert_eq!(receivers(stage, "Upgrade"), [WORKER, WORKER, "worker-2"]);
        assert_eq!(stage.machine_of(WORKER).system().version, version);
    });
}

#[test]
#[ignore = "make proof: a variant of the fallback boot"]
fn the_right_version_with_the_old_schematic_is_a_fallback() {
    on_bed(async |stage| {
        let (system, schematic) = (stage.machine_of(WORKER).system(), "d".repeat(64));
        let kind = if system.secure_boot {
            "installer-secureboot"
        } else {
            "installer"
        };
        let image = format!(
            "factory.test/{}-{kind}/{schematic}:{}",
            system.platform, system.version
        );
        set_fault(stage, &schematic, Some(ImageFault::FallsBack));
        let name = create(
            stage,
            json!({"upgrade": {"image": image, "target": {"machines": [WORKER]}}}),
        )
        .await;
        assert_eq!(
            until_paused(stage, &name, "FallbackBoot").await.image,
            image
        );
        cancel(stage, &name).await;

        let name = rollback(stage, WORKER).await;
        until_reason(stage, &name, "NoPreviousImage").await;
        cancel(stage, &name).await;
    });
}

/// tuppr#575
#[test]
#[ignore = "make proof: a unit test covers the order"]
fn nothing_is_installed_while_the_drain_is_blocked() {
    on_bed(async |stage| {
        let version = new_version(stage, WORKER);
        stage.blocked_pod(WORKER).await;
        let name = upgrade(stage, &[WORKER], &version).await;
        until_reason(stage, &name, "DrainFailed").await;
        assert_eq!(receivers(stage, "Upgrade"), [""; 0]);
        stage.free(WORKER).await;
        until_complete(stage, &name).await;
        assert_upgraded_once(stage, WORKER, &version).await;
    });
}

#[test]
#[ignore = "make proof: variants of the missing image"]
fn an_untagged_image_and_changes_by_talosctl_block_before_the_drain() {
    on_bed(async |stage| {
        let (worker, nodes) = (
            stage.machine_of(WORKER),
            History::record(stage.nodes()).await,
        );
        let name = create(
            stage,
            json!({"upgrade": {"image": "registry.test/installer:latest"}}),
        )
        .await;
        until_reason(stage, &name, "UnknownVersion").await;
        cancel(stage, &name).await;

        let (config, version) = (worker.config(), new_version(stage, WORKER));
        worker.reconfigure(format!("{config}# staged\n"), ApplyMode::Staged);
        set_fault(stage, &version, Some(ImageFault::InstallerFails));
        let name = upgrade(stage, &[WORKER], &version).await;
        until_reason(stage, &name, "ConfigurationStaged").await;

        let theirs = format!("registry.test/installer:{}", worker.system().version);
        worker
            .install(&worker.pull(&theirs).unwrap())
            .unwrap()
            .await
            .unwrap();
        worker.reconfigure(config, ApplyMode::Now);
        until_reason(stage, &name, "UpgradePending").await;
        assert!(!was_cordoned(&nodes));
        assert_eq!(receivers(stage, "Upgrade"), [""; 0]);

        worker.power_cycle().await;
        assert!(
            until_paused(stage, &name, "InstallFailed")
                .await
                .message
                .contains("no space left")
        );
        assert_eq!(receivers(stage, "Reboot"), [""; 0]);
        cancel(stage, &name).await;
    });
}

#[test]
#[ignore = "make proof: waits for a Node to become NotReady"]
fn a_cluster_upgrade_does_not_treat_a_broken_machine_as_a_repair() {
    on_bed(async |stage| {
        let worker = stage.machine_of(WORKER);
        let config = worker.config();
        worker.reconfigure(
            config.replacen(
                "    kubelet:\n",
                "    kubelet:\n        extraArgs: {unknown: flag}\n",
                1,
            ),
            ApplyMode::Now,
        );
        stage
            .until_condition(
                WORKER,
                NODE_READY,
                ConditionStatus::False,
                "KubeletNotReady",
            )
            .await;
        let never = json!({"apiVersion": "v1", "kind": "Node", "expression": "false"});
        let version = new_version(stage, "cp-1");
        stage
            .patch_cluster(json!({"spec": {"rollout": {"healthChecks": [never]}}}))
            .await;
        let name = create(stage, json!({"upgrade": {"talos": version}})).await;
        until_reason(stage, &name, "HealthCheckFailed").await;
        let is_untouched = async || {
            receivers(stage, "Upgrade")
                .is_empty()
                .then_some(())
                .ok_or_else(|| "installed".to_owned())
        };
        stage
            .stays("the broken worker waits for its turn", is_untouched)
            .await;
        cancel(stage, &name).await;
        stage
            .patch_cluster(json!({"spec": {"rollout": null}}))
            .await;
        worker.reconfigure(config, ApplyMode::Now);
        stage
            .until_condition(WORKER, NODE_READY, ConditionStatus::True, "KubeletReady")
            .await;
    });
}

/// Earlier releases admitted any image without `override`.
#[test]
fn an_upgrade_that_an_earlier_release_declined_never_starts() {
    on_bed(async |stage| {
        let (agents, version) = (stage.bed.agents().unwrap(), new_version(stage, WORKER));
        set_fault(stage, &version, Some(ImageFault::Missing));
        let name = upgrade(stage, &[WORKER], &version).await;
        until_reason(stage, &name, "InstallerUnavailable").await;
        agents.kill(None).await.unwrap();
        set_fault(stage, &version, None);
        let declined = json!([{"op": "replace", "path": "/status", "value": {"conditions": [{
            "type": "Progressing", "status": "False", "reason": "NotActedOn", "message": "recorded",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]}}]);
        kubectl(
            stage,
            &format!("patch talosoperation {name} --subresource=status --type=json -p {declined}"),
        )
        .await;
        agents.start_again(None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();
        let ended = until(stage, &name, "its end", |o| o.phase().is_over()).await;
        assert_eq!(ended.phase(), OperationPhase::Failed);
        assert_eq!(receivers(stage, "Upgrade"), [""; 0]);
    });
}

#[test]
#[ignore = "make proof: needs its own cluster"]
fn a_broken_control_plane_gets_no_new_minor_version_without_a_backup() {
    static BED: super::SharedBed = super::SharedBed::slow(|| super::BedOptions {
        talos: "1.13".to_owned(),
        ..crate::common::options()
    });
    BED.run(async |bed| {
        let stage = &super::Stage::unrestored(bed).await;
        let node = stage.machine_of("cp-3");
        let broken = "    kubelet:\n        extraArgs: {unknown: flag}\n";
        node.reconfigure(
            node.config().replacen("    kubelet:\n", broken, 1),
            ApplyMode::Now,
        );
        stage
            .until_condition(
                "cp-3",
                NODE_READY,
                ConditionStatus::False,
                "KubeletNotReady",
            )
            .await;
        let name = upgrade(stage, &["cp-3"], "v1.14.1").await;
        until_reason(stage, &name, "BackupUnavailable").await;
        assert_eq!(receivers(stage, "Upgrade"), [""; 0]);
    });
}
