//! Installers that would boot a machine without its platform, disk key, kernel arguments or etcd.

use ichor_api::upgrade::InstallerFacts;
use ichor_talos::ApplyMode;
use ichor_tests::sim::installer::{EMPTY_SCHEMATIC, System};
use serde_json::json;

use super::{SharedBed, Stage, WORKER, cancel, create, new_version, receivers, upgrade};
use crate::rollout::{until_complete, until_reason};

static BED: SharedBed = SharedBed::new(super::options);

fn on_bed(test: impl AsyncFnOnce(&Stage)) {
    BED.run(async |bed| test(&Stage::unrestored(bed).await).await);
}

/// Boots a changed system, and waits until the agent has read it.
async fn boot(stage: &Stage, name: &str, edit: impl FnOnce(&mut System)) {
    let node = stage.machine_of(name);
    node.edit_system(edit);
    node.power_cycle().await;
    let is_current = |facts: &InstallerFacts| facts.boot_id == node.now().boot_id;
    let read = |m: &ichor_api::TalosMachine| {
        let facts = m.installer_facts().filter(|facts| is_current(facts));
        facts.map(drop).ok_or_else(String::new)
    };
    stage.until_machine(name, "report its boot", read).await;
}

async fn assert_blocked(stage: &Stage, operation: &str, reason: &str, part: &str) {
    let blocked = until_reason(stage, operation, reason).await;
    let message = blocked.status.unwrap().message;
    assert!(message.contains(part), "{message}");
    cancel(stage, operation).await;
    assert_eq!(receivers(stage, "Upgrade"), [""; 0]);
}

#[test]
fn the_older_factory_name_is_refused_for_a_cloud_machine() {
    on_bed(async |stage| {
        boot(stage, WORKER, |system| {
            (system.platform, system.signed) = ("nocloud".to_owned(), false);
        })
        .await;
        let version = new_version(stage, WORKER);
        let image = format!("factory.talos.dev/installer/{EMPTY_SCHEMATIC}:{version}");
        let spec = json!({"upgrade": {"image": image, "target": {"machines": [WORKER]}}});
        let name = create(stage, spec).await;
        assert_blocked(stage, &name, "InstallerMismatch", "/nocloud-installer/").await;
    });
}

#[test]
fn a_secure_boot_image_is_kept_without_secure_boot() {
    on_bed(async |stage| {
        boot(stage, WORKER, |system| system.signed = true).await;
        let name = upgrade(stage, &[WORKER], &new_version(stage, WORKER)).await;
        until_complete(stage, &name).await;
        assert!(stage.machine_of(WORKER).system().signed);
    });
}

#[test]
fn a_legacy_grub_machine_does_not_lose_its_schematics_kernel_arguments() {
    on_bed(async |stage| {
        let (name, setting) = ("worker-2", "grubUseUKICmdline: ");
        let node = stage.machine_of(name);
        let config = node.config();
        let legacy = config.replace(&format!("{setting}true"), &format!("{setting}false"));
        assert_ne!(legacy, config);
        node.reconfigure(legacy, ApplyMode::Now);
        boot(stage, name, |system| {
            (system.uki, system.kernel_args) = (false, vec!["iommu=pt".to_owned()]);
        })
        .await;
        let operation = upgrade(stage, &[name], &new_version(stage, name)).await;
        assert_blocked(stage, &operation, "KernelArgsEndangered", "iommu").await;

        // The advice.
        node.reconfigure(config, ApplyMode::Now);
        until_complete(
            stage,
            &upgrade(stage, &[name], &new_version(stage, name)).await,
        )
        .await;
    });
}

#[test]
fn etcd_arguments_that_3_7_rejects_block_before_the_first_control_plane() {
    on_bed(async |stage| {
        let node = stage.machine_of("cp-3");
        let config = node.config();
        let argument = "experimental-warning-apply-duration";
        let etcd = format!("    etcd:\n        extraArgs: {{{argument}: 200ms}}\n");
        node.reconfigure(config.replacen("    etcd:\n", &etcd, 1), ApplyMode::Now);
        stage
            .patch_cluster(json!({"spec": {"upgrades": {"backup": "Skip"}}}))
            .await;
        let name = create(stage, json!({"upgrade": {"talos": "v1.14.1"}})).await;
        assert_blocked(stage, &name, "EtcdIncompatible", argument).await;
        node.reconfigure(config, ApplyMode::Now);
    });
}
