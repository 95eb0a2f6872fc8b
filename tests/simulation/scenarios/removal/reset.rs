//! The outcomes of a reset.

use std::time::Duration;

use ichor_agent::Settings;
use ichor_api::names::{ACCEPT_REJOIN, SKIP_RESET};
use ichor_fake_talos::{AfterWipe, SimOptions, TalosVersion};
use ichor_talos::Stage;
use serde_json::json;

use super::{
    approve_spare_in_maintenance, assert_mentions, blocked, changes, cluster_is, join_spare,
    machine, managed_again, members, not_wiped, removal, removal_with, status_after_removal, stays,
    uncordoned, unlocked,
};
use crate::api::resources::{MACHINE, NODE};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::advice::{advised, advises_edit, explained, resolve};
use crate::scenarios::steps::{self, on_workers, protect, talosctl};
use crate::world::Resumed::BySamePod;
use crate::world::World;

const RESET: &str = "reset --graceful=false --reboot --system-labels-to-wipe STATE,EPHEMERAL";

fn short_wipe_wait(_: &mut SimOptions, settings: &mut Settings) {
    settings.power_off_wait = Duration::from_mins(2);
    settings.wipe_wait = Duration::from_mins(4);
}

/// Removes a machine, and returns when it has just accepted its reset.
async fn remove_until_reset(world: &World, name: &str) {
    remove(world, name);
    world.reach("call-Reset", name).await;
    clock::seconds(1).await;
}

#[test]
fn machine_reconfigured_by_its_platform_blocks_the_removal_as_rejoined() {
    removal(0, async |world| {
        join_spare(world).await;
        let node = world.machine("cp-3");
        let installed = node.now().node_id;
        remove_until_reset(world, "cp-3").await;
        node.set_platform_config(true);
        assert_mentions(&blocked(world, "cp-3", "Rejoined").await, &[ACCEPT_REJOIN]);
        assert!(node.now().node_id.is_some());
        assert_ne!(node.now().node_id, installed);
        unlocked(world).await;

        // accept-rejoin has no effect while the machine is an etcd member.
        world
            .until(5, "cp-3 is a member again", || {
                world
                    .sim
                    .etcd_view()
                    .unwrap()
                    .voters
                    .contains(&("cp-3".to_owned(), true))
            })
            .await;
        world.annotate(MACHINE, "cp-3", ACCEPT_REJOIN, "true");
        stays("cp-3 is kept", || world.object(MACHINE, "cp-3").is_some()).await;
        blocked(world, "cp-3", "Rejoined").await;

        // After a manual reset, the agent finds it in maintenance mode and removes its new member.
        node.set_platform_config(false);
        talosctl(world, "cp-3", RESET).await;
        world.gone(MACHINE, "cp-3").await;
        assert_eq!(members(world).await, ["cp-1", "cp-2", "cp-4"]);
        assert_eq!(node.now().stage, Stage::Maintenance);
    });
}

#[test]
fn accept_rejoin_releases_a_rejoined_worker_for_adoption() {
    removal(1, async |world| {
        let node = world.machine("worker-1");
        remove_until_reset(world, "worker-1").await;
        node.set_platform_config(true);
        blocked(world, "worker-1", "Rejoined").await;
        assert_mentions(
            &resolve(world, "worker-1", "Rejoined").await,
            &[ACCEPT_REJOIN],
        );
        world.gone(MACHINE, "worker-1").await;
        uncordoned(world, "worker-1").await;
        world.declare("worker-1", true);
        let adopted = || machine(world, "worker-1")["status"]["identity"]["nodeID"].clone();
        world
            .until(2, "the machine is adopted", || !adopted().is_null())
            .await;
        assert_eq!(adopted(), node.now().node_id.unwrap());
        assert_eq!(world.calls("Reset"), ["worker-1"]);
    });
}

