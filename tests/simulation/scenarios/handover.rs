//! The virtual IP leaves a control plane before its API server restarts.

use ichor_failpoint::{Procedure, points};
use ichor_fake_talos::TalosVersion::{self, V1_13, V1_14};
use ichor_fake_talos::{Fault, documents};
use ichor_machine_config::virtual_ip::is_withdrawn;
use ichor_talos::ApplyMode;
use serde_json::json;

use super::configuration::fixture::{on_cluster, status};
use super::steps::prints;
use crate::cases::procedures::Request;
use crate::clock;
use crate::world::Resumed::{ByAnotherPod, BySamePod};
use crate::world::Topology::{AllPurpose, Single};
use crate::world::{Topology, VIRTUAL_IP as SETTING, World};

const HOLDER: &str = "cp-1";

/// Runs `test` on machines that have booted with a virtual IP, which `HOLDER` has. Returns whether
/// the address was ever on a stopped API server.
fn is_interrupted(
    topology: Topology,
    version: TalosVersion,
    test: impl AsyncFnOnce(&World) + Send,
) -> bool {
    let mut is_interrupted = false;
    on_cluster(topology, 0, version, async |world| {
        let machines = world.sim.nodes();
        world.add_virtual_ip().await;
        let watch = async {
            loop {
                is_interrupted |= machines
                    .iter()
                    .any(|m| m.virtual_ip().is_some() && !m.serves_api());
                clock::seconds(1).await;
            }
        };
        let run = async {
            test(world).await;
            world.settle().await;
        };
        tokio::select! { () = watch => {}, () = Box::pin(run) => {} }
        for machine in machines {
            assert!(machine.config().contains(SETTING));
            assert_eq!(
                documents(&machine.active_config()),
                documents(&machine.config())
            );
            assert!(status(world, &machine.name)["handover"].is_null());
        }
    });
    is_interrupted
}

fn upgrade(world: &World) {
    world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
}

async fn until_withdrawn(world: &World) {
    world
        .until(20, "the trial runs", || {
            is_withdrawn(&world.machine(HOLDER).active_config())
        })
        .await;
}

#[test]
fn an_upgrade_takes_the_holder_last_and_moves_the_address_once() {
    assert!(!is_interrupted(AllPurpose, V1_14, async |world| {
        let plan = world
            .types("kubectl ichor plan upgrade --kubernetes v1.36.4")
            .await;
        assert!(
            !plan.contains("interrupts") && plan.contains("add-patch api-server-shutdown"),
            "{plan}"
        );
        upgrade(world);
        world.settle().await;
        assert_eq!(world.trials(), [HOLDER]);
        assert_eq!(
            world.calls("ApplyConfiguration")[..3],
            ["cp-2", "cp-3", HOLDER]
        );
    }));
}

#[test]
fn a_patch_takes_the_holder_last_and_moves_the_address_once() {
    assert!(!is_interrupted(AllPurpose, V1_13, async |world| {
        Request::ApiServerPatch.make(world, "flag").await;
        world.settle().await;
        assert_eq!(world.trials()[2..], [HOLDER; 2]);
    }));
}

#[test]
fn with_the_setting_off_the_address_stays_and_the_plan_says_so() {
    assert!(is_interrupted(AllPurpose, V1_14, async |world| {
        world.edit_cluster(json!({"rollout": {"moveVirtualIP": false}}));
        prints(
            world,
            "kubectl ichor plan upgrade --kubernetes v1.36.4",
            0,
            &["set spec.rollout.moveVirtualIP"],
        )
        .await;
        upgrade(world);
    }));
}

#[test]
fn a_sole_control_plane_skips_the_handover() {
    assert!(is_interrupted(Single, V1_14, async |world| {
        upgrade(world);
        world.settle().await;
        assert_eq!(world.trials(), [""; 0]);
    }));
}

#[test]
fn an_address_that_no_other_machine_takes_does_not_block_the_upgrade() {
    assert!(is_interrupted(AllPurpose, V1_14, async |world| {
        let others = ["cp-2", "cp-3"].map(|name| world.machine(name));
        for other in others {
            other.reconfigure(other.config().replace(SETTING, ""), ApplyMode::Now);
        }
        upgrade(world);
        world.settle().await;
        assert_eq!(world.trials(), [HOLDER]);
        assert_eq!(world.events("HandoverFailed").len(), 1);
        for other in others {
            other.reconfigure(other.config() + SETTING, ApplyMode::Now);
        }
    }));
}

