//! An installation keeps a machine's platform, disk key, kernel arguments and etcd.

use super::{VERSION, WORKER, omit_kubelet_image, on_one_worker, set_fault, until_paused, upgrade};
use crate::api::resources::OPERATION;
use crate::api::{items, text};
use crate::scenarios::configuration::fixture::{on_cluster, status};
use crate::scenarios::operations::{cancel, most_cordoned, until_complete, until_reason};
use crate::scenarios::steps::{assert_mentions, healthy, holder};
use crate::world::Topology::AllPurpose;
use crate::world::World;

use ichor_fake_talos::TalosVersion::V1_13;
use ichor_fake_talos::installer::{EMPTY_SCHEMATIC, ImageFault, System};
use ichor_talos::ApplyMode;
use serde_json::json;

/// Boots the worker with a changed system, and waits until the agent has read it.
async fn boot(world: &World, edit: impl FnOnce(&mut System)) {
    let node = world.machine(WORKER);
    node.edit_system(edit);
    node.power_cycle().await;
    world
        .until(5, "the boot is reported", || {
            status(world, WORKER)["installer"]["bootID"] == node.now().boot_id
        })
        .await;
    healthy(world, WORKER).await;
}

async fn assert_blocked(world: &World, reason: &str, part: &str) {
    assert_mentions(
        text(&until_reason(world, "up", reason).await["status"]["message"]),
        &[part],
    );
    cancel(world, "up").await;
    assert_eq!(world.calls("Upgrade"), [""; 0]);
}

#[test]
fn the_older_factory_name_is_refused_for_a_cloud_machine() {
    on_one_worker(async |world| {
        boot(world, |system| "nocloud".clone_into(&mut system.platform)).await;
        let image = format!("factory.talos.dev/installer/{EMPTY_SCHEMATIC}:{VERSION}");
        world.create(
            OPERATION,
            "up",
            json!({"upgrade": {"image": image, "target": {"machines": [WORKER]}}}),
        );
        assert_blocked(world, "InstallerMismatch", "/nocloud-installer/").await;
    });
}

#[test]
fn a_secure_boot_image_is_kept_without_secure_boot() {
    on_one_worker(async |world| {
        boot(world, |system| system.signed = true).await;
        upgrade(world, "up", WORKER, VERSION);
        until_complete(world, "up").await;
        assert!(world.machine(WORKER).system().signed);
    });
}

#[test]
fn a_legacy_grub_machine_does_not_lose_its_schematics_kernel_arguments() {
    on_one_worker(async |world| {
        let node = world.machine(WORKER);
        let config = node.config();
        node.reconfigure(
            config.replace("grubUseUKICmdline: true", "grubUseUKICmdline: false"),
            ApplyMode::Now,
        );
        boot(world, |system| {
            (system.uki, system.kernel_args) = (false, vec!["iommu=pt".to_owned()]);
        })
        .await;
        upgrade(world, "up", WORKER, VERSION);
        assert_blocked(world, "KernelArgsEndangered", "iommu").await;
        node.reconfigure(config, ApplyMode::Now);
        upgrade(world, "again", WORKER, VERSION);
        until_complete(world, "again").await;
    });
}

#[test]
fn etcd_arguments_that_3_7_rejects_block_before_the_first_control_plane() {
    on_cluster(AllPurpose, 0, V1_13, async |world| {
        let (node, argument) = (world.machine("cp-3"), "experimental-warning-apply-duration");
        let etcd = format!("    etcd:\n        extraArgs: {{{argument}: 200ms}}\n");
        node.reconfigure(
            node.config().replacen("    etcd:\n", &etcd, 1),
            ApplyMode::Now,
        );
        world.create(OPERATION, "up", json!({"upgrade": {"talos": "v1.14.1"}}));
        assert_blocked(world, "EtcdIncompatible", argument).await;
    });
}

