//! What can happen in the middle of a procedure: a second request, or a fault.

use ichor_fake_talos::installer::ImageFault;
use ichor_fake_talos::{Fault, Role};
use serde_json::json;

use super::procedures::{self, Request};
use crate::api::resources::{MACHINE, NODE, OPERATION, PATCH, POD};
use crate::api::{items, text};
use crate::clock;
use crate::world::{BucketFault, Invariant, Partial, Topology, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    Second(Request),
    /// Lasts four minutes, on another control plane or on the leader's Node.
    Partial(Partial),
    /// Raises the Talos version while the maintenance window is closed for half an hour.
    UpgradeInClosedWindow,
    /// Queues the removal of another control plane, whose replacement arrives later.
    QueuedRemoval,
    Pause,
    Cancel,
    /// Cancels the operation, and applies a patch that reboots automatically.
    CancelAndBootPatch,
    /// The leader's container crashes, and restarts after the standby has taken over.
    LeaderCrash,
    LeaderEviction,
    LeaderPowerCut,
    ApiOutage,
    /// The machine's next response of each kind is lost.
    LostResponse,
    PowerCut,
    PeerPowerCut,
    /// The API servers of all other control planes fail for ten minutes.
    PeerApiServersDown,
    /// Another machine's kubelet hangs until the user's reboot of it, and blocks all drains.
    HungNode,
    /// The workload's PodDisruptionBudget allows no eviction until someone changes it.
    BlockedBudget,
    /// The machine fails permanently.
    Death,
    PeerDeath,
    InstallerFailsLate,
    FallbackBoot,
    /// Switches to `Observe` mode for ten minutes, which is longer than a trial.
    Observe,
    /// A health check fails for five minutes.
    FailingHealthCheck,
    /// The bucket is unreachable for five minutes.
    BucketOutage,
    /// The new release or setting breaks the pod network, while the Node stays Ready.
    BrokenWorkload,
    /// The new release fills the disk.
    DiskPressure,
    /// The machine returns from its reboot with another host name.
    NewHostName,
    NewAddress,
}

impl Disturbance {
    pub fn all() -> Vec<Self> {
        let others = [
            Self::UpgradeInClosedWindow,
            Self::QueuedRemoval,
            Self::Pause,
            Self::Cancel,
            Self::CancelAndBootPatch,
            Self::LeaderCrash,
            Self::LeaderEviction,
            Self::LeaderPowerCut,
            Self::ApiOutage,
            Self::LostResponse,
            Self::PowerCut,
            Self::PeerPowerCut,
            Self::PeerApiServersDown,
            Self::HungNode,
            Self::BlockedBudget,
            Self::Death,
            Self::PeerDeath,
            Self::InstallerFailsLate,
            Self::FallbackBoot,
            Self::Observe,
            Self::FailingHealthCheck,
            Self::BucketOutage,
            Self::BrokenWorkload,
            Self::DiskPressure,
            Self::NewHostName,
            Self::NewAddress,
        ];
        let requests = Request::ALL
            .into_iter()
            .filter(|request| request.can_be_second());
        requests
            .map(Self::Second)
            .chain(others)
            .chain(Partial::ALL.map(Self::Partial))
            .collect()
    }

    pub fn name(self) -> String {
        match self {
            Self::Second(request) => format!("{request:?}"),
            Self::Partial(fault) => format!("{fault:?}"),
            other => format!("{other:?}"),
        }
    }

