//! The pauses, waits and blocks that are recorded for a release.

use super::RELEASES;
use crate::api::resources::{
    BUDGET, CLUSTER, LONGHORN_VOLUME, MACHINE, NODE, OPERATION, PATCH, POD,
};
use crate::api::text;
use crate::cases::procedures::{reboot, remove};
use crate::clock;
use crate::scenarios::closed_window;
use crate::scenarios::operations::{cancel, next_operation, reboot_all};
use crate::scenarios::steps::{
    bind_local_volume, bind_volume, blocked, break_network, delete, free, orphan_osd, protect,
    remove_blocked, store,
};
use crate::world::Topology::{AllPurpose, Single};
use crate::world::{BucketFault, Topology, World};

use ichor_api::names::ALLOW_UNTESTED;
use ichor_bed::sim::TalosVersion;
use ichor_bed::sim::TalosVersion::{V1_13, V1_14};
use ichor_bed::sim::installer::ImageFault;
use serde_json::{Value, json};

macro_rules! situations {
    ($($releases:expr => { $($file:ident: $name:ident,)+ })+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Situation {
            $($($name,)+)+
        }

        $($(#[test]
        fn $file() {
            super::check(Situation::$name, stringify!($file), &RELEASES[$releases]);
        })+)+
    };
}

// Each group names the releases in which its situations make work wait.
situations! {
    .. => {
        blocked_removal: BlockedRemoval,
        broken_daemon_set: BrokenDaemonSet,
        canceled_automatic_reboot: CanceledAutomaticReboot,
        canceled_upgrade: CanceledUpgrade,
        outside_window: ClosedWindow,
        degraded_storage: DegradedStorage,
        downtime_not_allowed: DowntimeNotAllowed,
        drain_timeout: DrainTimeout,
        failed_installation: FailedInstallation,
        failed_trial: FailedTrial,
        failing_health_check: FailingHealthCheck,
        fallback_boot: FallbackBoot,
        local_data: LocalData,
        machine_not_back: MachineNotBack,
        missing_installer: MissingInstaller,
        observe_mode: ObserveMode,
        patch_at_booting: PatchAtBooting,
        paused_cluster: PausedCluster,
        paused_kubernetes_upgrade: PausedKubernetesUpgrade,
        paused_operation: PausedOperation,
        pending_reboot: PendingReboot,
        reboot_behind_peer: RebootBehindPeer,
        restore_hold: RestoreHold,
        upgrade_without_backup: UpgradeWithoutBackup,
    }
    ..1 => {
        failed_automatic_reboot: FailedAutomaticReboot,
        gated_patch_deletion: GatedPatchDeletion,
        queued_rollback: QueuedRollback,
        unknown_patch_release: UnknownPatchRelease,
        upgrade_behind_blocked_reboot: UpgradeBehindBlockedReboot,
    }
    1..2 => {
        orphaned_osd: OrphanedOsd,
        rollback_behind_loss: RollbackBehindLoss,
        rollback_behind_upgrade: RollbackBehindUpgrade,
    }
    1.. => {
        damaged_by_live_patch: DamagedByLivePatch,
        damaged_by_trial: DamagedByTrial,
        unproven_upgrade: UnprovenUpgrade,
    }
    2.. => {
        earlier_changes: EarlierChanges,
        ignored_health_check: IgnoredHealthCheck,
        started_patch: StartedPatch,
        started_upgrade: StartedUpgrade,
        untested_upgrade: UntestedUpgrade,
    }
}

const TALOS: &str = "v1.14.2";
const KUBERNETES: &str = "v1.36.4";
const WORKERS: [&str; 2] = ["worker-1", "worker-2"];

/// Makes the health check of `cp-1` pass or fail.
fn set_fixed(world: &World, is_fixed: bool) {
    let labels = json!({"fixed": is_fixed.then_some("true")});
    world.edit(NODE, "cp-1", json!({"metadata": {"labels": labels}}));
}

impl Situation {
    /// The topology, the number of workers, and their Talos release.
    pub fn cluster(self) -> (Topology, usize, TalosVersion) {
        match self {
            Self::PausedKubernetesUpgrade
            | Self::PatchAtBooting
            | Self::RebootBehindPeer
            | Self::FailedAutomaticReboot => (AllPurpose, 0, V1_14),
            Self::UpgradeWithoutBackup => (Single, 0, V1_13),
            Self::UntestedUpgrade => (Single, 0, V1_14),
            _ => (Single, 2, V1_14),
        }
    }

