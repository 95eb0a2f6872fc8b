//! Crosses each fail point of a removal with each fault that can happen while the agent is down.

use ichor_failpoint::Procedure;
use ichor_fake_talos::Role;
use ichor_talos::Stage;
use serde_json::json;

use super::{crashes, on_machine, sampled};
use crate::api::resources::{LEASE, MACHINE};
use crate::api::{RequestFault, items};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{adopt_spare, etcd_leader, fail_requests, holder, unlocked, voters};
use crate::world::{Resumed, World};

/// A lock holder that is not an Ichor operation.
const STRANGER: &str = "somebody-else";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Second {
    Nothing,
    ApiOutage,
    /// Writes to the TalosMachine fail with 409.
    Conflict,
    /// Writes to the TalosMachine take effect, but return 504.
    LostResponse,
    Partition,
    FrozenEtcdLeader,
    StolenLock,
    PowerCycle,
}

impl Second {
    /// Starts the fault and then the agents, and returns when the fault has ended.
    async fn during_restart(self, world: &World, name: &str, resumed: Resumed) {
        world.note(format_args!("fault: {self:?}"));
        let fail_writes = |fault| {
            let [put, patch] =
                ["PUT", "PATCH"].map(|method| format!("{method} .*/talosmachines/{name}"));
            let _ = fail_requests(world, &[&put, &patch], fault, 2);
        };
        world.start_agents(resumed);
        match self {
            Self::Nothing => {}
            Self::Conflict => fail_writes(RequestFault::Status(409)),
            Self::LostResponse => fail_writes(RequestFault::StatusAfterEffect(504)),
            Self::StolenLock => set_holder(world, Some(STRANGER)),
            Self::ApiOutage => {
                clock::seconds(2).await;
                world.faults().is_api_down = true;
                world.refresh_api();
                clock::seconds(40).await;
                world.faults().is_api_down = false;
            }
            Self::Partition => {
                world.machine(name).cut();
                clock::minutes(1).await;
                world.machine(name).heal();
            }
            Self::FrozenEtcdLeader => {
                let leader = world.machine(&etcd_leader(world).await);
                leader.etcd_freeze();
                clock::minutes(1).await;
                leader.etcd_thaw();
            }
            Self::PowerCycle => world.machine(name).power_cycle().await,
        }
    }
}

fn set_holder(world: &World, holder: Option<&str>) {
    world.edit(
        LEASE,
        "ichor-demo",
        json!({"spec": {"holderIdentity": holder}}),
    );
}

fn removed_despite(role: Role, point: &'static str, second: Second, resumed: Resumed) {
    on_machine(role, async |world, mut name| {
        if role == Role::ControlPlane {
            adopt_spare(world).await;
        }
        // Only etcd's leader forfeits.
        if point == "before-forfeit" {
            name = "cp-1";
        }
        remove(world, name);
        world.stop_at(point).await;
        second.during_restart(world, name, resumed).await;
        world.gone(MACHINE, name).await;
        if holder(world) == STRANGER {
            set_holder(world, None);
        }
        unlocked(world).await;

        // A power cycle can undo the leave or interrupt the wipe.
        let allowed = 1..=1 + usize::from(second == Second::PowerCycle);
        let (resets, leaves): (Vec<_>, Vec<_>) = world
            .recorded_calls()
            .into_iter()
            .partition(|call| call.method == "Reset");
        assert!(allowed.contains(&resets.len()), "{resets:?}");
        for reset in resets {
            assert_eq!(reset.request["graceful"], false);
            assert!(!items(&reset.request["system_partitions_to_wipe"]).is_empty());
        }
        if role == Role::ControlPlane {
            assert!(allowed.contains(&leaves.len()), "{leaves:?}");
            assert!(voters(world).len() == 3 && !voters(world).contains(&name.to_owned()));
        } else {
            assert_eq!(leaves, []);
        }
        world
            .until(1, "the machine is wiped", || {
                world.machine(name).now().stage == Stage::Maintenance
            })
            .await;
    });
}

fn matrix(role: Role) {
    let procedures: &[_] = match role {
        Role::ControlPlane => &[Procedure::Removal, Procedure::EtcdLeave],
        Role::Worker => &[Procedure::Removal],
    };
    let faults = [
        Second::Nothing,
        Second::ApiOutage,
        Second::Conflict,
        Second::LostResponse,
        Second::Partition,
        Second::FrozenEtcdLeader,
        Second::StolenLock,
        Second::PowerCycle,
    ];
    for (round, second) in faults.into_iter().enumerate() {
        for (point, resumed) in sampled(crashes(procedures, round / 4), round) {
            removed_despite(role, point, second, resumed);
        }
    }
}

#[test]
fn control_plane_fault_matrix() {
    matrix(Role::ControlPlane);
}

#[test]
fn worker_fault_matrix() {
    matrix(Role::Worker);
}
