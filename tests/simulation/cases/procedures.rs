//! The requests that a user can make. Each is a procedure under test, and a second request.

use std::sync::Arc;

use ichor_fake_talos::TalosVersion;
use serde_json::{Value, json};

use crate::api::resources::{MACHINE, OPERATION};
use crate::clock;
use crate::scenarios::joining::new_disk;
use crate::world::{Topology, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    RebootControlPlane,
    RebootWorker,
    RollingReboot,
    /// Joins `cp-4`, then removes `cp-3`.
    ReplaceControlPlane,
    /// Joins `worker-4`, so that the workload has room, and removes `worker-3`.
    ReplaceWorker,
    /// Changes a setting that restarts nothing.
    LivePatch,
    KubeletPatch,
    ApiServerPatch,
    /// Changes a setting that needs a reboot, under `reboots: Automatic`.
    BootPatch,
    /// The same, but the user reboots as `why` advises.
    ManualBootPatch,
    TalosUpgrade,
    KubernetesUpgrade,
    /// From Talos 1.13 to 1.14, which needs backups.
    MinorTalosUpgrade,
    /// Returns one upgraded machine to its previous image.
    Rollback,
    /// Shuts down a machine, which has power again two minutes later.
    Shutdown,
    /// Reboots the workers with `maxUnavailable: 2`.
    ParallelReboot,
    /// Upgrades Kubernetes on machines with a virtual IP, which moves first.
    Handover,
    /// Joins `cp-3` again after it got a new disk.
    ReplaceMember,
}

impl Request {
    pub const ALL: [Self; 18] = [
        Self::RebootControlPlane,
        Self::RebootWorker,
        Self::RollingReboot,
        Self::ReplaceControlPlane,
        Self::ReplaceWorker,
        Self::LivePatch,
        Self::KubeletPatch,
        Self::ApiServerPatch,
        Self::BootPatch,
        Self::ManualBootPatch,
        Self::TalosUpgrade,
        Self::KubernetesUpgrade,
        Self::MinorTalosUpgrade,
        Self::Rollback,
        Self::Shutdown,
        Self::ParallelReboot,
        Self::Handover,
        Self::ReplaceMember,
    ];

    pub fn fits(self, topology: Topology) -> bool {
        match self {
            Self::RebootWorker
            | Self::ReplaceWorker
            | Self::ManualBootPatch
            | Self::ParallelReboot => topology.has_workers(),
            Self::RollingReboot | Self::ReplaceControlPlane => topology != Topology::Single,
            Self::Handover | Self::ReplaceMember => topology == Topology::AllPurpose,
            _ => true,
        }
    }

    /// Whether the user has to run a command even if nothing goes wrong.
    pub fn needs_person(self) -> bool {
        self == Self::ManualBootPatch
    }

    /// Whether the request can be made in any cluster, and ends without a command.
    pub fn can_be_second(self) -> bool {
        !self.needs_person()
            && !matches!(
                self,
                Self::MinorTalosUpgrade | Self::Rollback | Self::Handover | Self::ReplaceMember
            )
    }