    pub fn fits(self, topology: Topology, procedure: Request) -> bool {
        use Request::{
            BootPatch, KubernetesUpgrade, MinorTalosUpgrade, ParallelReboot, ReplaceControlPlane,
            RollingReboot, TalosUpgrade,
        };
        let has_peers = topology != Topology::Single;
        let upgrades_talos = matches!(procedure, TalosUpgrade | MinorTalosUpgrade);
        let is_rollout = upgrades_talos
            || matches!(
                procedure,
                RollingReboot | ParallelReboot | BootPatch | KubernetesUpgrade | Request::Handover
            );
        match self {
            // With one member gone, the loss of another needs a restore.
            Self::QueuedRemoval
            | Self::PeerDeath
            | Self::Death
            | Self::Second(ReplaceControlPlane)
                if procedure == Request::ReplaceMember =>
            {
                false
            }
            Self::Partial(fault) => has_peers || fault == Partial::FullEtcd,
            Self::Second(KubernetesUpgrade) if procedure == Request::Handover => false,
            Self::Second(TalosUpgrade) | Self::UpgradeInClosedWindow => !upgrades_talos,
            Self::Second(request) => request != procedure && request.fits(topology),
            Self::QueuedRemoval | Self::PeerDeath => has_peers && procedure != ReplaceControlPlane,
            Self::Pause | Self::Cancel => is_rollout,
            Self::FailingHealthCheck => {
                is_rollout
                    || matches!(
                        procedure,
                        Request::Rollback | Request::KubeletPatch | Request::ApiServerPatch
                    )
            }
            Self::BucketOutage => matches!(procedure, MinorTalosUpgrade | KubernetesUpgrade),
            // After a minor upgrade, etcd's data can rule out the rollback.
            Self::DiskPressure => procedure == TalosUpgrade,
            Self::BrokenWorkload => procedure == TalosUpgrade || procedure.setting().is_some(),
            Self::CancelAndBootPatch | Self::InstallerFailsLate | Self::FallbackBoot => {
                upgrades_talos
            }
            Self::LeaderCrash
            | Self::LeaderEviction
            | Self::ApiOutage
            | Self::LostResponse
            | Self::PowerCut
            | Self::NewHostName
            | Self::NewAddress
            | Self::Observe => true,
            Self::Death => {
                has_peers && !matches!(procedure, ReplaceControlPlane | Request::ReplaceWorker)
            }
            Self::LeaderPowerCut
            | Self::PeerPowerCut
            | Self::PeerApiServersDown
            | Self::HungNode
            | Self::BlockedBudget => has_peers,
        }
    }

    /// A call takes milliseconds, so only an interruption of the agent or a new mode can tell its three moments
    /// apart: after the intent is stored, after the call has arrived, and after the result is stored.
    pub fn fits_phase(self, phase: &str) -> bool {
        let is_within_call = phase.starts_with("intent-") || phase.starts_with("call-");
        match self {
            Self::LeaderCrash | Self::LeaderPowerCut | Self::ApiOutage => {
                is_within_call || phase == "cordon"
            }
            Self::LostResponse => phase.starts_with("intent-"),
            Self::Observe => true,
            Self::BrokenWorkload | Self::DiskPressure => phase == super::START,
            Self::NewHostName => phase == "after-Reboot",
            Self::NewAddress => phase == "after-Reboot" || phase == super::START,
            Self::Pause | Self::Cancel | Self::CancelAndBootPatch if phase == super::START => false,
            _ => !is_within_call,
        }
    }

    /// Whether the disturbance leaves a decision to a person. All others must need no command.
    pub fn needs_person(self, procedure: Request) -> bool {
        // The user asks for a rollback and for the newer version, and has to choose between them.
        let contradicts = procedure == Request::Rollback
            && matches!(
                self,
                Self::Second(Request::TalosUpgrade) | Self::UpgradeInClosedWindow
            );
        // In maintenance mode, each boot has a new fingerprint, which only a person may approve.
        let needs_approval = procedure == Request::ReplaceMember && self == Self::PowerCut;
        contradicts
            || needs_approval
            || matches!(
                self,
                Self::BrokenWorkload
                    | Self::DiskPressure
                    | Self::NewHostName
                    | Self::NewAddress
                    | Self::Pause
                    | Self::Cancel
                    | Self::CancelAndBootPatch
                    | Self::BlockedBudget
                    | Self::Death
                    | Self::PeerDeath
                    | Self::InstallerFailsLate
                    | Self::FallbackBoot
            )
    }

    /// Makes the release or the patch harmful that the user is about to request.
    async fn harm(self, world: &World) {
        if self == Self::DiskPressure {
            world.faults().pressure_on = Some("v1.14.2");
            return;
        }
        world.faults().network_fails_on = Some("v1.14.2".to_owned());
        if world
            .within(1, || world.object(PATCH, "first").is_some())
            .await
        {
            let patch = world.object(PATCH, "first").unwrap();
            let mut settings = Request::ALL.into_iter().filter_map(Request::setting);
            world.faults().network_fails_with =
                settings.find(|key| text(&patch["spec"]["patch"]).contains(key));
        }
    }