#[test]
fn wipe_is_confirmed_at_the_new_address_after_a_static_one_is_lost() {
    removal_with(1, short_wipe_wait, async |world| {
        let elsewhere = world.sim.spare_address();
        world
            .machine("worker-1")
            .set_after_wipe(AfterWipe::At(elsewhere));
        remove(world, "worker-1");
        let message = blocked(world, "worker-1", "AwaitingWipe").await;
        assert_mentions(&message, &["spec.address"]);
        advises_edit(world, "worker-1", "AwaitingWipe").await;
        assert!(!message.contains("skip-reset"), "{message}");
        unlocked(world).await;
        world.edit(MACHINE, "worker-1", json!({"spec": {"address": elsewhere}}));
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}

#[test]
fn machine_that_never_returns_from_an_observed_reset_counts_as_wiped() {
    removal_with(1, short_wipe_wait, async |world| {
        world.machine("worker-1").set_after_wipe(AfterWipe::Lost);
        remove(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(not_wiped(world), [""; 0]);
    });
}

#[test]
fn machine_with_a_broken_disk_is_released_as_the_message_suggests() {
    removal(1, async |world| {
        world.machine("worker-1").disk_gone();
        world.annotate(MACHINE, "worker-1", SKIP_RESET, "true");
        remove(world, "worker-1");
        let message = blocked(world, "worker-1", "NoPartitions").await;
        assert_mentions(&message, &["get volumestatus"]);
        assert_eq!(message.matches("skip-reset").count(), 2, "{message}");
        assert_mentions(
            &advised(world, "worker-1", "NoPartitions").await,
            &[&format!("annotate tm worker-1 {SKIP_RESET}=true")],
        );
        unlocked(world).await;
        world.cut_power("worker-1").await;
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), [""; 0]);
        assert_eq!(not_wiped(world), ["worker-1"]);
    });
}

#[test]
fn two_machines_that_vanish_during_removal_do_not_block_each_other() {
    removal_with(1, short_wipe_wait, async |world| {
        join_spare(world).await;
        for name in ["cp-3", "worker-1"] {
            remove_until_reset(world, name).await;
            world.cut_power(name).await;
            assert_mentions(&blocked(world, name, "AwaitingWipe").await, &[SKIP_RESET]);
            unlocked(world).await;
        }
        // The control plane has left etcd, so the cluster is stable with three.
        cluster_is(world, "Transitioning", "False", "StableControlPlaneCount").await;
        world.restore_power("worker-1").await;
        world.gone(MACHINE, "worker-1").await;
        world.annotate(MACHINE, "cp-3", SKIP_RESET, "true");
        world.gone(MACHINE, "cp-3").await;
        assert_eq!(not_wiped(world), ["cp-3"]);
    });
}

#[test]
fn machine_in_maintenance_mode_is_removed_without_talos_calls() {
    removal(1, async |world| {
        join_spare(world).await;
        talosctl(world, "cp-3", "etcd leave").await;
        for name in ["cp-3", "worker-1"] {
            talosctl(world, name, RESET).await;
            let is_wiped = || world.machine(name).now().stage == Stage::Maintenance;
            world.until(2, "the machine is wiped", is_wiped).await;
        }
        let manual = changes(world);
        for name in ["cp-3", "worker-1"] {
            remove(world, name);
            world.gone(MACHINE, name).await;
        }
        assert_eq!(changes(world), manual);
        assert!(world.object(NODE, "worker-1").is_none());
    });
}

#[test]
fn machine_that_never_joined_is_released_without_talos_calls() {
    removal(0, async |world| {
        approve_spare_in_maintenance(world).await;
        remove(world, "cp-4");
        world.gone(MACHINE, "cp-4").await;
        assert_eq!(changes(world), [""; 0]);
        assert_eq!(world.machine("cp-4").now().stage, Stage::Maintenance);
        assert_eq!(members(world).await, ["cp-1", "cp-2", "cp-3"]);
    });
}

#[test]
fn locked_reset_is_retried_because_it_never_started() {
    on_workers(2, async |world| {
        world.machine("worker-1").lock_next_reset();
        remove(world, "worker-1");
        world.reach("call-Reset", "worker-1").await;
        world.on_fault("worker-1");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"; 2]);
        assert_eq!(world.machine("worker-1").now().stage, Stage::Maintenance);
    });
}

/// Removes `cp-3`, which boots with its configuration after it has left etcd. Its etcd has not started.
async fn reboot_after_the_leave(world: &World) {
    join_spare(world).await;
    remove(world, "cp-3");
    world.stop_at("after-leave-confirmed").await;
    let node = world.machine("cp-3");
    node.etcd_stop();
    node.power_cycle().await;
    world
        .until(2, "cp-3 has booted", || node.now().in_cluster)
        .await;
    world.start_agents(BySamePod);
    blocked(world, "cp-3", "Rejoining").await;
    explained(world, "cp-3", "Rejoining").await;
    unlocked(world).await;
}

#[test]
fn node_that_reboots_between_leave_and_reset_leaves_again() {
    // Talos 1.13 has no resource for the boot ID.
    for version in [TalosVersion::V1_13, TalosVersion::V1_14] {
        let with_version = |options: &mut SimOptions, _: &mut Settings| options.version = version;
        removal_with(0, with_version, async |world| {
            reboot_after_the_leave(world).await;
            world.stop_agents();
            world.machine("cp-3").etcd_start();
            world
                .until(2, "cp-3 votes", || world.is_healthy(world.machine("cp-3")))
                .await;
            world.start_agents(BySamePod);
            world.gone(MACHINE, "cp-3").await;
            assert_eq!(
                changes(world),
                [
                    "EtcdLeaveCluster of cp-3",
                    "EtcdLeaveCluster of cp-3",
                    "Reset of cp-3"
                ]
            );
            assert_eq!(members(world).await, ["cp-1", "cp-2", "cp-4"]);
        });
    }
}

/// A learner cannot leave through its own machine.
#[test]
fn node_that_rejoins_as_a_learner_is_removed_through_a_peer() {
    removal(0, async |world| {
        reboot_after_the_leave(world).await;
        world.machine("cp-3").hold_learner(true);
        world.machine("cp-3").etcd_start();
        world.gone(MACHINE, "cp-3").await;
        assert_eq!(
            changes(world),
            [
                "EtcdLeaveCluster of cp-3",
                "EtcdRemoveMemberByID of cp-1",
                "Reset of cp-3"
            ]
        );
        assert_eq!(members(world).await, ["cp-1", "cp-2", "cp-4"]);
    });
}

#[test]
fn removal_of_a_rejoined_machine_can_be_canceled_until_it_leaves_again() {
    removal(0, async |world| {
        reboot_after_the_leave(world).await;
        world.stop_agents();
        world.machine("cp-3").etcd_start();
        let votes = || world.is_healthy(world.machine("cp-3"));
        world.until(2, "cp-3 votes", votes).await;
        protect(world, "cp-3").await;
        world.start_agents(BySamePod);
        blocked(world, "cp-3", "DrainFailed").await;
        let before = machine(world, "cp-3");
        let parsed: ichor_api::TalosMachine = serde_json::from_str(before.json()).unwrap();
        let record = parsed.removal().unwrap();
        assert!(record.left_member_id.is_none() && record.leave_boot_id.is_none());

        world.types("kubectl ichor cancel cp-3").await;
        managed_again(world, &before).await;
        unlocked(world).await;
        uncordoned(world, "cp-3").await;
        assert_eq!(changes(world), ["EtcdLeaveCluster of cp-3"]);
        assert_eq!(members(world).await, ["cp-1", "cp-2", "cp-3", "cp-4"]);
    });
}

#[test]
fn platform_configured_machine_is_reset_without_a_reboot() {
    on_workers(2, async |world| {
        let node = world.machine("worker-1");
        node.set_platform_config(true);
        let (status, ()) = tokio::join!(status_after_removal(world, "worker-1"), async {
            // The agent that saw the services stop exits before the machine has been off long enough.
            world.stop_at("reset-after-services-stopped").await;
            world.start_agents(BySamePod);
        });
        assert_eq!(steps::changes(world), ["Reset of worker-1"]);
        assert_eq!(world.recorded_calls()[0].request["reboot"], false);
        let removal = status.removal.unwrap();
        assert_eq!((removal.confirmed, removal.not_wiped), (Some(false), false));
        assert!(!node.now().powered);
    });
}

#[test]
fn a_machine_that_returns_with_its_keys_after_an_unconfirmed_wipe_is_reported() {
    removal(1, async |world| {
        let node = world.machine("worker-1");
        remove(world, "worker-1");
        world
            .until(5, "the reset starts", || {
                node.now().stage == Stage::Resetting
            })
            .await;
        // The services have stopped, and the wipe is one second away.
        clock::seconds(11).await;
        world.cut_power("worker-1").await;
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(
            world.cluster()["status"]["removals"][0]["outcome"],
            "NotSeenAgain"
        );
        assert!(not_wiped(world).is_empty() && world.why().await.0 == 0);
        world.restore_power("worker-1").await;
        assert_mentions(
            &cluster_is(world, "Healthy", "False", "NotWipedSeenAgain").await,
            &["worker-1"],
        );
    });
}
