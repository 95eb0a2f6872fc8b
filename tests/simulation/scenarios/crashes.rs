//! Stops the agents at each fail point, and checks that the procedure ends without repeating a call.
//!
//! Together with `upgrade_faults/talos.rs`, these tests cover every fail point of the controllers. The same pod and another
//! pod take turns to resume the work. For removals, reboots, patches and joins, the shard `crashes` tries both at every
//! point, and combines each point of a removal with seven faults. `make test` runs a quarter of those combinations and of
//! the points of `replace`. In the join of `approve --replace-member`, it stops only before and after the call to Talos.

mod removal;

use std::time::Duration;

use ichor_agent::Settings;
use ichor_api::names;
use ichor_failpoint::{Procedure, points};
use ichor_fake_talos::SimOptions;
use ichor_fake_talos::{Fault, Role};
use serde_json::json;

use super::configuration::fixture::pin_agents;
use super::configuration::fixture::stays;
use super::operations::{rebooted, until_complete};
use super::steps::{
    assert_unchanged, blocked, configure_spare, delete, end_request_faults, fail_requests, healthy,
    is_cordoned, joined, managed_again, unlocked, voters, with_workers, without_workers,
};
use super::{is_long, scenario_with};
use crate::api::resources::{MACHINE, OPERATION, PATCH};
use crate::api::{RequestFault, items, text};
use crate::cases::procedures::{join, reboot, remove};
use crate::clock;
use crate::world::Resumed::{ByAnotherPod, BySamePod};
use crate::world::Topology::{AllPurpose, Single};
use crate::world::{Resumed, World};

/// Each fail point of a procedure, with the pod that resumes it.
fn crashes(procedures: &[Procedure], round: usize) -> Vec<(&'static str, Resumed)> {
    with_pods(points(procedures), round)
}

/// The pods alternate from point to point and from `round` to `round`. A long run tries both at
/// every point.
fn with_pods(points: Vec<&'static str>, round: usize) -> Vec<(&'static str, Resumed)> {
    let each = points.into_iter().zip(round..);
    let pairs = each.flat_map(|(point, turn)| {
        let pods = [BySamePod, ByAnotherPod].into_iter().cycle().skip(turn);
        pods.take(1 + usize::from(is_long()))
            .map(move |pod| (point, pod))
    });
    pairs.collect()
}

/// Every fourth case, or all in a long run. Four successive rounds cover all cases.
fn sampled<T>(cases: impl IntoIterator<Item = T>, round: usize) -> impl Iterator<Item = T> {
    let step = if is_long() { 1 } else { 4 };
    cases.into_iter().skip(round % step).step_by(step)
}

/// Runs `test` on the smallest cluster that can lose a machine of `role`, and passes that machine.
fn on_machine(role: Role, test: impl AsyncFnOnce(&World, &str) + Send) {
    let (topology, workers, name) = match role {
        Role::ControlPlane => (AllPurpose, 0, "cp-3"),
        Role::Worker => (Single, 1, "worker-1"),
    };
    let change = |options: &mut SimOptions, settings: &mut Settings| {
        (options.workers, options.spare) = (workers, workers == 0);
        options.named.clear();
        // Most of a case would pass in waiting for the crashed agent's Lease.
        (settings.lease_duration, settings.lease_renew) =
            (Duration::from_mins(1), Duration::from_secs(12));
        settings.intent_to_renew = settings.lease_renew;
        settings.lock().validate().unwrap();
    };
    scenario_with(topology, change, async |world| {
        if role == Role::Worker {
            pin_agents(world).await;
        }
        test(world, name).await;
    });
}

#[test]
fn adoption_resumes_after_a_crash_following_the_finalizer() {
    without_workers(async |world| {
        configure_spare(world).await;
        world.declare("cp-4", true);
        world.stop_at("after-finalizer").await;
        assert_eq!(
            world.object(MACHINE, "cp-4").unwrap()["metadata"]["finalizers"][0],
            names::MACHINE_FINALIZER
        );
        world.start_agents(BySamePod);
        healthy(world, "cp-4").await;
    });
}

#[test]
fn machine_reboots_once_despite_a_crash_at_any_failpoint() {
    for (round, role) in [Role::ControlPlane, Role::Worker].into_iter().enumerate() {
        for (point, resumed) in crashes(&[Procedure::Reboot], round) {
            on_machine(role, async |world, name| {
                reboot(world, "reboot", name);
                world.stop_at(point).await;
                world.start_agents(resumed);
                until_complete(world, "reboot").await;
                assert_eq!(rebooted(world), [name]);
                assert!(!is_cordoned(world, name));
            });
        }
    }
}

#[test]
fn patch_applies_and_reverts_despite_a_crash_at_any_failpoint() {
    for (round, role) in [Role::ControlPlane, Role::Worker].into_iter().enumerate() {
        for (point, resumed) in crashes(&[Procedure::Configuration], round) {
            on_machine(role, async |world, name| {
                let before = world.machine(name).config();
                world.create_patch(
                    "swap",
                    text(&json!(role)),
                    &json!({"machine": {"sysctls": {"vm.swappiness": "10"}}}),
                );
                world.stop_at(point).await;
                world.start_agents(resumed);
                world.settle().await;
                delete(world, PATCH, "swap");
                let of_role = || {
                    world
                        .sim
                        .nodes()
                        .iter()
                        .filter(|machine| machine.role == role)
                };
                world
                    .until(10, "the patch is reverted", || {
                        of_role().all(|machine| machine.config() == before)
                    })
                    .await;
                unlocked(world).await;
            });
        }
    }
}