#[test]
fn a_minor_upgrade_pulls_first_keeps_each_image_and_cannot_be_rolled_back_below_etcd() {
    on_cluster(AllPurpose, 2, V1_13, async |world| {
        let (worker, schematic) = (world.machine(WORKER), "c".repeat(64));
        boot(world, |system| {
            (system.schematic, system.platform) = (Some(schematic.clone()), "aws".to_owned());
            (system.secure_boot, system.signed) = (true, true);
        })
        .await;
        omit_kubelet_image(world, WORKER);
        let before = worker.system();

        // Only a worker's image is missing, but no control plane starts.
        set_fault(world, &schematic, Some(ImageFault::Missing));
        world.create(OPERATION, "up", json!({"upgrade": {"talos": "v1.14.1"}}));
        let waiting = until_reason(world, "up", "InstallerUnavailable").await;
        assert_eq!((most_cordoned(world), holder(world).as_str()), (0, ""));
        let order: Vec<_> = items(&waiting["status"]["machines"])
            .iter()
            .map(|m| text(&m["name"]))
            .collect();
        assert_eq!(order[3..], [WORKER, "worker-2"]);
        set_fault(world, &schematic, None);
        assert_eq!(until_complete(world, "up").await, [""; 0]);
        assert_eq!(world.calls("Reboot"), order);
        assert_eq!(
            worker.installations(),
            [format!(
                "factory.talos.dev/aws-installer-secureboot/{schematic}:v1.14.1"
            )]
        );
        assert!(worker.config().contains("/kubelet:v1.36."));
        assert_eq!(world.calls("ApplyConfiguration"), [WORKER]);

        let roll_back = |name, machine: &str| {
            world.create(
                OPERATION,
                name,
                json!({"rollback": {"target": {"machines": [machine]}}}),
            )
        };
        roll_back("etcd", "cp-1");
        until_reason(world, "etcd", "EtcdDowngrade").await;
        cancel(world, "etcd").await;
        assert_eq!(world.calls("Upgrade"), order);

        // talos#9088: unlike Talos' own rollback, the installer rejects a configuration that it cannot read.
        let config = worker.config();
        let newer = "---\napiVersion: v1alpha1\nkind: SysctlConfig\nparams: {vm.swappiness: '1'}\n";
        worker.reconfigure(config.clone() + newer, ApplyMode::Now);
        roll_back("back", WORKER);
        until_paused(world, "back", "InstallFailed").await;
        world.on_fault(WORKER);
        assert_eq!(world.calls("Reboot"), order);
        worker.reconfigure(config, ApplyMode::Now);
        world.types("kubectl ichor resume back").await;
        until_complete(world, "back").await;
        assert_eq!(worker.system(), before);
        roll_back("twice", WORKER);
        assert_eq!(until_complete(world, "twice").await, [WORKER]);
        assert_eq!(worker.system(), before);
        upgrade(world, "again", WORKER, "v1.14.1");
        assert_eq!(until_complete(world, "again").await, [""; 0]);
    });
}

#[test]
fn without_an_install_section_only_the_older_installer_endangers_kernel_arguments() {
    on_one_worker(async |world| {
        let node = world.machine(WORKER);
        let mut config = ichor_fake_talos::documents(&node.config())[0].clone();
        config["machine"]
            .as_object_mut()
            .unwrap()
            .remove("install")
            .unwrap();
        node.reconfigure(config.to_string(), ApplyMode::Now);
        boot(world, |system| {
            (system.uki, system.kernel_args) = (false, vec!["iommu=pt".to_owned()]);
        })
        .await;
        upgrade(world, "up", WORKER, VERSION);
        assert_blocked(world, "KernelArgsEndangered", "iommu").await;
        upgrade(world, "minor", WORKER, "v1.14.1");
        until_complete(world, "minor").await;
    });
}

#[test]
fn an_entry_drops_an_overlay_only_with_consent() {
    on_one_worker(async |world| {
        boot(world, |system| {
            (system.schematic, system.overlay) =
                (Some("a".repeat(64)), Some("rpi_generic".to_owned()));
        })
        .await;
        let entry = |schematic: &str, overlay: Option<&str>| {
            let mut entry = json!({"target": {"role": "worker"}, "repository": format!("factory.test/metal-installer/{schematic}")});
            crate::api::merge(&mut entry, &json!({"overlay": overlay}));
            world.edit_cluster(json!({"upgrades": {"installers": [entry]}}));
        };
        entry(&"b".repeat(64), None);
        assert_mentions(
            &world.up_to_date("InstallerMismatch").await,
            &["overlay: rpi_generic"],
        );
        entry(EMPTY_SCHEMATIC, Some("rpi_generic"));
        upgrade(world, "up", WORKER, VERSION);
        let blocked = until_reason(world, "up", "InstallerMismatch").await;
        assert_mentions(
            text(&blocked["status"]["message"]),
            &["from rpi_generic to none"],
        );
        assert_eq!(world.calls("Upgrade"), [""; 0]);
        entry(EMPTY_SCHEMATIC, Some("none"));
        until_complete(world, "up").await;
        assert_eq!(world.machine(WORKER).system().overlay, None);
    });
}
