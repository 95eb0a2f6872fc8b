//! The pauses, waits and blocks that are recorded for a release.

use super::RELEASES;
use crate::api::resources::{BUDGET, LONGHORN_VOLUME, NODE, OPERATION, PATCH, POD};
use crate::clock;
use crate::scenarios::steps::{break_network, delete, free};
use crate::world::Topology::{AllPurpose, Single};
use crate::world::{BucketFault, Topology, World};

use ichor_fake_talos::TalosVersion;
use ichor_fake_talos::TalosVersion::{V1_13, V1_14};
use ichor_fake_talos::installer::ImageFault;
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
    3.. => {
        changed_image: ChangedImage,
        dead_mirror: DeadMirror,
        failed_repair: FailedRepair,
        kubelets_in_flight: KubeletsInFlight,
        refused_pods: RefusedPods,
        unavailable_worker: UnavailableWorker,
        undo_in_flight: UndoInFlight,
        unknown_minor_release: UnknownMinorRelease,
    }
}

pub const TALOS: &str = "v1.14.2";
pub const KUBERNETES: &str = "v1.36.4";

/// Makes the health check of `cp-1` pass or fail.
pub fn set_fixed(world: &World, is_fixed: bool) {
    let labels = json!({"fixed": is_fixed.then_some("true")});
    world.edit(NODE, "cp-1", json!({"metadata": {"labels": labels}}));
}

/// Adds a schematic with one extension to the Image Factory, and returns its ID.
pub fn register_schematic(world: &World) -> String {
    let schematic = "customization: {systemExtensions: {officialExtensions: [siderolabs/zfs]}}";
    world.sim.registry().factory.register(schematic).unwrap()
}

impl Situation {
    /// Whether the agents stopped in the middle of work that has nothing to wait for.
    pub fn is_in_flight(self) -> bool {
        matches!(self, Self::KubeletsInFlight | Self::UndoInFlight)
    }

    /// The machine whose change has begun, and which therefore does not wait for a resume.
    pub fn machine_in_flight(self) -> Option<&'static str> {
        match self {
            Self::UpgradeBehindBlockedReboot => Some("worker-1"),
            _ => None,
        }
    }

    /// The calls after the resume that no captured release would have made.
    pub fn unblocked_calls(self) -> Vec<String> {
        let machines = match self {
            Self::UnknownPatchRelease => &["cp-1", "worker-1", "worker-2"][..],
            _ => &[],
        };
        let calls = |name| [format!("Upgrade of {name}"), format!("Reboot of {name}")];
        machines.iter().flat_map(calls).collect()
    }

    /// The topology, the number of workers, and their Talos release.
    pub fn cluster(self) -> (Topology, usize, TalosVersion) {
        match self {
            Self::PausedKubernetesUpgrade
            | Self::KubeletsInFlight
            | Self::PatchAtBooting
            | Self::RebootBehindPeer
            | Self::FailedAutomaticReboot => (AllPurpose, 0, V1_14),
            Self::UpgradeWithoutBackup => (Single, 0, V1_13),
            Self::UntestedUpgrade | Self::UnknownMinorRelease => (Single, 0, V1_14),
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
            Self::RefusedPods => world.faults().refuses_pods_of = is_on.then_some("photos"),
            // The saved cluster does not include the Image Factory.
            Self::ChangedImage => drop(register_schematic(world)),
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
            // Otherwise, the calls would depend on whether the patch or the reboot starts first.
            Self::UnavailableWorker => {
                delete(world, OPERATION, "roll");
                clock::minutes(1).await;
                world.restore_power("worker-1").await;
            }
            Self::DeadMirror | Self::FailedRepair => delete(world, PATCH, "patch"),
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
            | Self::ChangedImage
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