#[test]
fn machine_joins_once_despite_a_crash_at_any_failpoint() {
    for (point, resumed) in crashes(&[Procedure::Join], 0) {
        without_workers(async |world| {
            join(world, "cp-4").await;
            world.stop_at(point).await;
            world.start_agents(resumed);
            joined(world, "cp-4").await;
            assert_eq!(world.calls("ApplyConfiguration"), ["cp-4"]);
            assert_eq!(voters(world).len(), 4);
            unlocked(world).await;
        });
    }
}

#[test]
fn kubernetes_upgrade_repeats_no_call_despite_a_crash_at_any_failpoint() {
    with_workers(async |world| {
        world.create(
            OPERATION,
            "up",
            json!({"upgrade": {"kubernetes": "v1.37.0"}}),
        );
        for point in points(&[Procedure::KubernetesUpgrade]) {
            world.stop_at(point).await;
            world.start_agents(BySamePod);
        }
        until_complete(world, "up").await;
        let steps = [
            ["cp-1", "cp-2", "cp-3"].repeat(2),
            vec!["worker-1", "worker-2"],
        ];
        assert_eq!(world.calls("ApplyConfiguration"), steps.concat());
    });
}

#[test]
fn canceled_removal_restores_the_machine_despite_a_crash_at_any_failpoint() {
    without_workers(async |world| {
        for (point, resumed) in
            (0..2).flat_map(|round| crashes(&[Procedure::CanceledRemoval], round))
        {
            let before = world.object(MACHINE, "cp-3").unwrap();
            remove(world, "cp-3");
            blocked(world, "cp-3", "BelowDeclaredCount").await;
            world.annotate(MACHINE, "cp-3", names::CANCEL_REMOVAL, "true");
            world.stop_at(point).await;
            world.start_agents(resumed);
            if point == "taken-back-gone" {
                let failed = fail_requests(
                    world,
                    &["POST .*/talosmachines"],
                    RequestFault::Status(500),
                    usize::MAX,
                );
                // The member is healthy, so the status must not suggest removing it from etcd.
                stays(world, "the cluster is healthy", || {
                    world.cluster().condition("Healthy")["status"] == "True"
                })
                .await;
                assert!(failed() > 0 && world.object(MACHINE, "cp-3").is_none());
                end_request_faults(world);
            }
            managed_again(world, &before).await;
        }
        assert!(items(&world.cluster()["status"]["takenBack"]).is_empty());
        assert_unchanged(world);
    });
}

fn replaced_despite(
    point: &'static str,
    resumed: Resumed,
    is_dead: bool,
    fault: Option<(&str, Fault)>,
) {
    on_machine(Role::ControlPlane, async |world, _| {
        world.declare("cp-4", false);
        if is_dead {
            world.cut_power("cp-3").await;
            world.machine_with("cp-3", "Ready", "NodeUnreachable").await;
        }
        for (machine, (method, fault)) in world.sim.nodes().iter().zip(fault.into_iter().cycle()) {
            machine.fault(method, fault);
        }
        clock::seconds(5).await;
        let command = "kubectl ichor replace cp-3 --with cp-4";
        let (first, ()) = tokio::join!(world.run_command(command), async {
            world.stop_at(point).await;
            world.start_agents(resumed);
        });
        // The same command continues a replacement that it had to give up.
        if first.code != 0 {
            clock::minutes(1).await;
            world.types(command).await;
        }
        world.restore_power("cp-3").await;
        world.gone(MACHINE, "cp-3").await;
        assert_eq!(voters(world), ["cp-1", "cp-2", "cp-4"]);
        assert_eq!(
            [world.calls("ApplyConfiguration"), world.calls("Reset")],
            [["cp-4"], ["cp-3"]]
        );
        unlocked(world).await;
    });
}

#[test]
fn control_plane_is_replaced_once_despite_a_crash_at_any_failpoint() {
    let faults = [
        ("Reset", Fault::AnswerLate),
        ("ApplyConfiguration", Fault::AnswerLate),
        ("EtcdLeaveCluster", Fault::ServerStopped),
    ];
    let mut all = points(&[Procedure::Join, Procedure::Removal, Procedure::EtcdLeave]);
    // cp-3 is not etcd's leader.
    all.retain(|point| *point != "before-forfeit");
    // The tests of joins and removals stop at all of these points.
    for (turn, (index, point)) in sampled(all.into_iter().enumerate(), 0).enumerate() {
        let resumed = [BySamePod, ByAnotherPod][turn % 2];
        // If the reset's response is lost, the agent never sees the services stop.
        let fault = faults[if point == "reset-after-services-stopped" {
            1
        } else {
            index % 3
        }];
        if is_long() {
            replaced_despite(point, resumed, false, None);
        }
        replaced_despite(point, resumed, false, Some(fault));
        // The wipe of a dead machine waits for power.
        if point.starts_with("join") || point.starts_with("leave") || point == "after-acquire" {
            replaced_despite(point, resumed, true, None);
        }
    }
}

#[test]
fn a_member_is_replaced_once_despite_a_crash_at_any_failpoint() {
    use super::joining::new_disk::{is_repaired, replace_disk, request};
    // The test of joins stops at all of their points.
    let mut all = points(&[Procedure::Join]);
    all.retain(|point| is_long() || matches!(*point, "join-after-intent" | "join-after-call"));
    all.extend(points(&[Procedure::MemberReplacement]));
    for (point, resumed) in with_pods(all, 0) {
        on_machine(Role::ControlPlane, async |world, name| {
            replace_disk(world, name).await;
            clock::minutes(5).await;
            request(world, name, name);
            world.stop_at(point).await;
            world.start_agents(resumed);
            is_repaired(world, name).await;
        });
    }
}