    /// Causes the disturbance while the procedure works on `subject`, and returns when it has ended.
    pub async fn cause(self, world: &World, subject: &str) {
        world.note(format_args!("disturbance: {}", self.name()));
        let peer = if subject == "cp-2" { "cp-3" } else { "cp-2" };
        let leader = world.leader();
        match self {
            Self::Second(request) => request.make(world, "second").await,
            Self::Partial(fault) => {
                let leader = leader
                    .filter(|_| matches!(fault, Partial::BlockedTalosPort | Partial::FullEtcd));
                let other = if world.topology == Topology::Single {
                    subject
                } else {
                    peer
                };
                world.inject(
                    fault,
                    leader
                        .as_ref()
                        .map_or(other, |pod| text(&pod["spec"]["nodeName"])),
                );
                clock::minutes(2).await;
                world.check_diagnosis().await;
                clock::minutes(2).await;
                world.heal();
            }
            Self::UpgradeInClosedWindow => {
                let windows = json!([{"schedule": "0 3 1 7 *", "duration": "1h"}]);
                world.edit_cluster(
                    json!({"rollout": {"windows": windows}, "talos": {"version": "v1.14.2"}}),
                );
                clock::minutes(3).await;
                let (_, advice) = world.why().await;
                if let Some(item) = advice.iter().find(|item| item["reason"] == "RebootPending") {
                    world.run_command(text(&item["advice"]["command"])).await;
                }
                clock::minutes(12).await;
                world.edit_cluster(json!({"rollout": {"windows": null}}));
            }
            Self::QueuedRemoval => {
                procedures::remove(world, if subject == "cp-3" { "cp-2" } else { "cp-3" });
                clock::minutes(10).await;
                procedures::join(world, "cp-4").await;
            }
            Self::Pause => {
                world.intend_to_end("RolloutPaused");
                for operation in world.unfinished_operations() {
                    let pause =
                        json!({"metadata": {"annotations": {ichor_api::names::PAUSE: "true"}}});
                    world.api.patch(OPERATION, &operation, &pause);
                }
            }
            Self::Cancel | Self::CancelAndBootPatch => {
                world.intend_to_end("RolloutHeld");
                for operation in world.unfinished_operations() {
                    world.api.delete(OPERATION, &operation, false);
                }
                if self == Self::CancelAndBootPatch {
                    world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
                    world.create_patch(
                        "second",
                        "controlplane",
                        &json!({"machine": {"env": {"BOOT_second": "1"}}}),
                    );
                }
            }
            Self::LeaderCrash => world.agents.crash(leader.unwrap().uid()),
            Self::LeaderEviction => world.api.delete(POD, &leader.unwrap(), false),
            Self::LeaderPowerCut => {
                power_cut(world, text(&leader.unwrap()["spec"]["nodeName"])).await;
            }
            Self::ApiOutage => {
                world.faults().is_api_down = true;
                world.refresh_api();
                clock::minutes(2).await;
                world.faults().is_api_down = false;
            }
            Self::LostResponse => {
                for method in [
                    "Reboot",
                    "Shutdown",
                    "Upgrade",
                    "Reset",
                    "EtcdLeaveCluster",
                    "ApplyConfiguration",
                ] {
                    world.machine(subject).fault(method, Fault::AnswerLate);
                }
            }
            Self::Observe => observe(world).await,
            Self::FailingHealthCheck => {
                let check = json!({"apiVersion": "v1", "kind": "Node", "name": "cp-1", "expression": "has(metadata.labels.fixed)"});
                world.edit_cluster(json!({"rollout": {"healthChecks": [check]}}));
                clock::minutes(5).await;
                let fixed = json!({"metadata": {"labels": {"fixed": "true"}}});
                world
                    .api
                    .patch(NODE, &world.object(NODE, "cp-1").unwrap(), &fixed);
            }
            Self::BucketOutage => {
                world.bucket.set_fault(Some(BucketFault::Unreachable));
                clock::minutes(5).await;
                world.bucket.set_fault(None);
            }
            Self::BrokenWorkload | Self::DiskPressure => self.harm(world).await,
            Self::NewHostName => world.machine(subject).rename("dhcp-7"),
            Self::NewAddress => world
                .machine(subject)
                .change_address(world.sim.spare_address())
                .await
                .unwrap(),
            Self::PowerCut => power_cut(world, subject).await,
            Self::PeerPowerCut => power_cut(world, peer).await,
            Self::PeerApiServersDown => {
                let is_control_plane = world.machine(subject).role == Role::ControlPlane;
                let spared = if is_control_plane && subject != "cp-4" {
                    subject
                } else {
                    "cp-3"
                };
                let peers = ["cp-1", "cp-2", "cp-3"]
                    .into_iter()
                    .filter(|name| *name != spared);
                for hold in [true, false] {
                    peers
                        .clone()
                        .for_each(|name| world.machine(name).hold_api_server(hold));
                    clock::minutes(if hold { 10 } else { 0 }).await;
                }
            }
            Self::HungNode => {
                let worker = if subject == "worker-1" {
                    "worker-2"
                } else {
                    "worker-1"
                };
                let name = if world.topology.has_workers() {
                    worker
                } else {
                    peer
                };
                world
                    .faults()
                    .hung_boots
                    .insert(world.machine(name).now().boot_id);
                world.on_fault(name);
                clock::minutes(2).await;
                procedures::reboot(world, "repair", name);
            }
            Self::BlockedBudget => world.set_budget(0),
            Self::Death | Self::PeerDeath => {
                let name = if self == Self::Death { subject } else { peer };
                world.cut_power(name).await;
                world.machine(name).disk_gone();
                // The administrator adds capacity or provides a spare, and leaves the rest to the advice.
                let spare = if world.machine(name).role == Role::Worker {
                    "worker-4"
                } else {
                    "cp-4"
                };
                if world.object(MACHINE, spare).is_none() {
                    match spare {
                        "worker-4" => procedures::join(world, spare).await,
                        _ => world.declare(spare, false),
                    }
                }
            }
            Self::InstallerFailsLate | Self::FallbackBoot => {
                let fault = if self == Self::FallbackBoot {
                    ImageFault::FallsBack
                } else {
                    ImageFault::InstallerFailsLate
                };
                world.sim.registry().set_fault("v1.14.2", Some(fault));
                let installed = world.calls("Upgrade").len();
                world
                    .within(15, || world.calls("Upgrade").len() > installed)
                    .await;
                clock::seconds(10).await;
                world.sim.registry().set_fault("v1.14.2", None);
            }
        }
    }
}