    /// Starts or ends the part of the cause that is not saved with the cluster.
    pub async fn set_fault(self, world: &World, is_on: bool) {
        let image = |fault| {
            world
                .sim
                .registry()
                .set_fault(TALOS, is_on.then_some(fault));
        };
        match self {
            Self::FailedInstallation => image(ImageFault::InstallerFailsLate),
            Self::FallbackBoot => image(ImageFault::FallsBack),
            Self::MissingInstaller | Self::CanceledUpgrade => image(ImageFault::Missing),
            Self::DamagedByLivePatch | Self::DamagedByTrial => {
                world.faults().network_fails_with = is_on.then_some("max-pods");
            }
            Self::RollbackBehindLoss => {
                world.faults().spares_control_planes = true;
                world.faults().pressure_on = is_on.then_some(TALOS);
            }
            Self::RollbackBehindUpgrade => {
                world.faults().spares_control_planes = true;
                break_network(world, is_on.then_some(TALOS));
            }
            Self::BrokenDaemonSet | Self::QueuedRollback => {
                break_network(world, is_on.then_some(TALOS));
            }
            Self::PausedKubernetesUpgrade => world
                .machine("cp-1")
                .break_image(is_on.then_some(KUBERNETES)),
            Self::UpgradeWithoutBackup => world
                .bucket
                .set_fault(is_on.then_some(BucketFault::Unreachable)),
            Self::RebootBehindPeer => world.machine("cp-2").hold_api_server(is_on),
            Self::PatchAtBooting if is_on => {
                world.machine("cp-3").etcd_stop();
                world.machine("cp-3").power_cycle().await;
                clock::minutes(1).await;
            }
            Self::PatchAtBooting => world.machine("cp-3").etcd_start(),
            _ => {}
        }
    }

    /// Brings a healthy cluster into the situation. Only a capture runs this.
    pub async fn arrange(self, world: &World) {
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
            // No operation exists yet, so the next agent must read the annotation.
            Self::UntestedUpgrade => {
                world.annotate(CLUSTER, "demo", ALLOW_UNTESTED, "v1.15");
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

    pub async fn end_cause(self, world: &World) {
        self.set_fault(world, false).await;
        if !world.cluster()["spec"]["rollout"]["healthChecks"].is_null() {
            set_fixed(world, true);
        }
        if world.object(BUDGET, "budget-worker-1").is_some() {
            free(world, "worker-1");
        }
        match self {
            Self::ClosedWindow => world.edit_cluster(json!({"rollout": {"windows": null}})),
            Self::DegradedStorage => world.edit(
                LONGHORN_VOLUME,
                "stored",
                json!({"status": {"robustness": "healthy"}}),
            ),
            Self::OrphanedOsd => world
                .api
                .delete(POD, &world.object(POD, "osd").unwrap(), true),
            Self::MachineNotBack => world.restore_power("worker-1").await,
            _ => {}
        }
    }

    /// Runs the command with which a person lets the work continue, if it still needs one.
    pub async fn command(self, world: &World) {
        let edit = |spec: Value| format!("kubectl patch tcl demo -p '{}'", json!({"spec": spec}));
        let line = match self {
            Self::PausedCluster
            | Self::UnprovenUpgrade
            | Self::CanceledUpgrade
            | Self::CanceledAutomaticReboot
            | Self::RestoreHold => "kubectl ichor resume tcl/demo".to_owned(),
            Self::ObserveMode | Self::UntestedUpgrade => edit(json!({"mode": "Manage"})),
            Self::DowntimeNotAllowed => edit(json!({"rollout": {"allowDowntime": true}})),
            Self::UnknownPatchRelease => "kubectl ichor reboot worker-1".to_owned(),
            Self::PendingReboot | Self::FailedAutomaticReboot => {
                "kubectl ichor reboot --pending".to_owned()
            }
            Self::FailedTrial => "kubectl ichor resume tcp/patch".to_owned(),
            Self::LocalData => {
                "kubectl ichor remove worker-1 --accept-data-loss=default/stored".to_owned()
            }
            _ => match world.unfinished_operations().first() {
                Some(operation) => format!("kubectl ichor resume {}", operation.name()),
                None => return,
            },
        };
        world.types(&line).await;
    }
}