    /// The key that the request's patch sets, under the name `first`.
    pub fn setting(self) -> Option<&'static str> {
        match self {
            Self::LivePatch => Some("user.first"),
            Self::KubeletPatch => Some("max-pods"),
            Self::ApiServerPatch => Some("max-requests-inflight"),
            Self::BootPatch | Self::ManualBootPatch => Some("BOOT_first"),
            _ => None,
        }
    }

    /// Starts a cluster in which the request can be made.
    pub async fn world(self, topology: Topology) -> Arc<World> {
        let version = if self == Self::MinorTalosUpgrade {
            TalosVersion::V1_13
        } else {
            TalosVersion::V1_14
        };
        let world = World::with(topology, |options, _| options.version = version).await;
        if self == Self::Handover {
            world.add_virtual_ip().await;
        } else if self == Self::ReplaceMember {
            new_disk::replace_disk(&world, "cp-3").await;
        } else if self == Self::Rollback {
            let target = json!({"machines": [topology.first_target()]});
            world.create(
                OPERATION,
                "earlier",
                json!({"upgrade": {"talos": "v1.14.2", "target": target}}),
            );
            world.check_transient(&world.converge().await);
        }
        world
    }

    /// Makes the request. `name` distinguishes its objects from those of other requests.
    pub async fn make(self, world: &World, name: &str) {
        // A rollout over the workers takes the same paths as one over all machines, in half the time.
        let role = if world.topology.has_workers() {
            "worker"
        } else {
            "controlplane"
        };
        let patch = |target: &str, patch: Value| world.create_patch(name, target, &patch);
        let value = format!("{}", 100 + name.bytes().map(u32::from).sum::<u32>() % 100);
        match self {
            Self::RebootControlPlane => reboot(world, name, "cp-1"),
            Self::RebootWorker => reboot(world, name, "worker-2"),
            Self::RollingReboot | Self::ParallelReboot => {
                if self == Self::ParallelReboot {
                    world.edit_cluster(json!({"workers": {"maxUnavailable": 2}}));
                    world.set_budget(2);
                }
                world.create(
                    OPERATION,
                    name,
                    json!({"reboot": {"target": {"role": role}}}),
                );
            }
            Self::Rollback => {
                let target = json!({"machines": [world.topology.first_target()]});
                world.create(OPERATION, name, json!({"rollback": {"target": target}}));
            }
            Self::Shutdown => shut_down(world, name),
            Self::ReplaceControlPlane => replace(world, "cp-3", "cp-4").await,
            Self::ReplaceWorker => replace(world, "worker-3", "worker-4").await,
            Self::LivePatch => patch(
                role,
                json!({"machine": {"sysctls": {format!("user.{name}"): value}}}),
            ),
            Self::KubeletPatch => patch(
                role,
                json!({"machine": {"kubelet": {"extraArgs": {"max-pods": value}}}}),
            ),
            Self::ApiServerPatch => {
                patch(
                    "controlplane",
                    json!({"cluster": {"apiServer": {"extraArgs": {"max-requests-inflight": value}}}}),
                );
            }
            Self::BootPatch | Self::ManualBootPatch => {
                if self == Self::BootPatch {
                    world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
                } else {
                    world.intend_to_end("RebootPending");
                }
                patch(
                    role,
                    json!({"machine": {"env": {format!("BOOT_{name}"): value}}}),
                );
            }
            Self::TalosUpgrade | Self::MinorTalosUpgrade => {
                world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
            }
            Self::ReplaceMember => new_disk::request(world, "cp-3", "cp-3"),
            Self::KubernetesUpgrade | Self::Handover => {
                world.edit_cluster(json!({"kubernetes": {"version": "v1.37.0"}}));
            }
        }
    }
}

pub fn reboot(world: &World, name: &str, machine: &str) {
    let is_single = world.topology == Topology::Single && machine == "cp-1";
    let node = json!({"machineRef": {"name": machine}, "action": "Reboot", "override": is_single});
    world.create(OPERATION, name, json!({"node": node}));
}

fn shut_down(world: &World, name: &str) {
    let machine = world.machine(world.topology.first_target()).clone();
    let is_single = world.topology == Topology::Single;
    let node =
        json!({"machineRef": {"name": machine.name}, "action": "Shutdown", "override": is_single});
    world.create(OPERATION, name, json!({"node": node}));
    let mut phases = world.phases.subscribe();
    tokio::task::spawn_local(async move {
        while let Ok(phase) = phases.recv().await {
            if phase.name == "call-Shutdown" {
                clock::minutes(2).await;
                if !machine.disk_is_broken() {
                    machine.power_on().await;
                }
            }
        }
    });
}

/// After a completed shutdown, only the user who presses the power button can tell that a worker is dead.
pub async fn remove_if_it_stays_off(world: &World, shutdown: &str) {
    let name = world.topology.first_target();
    let is_complete = || {
        world
            .object(OPERATION, shutdown)
            .is_some_and(|o| o["status"]["phase"] == "Complete")
    };
    if world.machine(name).disk_is_broken() && world.within(5, is_complete).await {
        world
            .types(&format!("kubectl ichor remove {name} --queue"))
            .await;
    }
}

/// Approves a spare machine, as `kubectl ichor approve` does once the agent has seen it.
pub async fn join(world: &World, name: &str) {
    world.declare(name, false);
    let fingerprint = || {
        Some(
            world.object(MACHINE, name)?["status"]["maintenance"]["fingerprint"]
                .as_str()?
                .to_owned(),
        )
    };
    while fingerprint().is_none() {
        clock::seconds(1).await;
    }
    let approval = json!({"spec": {"approved": true, "join": fingerprint()}});
    world
        .api
        .patch(MACHINE, &world.object(MACHINE, name).unwrap(), &approval);
}

/// Queues the removal of a machine.
pub fn remove(world: &World, name: &str) {
    world.note(format_args!("user removes {name}"));
    if let Some(machine) = world.object(MACHINE, name) {
        let consent =
            json!({"metadata": {"annotations": {ichor_api::names::ALLOW_DELETE: "true"}}});
        world.api.patch(MACHINE, &machine, &consent);
        world.api.delete(MACHINE, &machine, false);
    }
}

async fn replace(world: &World, old: &str, new: &str) {
    join(world, new).await;
    remove(world, old);
}
