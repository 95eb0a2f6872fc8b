//! Brings a healthy cluster into a situation, and saves it. Only a capture runs this code.

use ichor_fake_talos::installer::ImageFault;
use serde_json::{Value, json};

use super::situations::{KUBERNETES, Situation, TALOS, register_schematic, set_fixed};
use crate::api::resources::{LONGHORN_VOLUME, MACHINE, OPERATION, PATCH};
use crate::api::text;
use crate::cases::procedures::{reboot, remove};
use crate::clock;
use crate::scenarios::closed_window;
use crate::scenarios::configuration::fixture::on_cluster;
use crate::scenarios::operations::{cancel, next_operation, reboot_all};
use crate::scenarios::steps::{
    bind_local_volume, bind_volume, blocked, delete, orphan_osd, protect, remove_blocked, store,
};
use crate::scenarios::undo::{by_hand, last_upgrade};
use crate::world::World;

const WORKERS: [&str; 2] = ["worker-1", "worker-2"];

pub fn capture(situation: Situation) -> Value {
    let (topology, workers, version) = situation.cluster();
    let mut saved = Value::Null;
    on_cluster(topology, workers, version, async |world| {
        situation.set_fault(world, true).await;
        Box::pin(situation.arrange(world)).await;
        saved = json!(world.save().await);
    });
    saved
}