#[test]
fn the_handover_survives_a_crash_at_any_failpoint() {
    let rounds = 1 + 3 * usize::from(super::is_long());
    for (at, point) in points(&[Procedure::Handover]).into_iter().enumerate() {
        for turn in at..at + rounds {
            let interrupted = is_interrupted(AllPurpose, V1_14, async |world| {
                // A patch has already written the configuration, so only an upgrade restores it.
                let is_patch = turn % 4 >= 2 && !point.contains("restore");
                if is_patch {
                    Request::ApiServerPatch.make(world, "flag").await;
                } else {
                    upgrade(world);
                }
                world.stop_at(point).await;
                world.start_agents([BySamePod, ByAnotherPod][turn % 2]);
                world.settle().await;
                assert_eq!(world.trials().len(), 1 + 3 * usize::from(is_patch));
            });
            assert!(!interrupted, "{point}");
        }
    }
}

#[test]
fn no_call_is_repeated_after_a_lost_response_or_a_late_arrival() {
    for fault in [
        Fault::AnswerLate,
        Fault::ActLate(std::time::Duration::from_secs(50)),
    ] {
        assert!(!is_interrupted(AllPurpose, V1_14, async |world| {
            let holder = world.machine(HOLDER);
            holder.fault("ApplyConfiguration", fault);
            upgrade(world);
            until_withdrawn(world).await;
            holder.fault("ApplyConfiguration", fault);
            world.settle().await;
            // The trial, the original configuration and two steps of the upgrade.
            assert_eq!(
                world
                    .calls("ApplyConfiguration")
                    .iter()
                    .filter(|name| *name == HOLDER)
                    .count(),
                4
            );
        }));
    }
}

#[test]
fn the_setting_is_restored_if_another_client_cancels_the_timer() {
    for edits in [false, true] {
        assert!(!is_interrupted(AllPurpose, V1_13, async |world| {
            let holder = world.machine(HOLDER);
            upgrade(world);
            until_withdrawn(world).await;
            if edits {
                holder.reconfigure(
                    format!("# edited\n{}", holder.active_config()),
                    ApplyMode::Now,
                );
            } else {
                holder.dry_run();
            }
            world.settle().await;
            assert_eq!(holder.config().starts_with("# edited"), edits);
        }));
    }
}

#[test]
fn a_power_failure_during_the_trial_needs_no_person() {
    assert!(!is_interrupted(AllPurpose, V1_14, async |world| {
        upgrade(world);
        until_withdrawn(world).await;
        world.cut_power(HOLDER).await;
        clock::minutes(1).await;
        world.restore_power(HOLDER).await;
    }));
}

#[test]
fn a_handover_that_a_concurrent_edit_prevents_is_tried_again() {
    assert!(!is_interrupted(AllPurpose, V1_14, async |world| {
        upgrade(world);
        world.reach("intent-MoveVirtualIP", HOLDER).await;
        let holder = world.machine(HOLDER);
        holder.reconfigure(format!("# edited\n{}", holder.config()), ApplyMode::Now);
    }));
}

#[test]
fn a_handover_that_a_failed_read_prevents_is_reported() {
    assert!(is_interrupted(AllPurpose, V1_14, async |world| {
        world
            .machine(HOLDER)
            .set_unreadable(Some("AddressSpecs.net.talos.dev"));
        upgrade(world);
        world.settle().await;
        assert_eq!(world.events("HandoverFailed").len(), 1);
    }));
}

#[test]
fn the_handover_for_a_patch_survives_a_lost_response_or_a_late_arrival() {
    for fault in [
        Fault::AnswerLate,
        Fault::ActLate(std::time::Duration::from_secs(50)),
    ] {
        assert!(!is_interrupted(AllPurpose, V1_14, async |world| {
            Request::ApiServerPatch.make(world, "flag").await;
            world.reach("intent-MoveVirtualIP", HOLDER).await;
            world.machine(HOLDER).fault("ApplyConfiguration", fault);
            world.settle().await;
            assert_eq!(world.trials()[2..], [HOLDER; 2]);
        }));
    }
}

#[test]
fn a_new_boot_settles_a_handover_whose_response_was_lost() {
    is_interrupted(AllPurpose, V1_14, async |world| {
        upgrade(world);
        world.stop_at("handover-after-call").await;
        world.cut_power(HOLDER).await;
        world.start_agents(BySamePod);
        clock::minutes(1).await;
        world.restore_power(HOLDER).await;
        world
            .until(5, "the machine has booted", || {
                world.is_healthy(world.machine(HOLDER))
            })
            .await;
        world
            .until(1, "the handover has ended", || {
                status(world, HOLDER)["handover"].is_null()
            })
            .await;
    });
}
