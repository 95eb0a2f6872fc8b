//! The order and the limits of rolling reboots.

use std::collections::BTreeSet;

use ichor_fake_talos::Fault;
use serde_json::json;

use super::operations::{
    cancel, most_cordoned, next_operation, reboot_all, rebooted, stops_after, until_complete,
    until_message, until_reason,
};
use super::steps::{
    blocked, changes, cordoned, crash_agents, free, holder, on_workers, protect, unlocked,
    without_workers,
};
use crate::api::resources::{OPERATION, POD};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::advises;
use crate::world::Resumed::BySamePod;
use crate::world::{Topology, World};

const WORKERS: [&str; 7] = [
    "worker-1", "worker-2", "worker-3", "worker-4", "worker-5", "worker-6", "worker-7",
];

fn set_limit(world: &World, limit: usize) {
    world.edit_cluster(json!({"workers": {"maxUnavailable": limit}}));
}

fn hold_boots(world: &World, machines: &[&str], hold: bool) {
    for name in machines {
        world.machine(name).hold_boot(hold);
    }
}

#[test]
fn one_canary_then_three_at_a_time_even_if_the_agent_is_killed() {
    on_workers(7, async |world| {
        set_limit(world, 3);
        hold_boots(world, &WORKERS, true);
        world.create(
            OPERATION,
            "roll",
            json!({"reboot": {"target": {"role": "worker"}}}),
        );
        stops_after(world, &WORKERS[..1]).await;
        assert_eq!(most_cordoned(world), 1);
        hold_boots(world, &["worker-1"], false);
        stops_after(world, &WORKERS[..4]).await;

        // The agent restarts with three machines down, and crashes before it records the next call.
        world.stop_agents();
        world.start_agents(BySamePod);
        hold_boots(world, &["worker-3"], false);
        world.stop_at("reboot-after-call").await;
        world.start_agents(BySamePod);
        stops_after(world, &WORKERS[..5]).await;
        assert_ne!(holder(world), "");

        world.machine("worker-7").fault("Reboot", Fault::AnswerLate);
        hold_boots(world, &WORKERS, false);
        assert_eq!(until_complete(world, "roll").await, [""; 0]);
        assert_eq!(rebooted(world), WORKERS);
        assert_eq!(most_cordoned(world), 3);
        world.settle().await;
    });
}

#[test]
fn a_limit_of_zero_blocks_a_power_cycle_until_it_is_raised() {
    on_workers(2, async |world| {
        set_limit(world, 0);
        world
            .run_command("kubectl ichor reboot worker-2 worker-1 --mode powercycle --queue")
            .await;
        world.operation_with("MaxUnavailable").await;
        stops_after(world, &[]).await;
        assert_eq!(holder(world), "");
        set_limit(world, 1);
        world.settle().await;
        assert_eq!(world.calls("Reboot"), ["worker-2", "worker-1"]);
        assert_eq!(
            ["worker-1", "worker-2"].map(|name| world.reboot_modes(name)),
            [["POWERCYCLE"]; 2]
        );
    });
}

#[test]
fn a_dead_worker_counts_until_it_is_skipped() {
    on_workers(3, async |world| {
        world.cut_power("worker-2").await;
        clock::minutes(1).await;
        reboot_all(world, "roll", &WORKERS[..3]);
        until_message(world, "roll", "worker-2: cannot check").await;
        advises(world, "why", "--skip worker-2").await;
        stops_after(world, &[]).await;
        unlocked(world).await;
        world
            .types("kubectl ichor resume roll --skip worker-2")
            .await;
        assert_eq!(until_complete(world, "roll").await, ["worker-2"]);
        assert_eq!(rebooted(world), ["worker-1", "worker-3"]);
    });
}

#[test]
fn a_removal_goes_first_and_its_worker_is_skipped() {
    on_workers(3, async |world| {
        set_limit(world, 3);
        hold_boots(world, &["worker-1"], true);
        reboot_all(world, "roll", &WORKERS[..3]);
        stops_after(world, &["worker-1"]).await;
        remove(world, "worker-3");
        blocked(world, "worker-3", "ClusterLockHeld").await;
        hold_boots(world, &["worker-1"], false);
        assert_eq!(until_complete(world, "roll").await, ["worker-3"]);
        assert_eq!(
            changes(world),
            [
                "Reboot of worker-1",
                "Reset of worker-3",
                "Reboot of worker-2"
            ]
        );
    });
}

#[test]
fn a_pause_undoes_drains_and_releases_the_lock() {
    on_workers(4, async |world| {
        set_limit(world, 2);
        protect(world, "worker-2").await;
        hold_boots(world, &["worker-3"], true);
        reboot_all(world, "roll", &WORKERS[..4]);
        stops_after(world, &["worker-1", "worker-3"]).await;
        cordoned(world, "worker-2", true).await;

        world.types("kubectl ichor pause roll").await;
        cordoned(world, "worker-2", false).await;
        unlocked(world).await;
        free(world, "worker-2");
        hold_boots(world, &["worker-3"], false);
        cordoned(world, "worker-3", false).await;
        stops_after(world, &["worker-1", "worker-3"]).await;
        assert_eq!(
            until_reason(world, "roll", "RolloutPaused").await["status"]["phase"],
            "Paused"
        );
        world.types("kubectl ichor resume roll").await;
        until_complete(world, "roll").await;
        assert_eq!(rebooted(world), WORKERS[..4]);
    });
}

#[test]
fn the_cancellation_of_an_automatic_reboot_holds_until_it_is_resumed() {
    without_workers(async |world| {
        protect(world, "cp-3").await;
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        world.create_patch(
            "boot",
            "cp-3",
            &json!({"machine": {"env": {"BOOT_a": "1"}}}),
        );
        cordoned(world, "cp-3", true).await;
        let name = next_operation(world).await;
        cancel(world, &name).await;
        cordoned(world, "cp-3", false).await;
        free(world, "cp-3");
        crash_agents(world);
        clock::minutes(3).await;
        assert!(
            world
                .versions(OPERATION)
                .iter()
                .all(|operation| operation.name() == name)
        );
        assert_eq!(world.cluster()["status"]["rolloutHold"]["operation"], name);
        world.types("kubectl ichor resume tcl/demo").await;
        world.settle().await;
        assert_eq!(rebooted(world), ["cp-3"]);
    });
}

#[test]
fn a_budget_holds_while_two_workers_may_be_down() {
    super::scenario(Topology::Dedicated, async |world| {
        set_limit(world, 2);
        let before = world.versions(POD).len();
        world.create(
            OPERATION,
            "roll",
            json!({"reboot": {"target": {"role": "worker"}}}),
        );
        until_complete(world, "roll").await;
        assert_eq!(most_cordoned(world), 2);
        let mut ready = BTreeSet::new();
        let counts = world.versions(POD).into_iter().map(|pod| {
            if pod.name().starts_with("db") && pod.is_ready() && !pod.is_deleted() {
                ready.insert(pod.uid().to_owned());
            } else {
                ready.remove(pod.uid());
            }
            ready.len()
        });
        assert_eq!(counts.collect::<Vec<_>>()[before..].iter().min(), Some(&2));
    });
}