impl Situation {
    async fn arrange(self, world: &World) {
        let operation = async |reason| world.operation_with(reason).await.name().to_owned();
        let upgrade = async |reason| {
            world.edit_cluster(json!({"talos": {"version": TALOS}}));
            operation(reason).await
        };
        let roll = async |reason| {
            reboot_all(world, "roll", &WORKERS);
            operation(reason).await;
        };
        let boot_patch = |reboots| {
            world.edit_cluster(json!({"configuration": {"reboots": reboots}}));
            world.create_patch(
                "patch",
                "worker-1",
                &json!({"machine": {"env": {"BOOT_a": "1"}}}),
            );
        };
        let kubelet_patch = |flag: &str| {
            world.create_patch(
                "patch",
                "worker-1",
                &json!({"machine": {"kubelet": {"extraArgs": {flag: "99"}}}}),
            );
        };
        let config = async |reason| {
            drop(
                world
                    .machine_with("worker-1", "ConfigApplied", reason)
                    .await,
            );
        };
        let check = |node: &str| json!({"apiVersion": "v1", "kind": "Node", "name": node, "expression": "has(metadata.labels.fixed)"});
        let failing_check = || {
            world.edit_cluster(json!({"rollout": {"healthChecks": [check("cp-1")]}}));
        };
        match self {
            // The window never opens, so only the marker lets this work continue.
            Self::StartedPatch | Self::StartedUpgrade => {
                failing_check();
                world.edit_cluster(json!({"rollout": closed_window()}));
                kubelet_patch("max-pods");
                clock::minutes(2).await;
                let name = if self == Self::StartedUpgrade {
                    upgrade("WindowClosed").await
                } else {
                    "tcp/patch".to_owned()
                };
                world.types(&format!("kubectl ichor start {name}")).await;
            }
            // The check of worker-1 never passes. That of cp-1 fails too late to be ignored.
            Self::IgnoredHealthCheck => {
                set_fixed(world, true);
                let checks = ["worker-1", "cp-1"].map(check);
                world.edit_cluster(json!({"rollout": {"healthChecks": checks}}));
                upgrade("HealthCheckFailed").await;
                set_fixed(world, false);
                world.types("kubectl ichor start --ignore-checks").await;
            }
            // No operation exists yet, so the next agent must plan the upgrade.
            Self::UntestedUpgrade => {
                world.edit_cluster(json!({"mode": "Observe", "talos": {"version": "v1.15.0"}}));
                world.up_to_date("ObserveMode").await;
            }
            Self::EarlierChanges => {
                kubelet_patch("max-pods");
                world.settle().await;
                delete(world, PATCH, "patch");
                world.settle().await;
                let sysctl = json!({"machine": {"sysctls": {"vm.swappiness": "10"}}});
                world.create_patch("kept", "worker", &sysctl);
                world.settle().await;
                let registry = world.sim.registry();
                registry.set_fault(TALOS, Some(ImageFault::InstallerFailsLate));
                let name = upgrade("InstallFailed").await;
                clock::minutes(2).await;
                registry.set_fault(TALOS, None);
                world.types(&format!("kubectl ichor resume {name}")).await;
                world.settle().await;
                clock::minutes(10).await;
                delete(world, OPERATION, &name);
                Box::pin(Self::PausedOperation.arrange(world)).await;
            }
            Self::UnprovenUpgrade => {
                world.edit_cluster(json!({"talos": {"version": TALOS}}));
                world.reach("after-Reboot", "worker-1").await;
                world.edit_cluster(json!({"rollout": {"paused": true}}));
            }
            Self::DamagedByLivePatch | Self::DamagedByTrial => {
                let patch = if self == Self::DamagedByTrial {
                    json!({"kubelet": {"extraArgs": {"max-pods": "99"}}})
                } else {
                    json!({"sysctls": {"user.max-pods": "99"}})
                };
                world.create_patch("patch", "worker", &json!({"machine": patch}));
                clock::minutes(8).await;
            }
            Self::RollbackBehindLoss | Self::RollbackBehindUpgrade => {
                world.edit_cluster(json!({"talos": {"version": TALOS}}));
                world.reach("after-Reboot", "worker-1").await;
                clock::minutes(5).await;
                world.types("kubectl ichor rollback cp-1").await;
            }
            Self::OrphanedOsd => {
                orphan_osd(world);
                kubelet_patch("max-pods");
                config("Waiting").await;
            }
            Self::PausedOperation => {
                reboot_all(world, "roll", &WORKERS);
                world.reach("after-Reboot", "worker-1").await;
                world.types("kubectl ichor pause roll").await;
                operation("RolloutPaused").await;
            }
            Self::PausedCluster => {
                world.edit_cluster(json!({"rollout": {"paused": true}}));
                upgrade("RolloutPaused").await;
            }
            Self::ClosedWindow => {
                world.edit_cluster(json!({"rollout": closed_window()}));
                upgrade("WindowClosed").await;
            }
            Self::ObserveMode => {
                world.edit_cluster(json!({"mode": "Observe", "talos": {"version": TALOS}}));
                world.up_to_date("ObserveMode").await;
            }
            Self::DowntimeNotAllowed => {
                world.edit_cluster(json!({"rollout": null, "talos": {"version": TALOS}}));
                operation("DowntimeNotAllowed").await;
            }
            Self::FailedInstallation => drop(upgrade("InstallFailed").await),
            Self::FallbackBoot => drop(upgrade("FallbackBoot").await),
            Self::MissingInstaller => drop(upgrade("InstallerUnavailable").await),
            Self::CanceledUpgrade => {
                cancel(world, &upgrade("InstallerUnavailable").await).await;
                world.up_to_date("UpgradeCanceled").await;
            }
            Self::BrokenDaemonSet | Self::QueuedRollback => {
                upgrade("AwaitingDaemonSets").await;
                clock::minutes(55).await;
                operation("DaemonSetNotReady").await;
                if self == Self::QueuedRollback {
                    failing_check();
                    world.create(
                        OPERATION,
                        "back",
                        json!({"rollback": {"target": {"machines": ["cp-1"]}}}),
                    );
                    operation("HealthCheckFailed").await;
                }
            }
            Self::PausedKubernetesUpgrade => {
                world.edit_cluster(json!({"kubernetes": {"version": KUBERNETES}}));
                operation("ComponentNotReady").await;
            }
            Self::UpgradeWithoutBackup => drop(upgrade("BackupUnavailable").await),
            Self::UnknownPatchRelease => {
                for machine in world.sim.nodes() {
                    machine.edit_system(|system| "v1.99.0".clone_into(&mut system.version));
                    machine.power_cycle().await;
                }
                clock::minutes(5).await;
                world.edit_cluster(json!({"talos": {"version": "v1.99.1"}}));
                world.up_to_date("UnknownVersion").await;
            }
            Self::FailingHealthCheck => {
                failing_check();
                roll("HealthCheckFailed").await;
            }
            Self::DegradedStorage => {
                bind_volume(
                    world,
                    json!({"csi": {"driver": "driver.longhorn.io", "volumeHandle": "stored"}}),
                );
                store(
                    world,
                    LONGHORN_VOLUME,
                    json!({}),
                    json!({"state": "attached", "robustness": "degraded"}),
                );
                roll("StorageRecovering").await;
            }
            Self::DrainTimeout => {
                world.edit_cluster(json!({"drain": {"timeout": 60}}));
                protect(world, "worker-1").await;
                roll("DrainFailed").await;
            }
            Self::MachineNotBack => {
                reboot_all(world, "roll", &WORKERS);
                world.reach("after-Reboot", "worker-1").await;
                world.cut_power("worker-1").await;
                world
                    .until(30, "the rollout pauses", || {
                        world.object(OPERATION, "roll").unwrap()["status"]["phase"] == "Paused"
                    })
                    .await;
            }
            Self::RebootBehindPeer => {
                reboot(world, "reboot", "cp-3");
                operation("OtherMayLeave").await;
            }
            Self::UpgradeBehindBlockedReboot | Self::CanceledAutomaticReboot => {
                protect(world, "worker-1").await;
                boot_patch("Automatic");
                let name = operation("DrainFailed").await;
                if self == Self::UpgradeBehindBlockedReboot {
                    world.edit_cluster(json!({"talos": {"version": TALOS}}));
                    world.up_to_date("UpgradeWaiting").await;
                } else {
                    cancel(world, &name).await;
                }
            }
            Self::FailedAutomaticReboot => {
                let etcd = |value: &str| json!({"cluster": {"etcd": {"extraArgs": {"log-outputs": value}}}});
                world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
                world.create_patch("patch", "cp-3", &etcd("/BOOT_wrong"));
                world.reach("call-Reboot", "cp-3").await;
                let name = next_operation(world).await;
                world.machine("cp-3").etcd_stop();
                world.reach("call-Reboot", "cp-3").await;
                world.machine("cp-3").etcd_start();
                assert!(world.end_of(&name).await.starts_with("Failed"));
                clock::minutes(5).await;
                world.edit(
                    PATCH,
                    "patch",
                    json!({"spec": {"patch": etcd("/BOOT_right").to_string()}}),
                );
                world
                    .machine_with("cp-3", "ConfigApplied", "RebootPending")
                    .await;
            }
            Self::PendingReboot => {
                boot_patch("Manual");
                config("RebootPending").await;
            }
            Self::FailedTrial => {
                kubelet_patch("max-pod");
                config("Refused").await;
            }
            Self::GatedPatchDeletion => {
                kubelet_patch("max-pods");
                world.settle().await;
                failing_check();
                delete(world, PATCH, "patch");
                clock::minutes(16).await;
                config("Waiting").await;
            }
            Self::PatchAtBooting => {
                world.create_patch(
                    "patch",
                    "cp-3",
                    &json!({"machine": {"sysctls": {"a.b": "1"}}}),
                );
                let waits = || {
                    text(
                        &world
                            .object(MACHINE, "cp-3")
                            .unwrap()
                            .condition("ConfigApplied")["message"],
                    )
                    .contains("booting")
                };
                world.until(5, "the patch waits for the boot", waits).await;
            }
            Self::ChangedImage => {
                let id = register_schematic(world);
                let repository = format!("factory.talos.dev/metal-installer/{id}");
                let installers = json!([{
                    "target": {"role": "worker"}, "repository": repository, "extensions": ["siderolabs/zfs"],
                }]);
                for version in ["v1.14.1", TALOS] {
                    world.edit_cluster(
                        json!({"talos": {"version": version}, "upgrades": {"installers": installers}}),
                    );
                    clock::minutes(1).await;
                    world.settle().await;
                }
                by_hand(world, "worker-1", "v1.14.1", false).await;
                world.up_to_date("RolledBack").await;
            }
            Self::DeadMirror => {
                let mirror = json!({
                    "apiVersion": "v1alpha1", "kind": "RegistryMirrorConfig", "name": "ghcr.io",
                    "skipFallback": true, "endpoints": [{"url": "https://203.0.113.5"}],
                });
                world.create_patch("patch", "worker", &mirror);
                clock::minutes(20).await;
            }
            // The correction borrows the lock of the blocked reboot, but is wrong too.
            Self::FailedRepair => {
                let kubelet =
                    |id: &str| json!({"machine": {"kubelet": {"extraArgs": {"provider-id": id}}}});
                world.create_patch("patch", "worker-1", &kubelet("breaks-after-boot"));
                world.settle().await;
                reboot(world, "reboot", "worker-1");
                clock::minutes(5).await;
                let correction = kubelet("also-breaks-after-boot").to_string();
                world.edit(PATCH, "patch", json!({"spec": {"patch": correction}}));
                config("Refused").await;
            }
            Self::KubeletsInFlight => {
                world.edit_cluster(json!({"kubernetes": {"version": KUBERNETES}}));
                let kubelet = format!("kubelet:{KUBERNETES}");
                let has_begun = || world.machine("cp-1").config().contains(&kubelet);
                world.until(30, "a kubelet is upgraded", has_begun).await;
                world.stop_at("kubernetes-after-call").await;
            }
            Self::RefusedPods => {
                self.set_fault(world, false).await;
                world.deploy("photos", 3, json!({"one-per-node": ""}), json!({}));
                clock::minutes(1).await;
                self.set_fault(world, true).await;
                upgrade("NotRecovered").await;
            }
            Self::UnavailableWorker => {
                // A machine delays a patch only once the agent has seen its Node.
                clock::minutes(2).await;
                world.cut_power("worker-1").await;
                clock::minutes(2).await;
                let patch = json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "99"}}}});
                world.create_patch("patch", "worker-2", &patch);
                reboot_all(world, "roll", &["worker-2"]);
                operation("MaxUnavailable").await;
            }
            Self::UndoInFlight => {
                world.edit_cluster(json!({"talos": {"version": TALOS}}));
                world.settle().await;
                let name = last_upgrade(world);
                world.types(&format!("kubectl ichor undo {name}")).await;
                world.stop_at("reboot-after-call").await;
            }
            Self::UnknownMinorRelease => {
                world.edit_cluster(json!({"talos": {"version": "v1.15.0"}}));
                world.up_to_date("UnknownVersion").await;
            }
            Self::BlockedRemoval => remove_blocked(world, "worker-1").await,
            Self::LocalData => {
                bind_local_volume(world, "worker-1");
                remove(world, "worker-1");
                blocked(world, "worker-1", "LocalData").await;
            }
            Self::RestoreHold => {
                remove_blocked(world, "worker-1").await;
                world.machine("cp-1").power_cycle().await;
                blocked(world, "worker-1", "Restored").await;
            }
        }
        clock::minutes(3).await;
    }
}