/// The monitor checks what happens once the condition `Observing` is True.
async fn observe(world: &World) {
    world.edit_cluster(json!({"mode": "Observe"}));
    // A step that was decided before the switch may still begin.
    clock::seconds(15).await;
    let mut phases = world.phases.subscribe();
    if !world.within(20, || world.is_observing()).await {
        world.violate(
            Invariant::ObservingBegins,
            world.cluster().reason("Observing"),
        );
    }
    while let Ok(phase) = phases.try_recv() {
        if ["cordon", "call-Trial"].contains(&phase.name.as_str()) {
            world.violate(Invariant::NoNewWorkInObserveMode, &phase.name);
        }
    }
    clock::minutes(10).await;
    let is_request = |o: &crate::api::Stored| {
        o["metadata"]["annotations"][ichor_api::names::AUTOMATIC].is_null()
    };
    if world.unfinished_operations().iter().any(is_request)
        || world.api.list(MACHINE).iter().any(|m| m.is_deleted())
    {
        world.violate(Invariant::NoQueueInObserveMode, "after ten minutes");
    }
    world.edit_cluster(json!({"mode": "Manage"}));
    // The user repeats the removals that the mode has canceled.
    for removal in items(&world.cluster()["status"]["removals"]) {
        if removal["outcome"] == "TakenBack" {
            procedures::remove(world, text(&removal["machine"]));
        }
    }
}

async fn power_cut(world: &World, machine: &str) {
    world.cut_power(machine).await;
    clock::minutes(4).await;
    world.restore_power(machine).await;
}
