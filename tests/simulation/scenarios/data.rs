//! No sequence of removals, reinstallations, renames and reboots destroys the last copy of a volume,
//! or takes the last healthy replica offline.
//!
//! The shard `data` tries every sequence of three.

mod advice;
mod directories;
mod drivers;
mod generated;
mod patches;
mod reports;
mod volume;

use std::time::Duration;

use ichor_api::names::ACCEPT_DATA_LOSS;
use serde_json::{Value, json};

use self::Action::{Reboot, RebootAlone, Reinstall, Remove, Rename};
use self::volume::{Layout, Volume};
use super::operations::{cancel, reboot_all};
use super::steps::{assert_mentions, managed_again, on_workers, prints};
use crate::api::resources::{CEPH_POOL, MACHINE, NODE, OPERATION};
use crate::cases::procedures::remove;
use crate::clock;
use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Remove,
    Reinstall,
    Rename,
    /// A rollout with one machine.
    Reboot,
    RebootAlone,
}

type Step = (Action, &'static str);

/// Longer than the replacement of a copy.
const PATIENCE: u64 = 16;

fn with_volume(layout: Layout, test: impl AsyncFnOnce(&World) + Send) {
    on_workers(3, async |world| {
        let mut volume = Volume::new(layout);
        reports::install(world, &volume).await;
        let storage = async {
            for second in 1..u64::MAX {
                clock::seconds(1).await;
                volume.advance(world);
                reports::update(world, &volume, second);
            }
        };
        tokio::select! {
            biased;
            () = storage => {}
            () = Box::pin(test(world)) => {}
        }
        volume.advance(world);
    });
}

/// Returns whether the step was carried out. A blocked step is canceled.
async fn attempt(world: &World, (action, name): Step) -> bool {
    let Some(before) = world.object(MACHINE, name) else {
        return false;
    };
    let is_done = match action {
        Remove => {
            // A plain deletion bypasses the plugin's check.
            remove(world, name);
            world
                .within(PATIENCE, || world.object(MACHINE, name).is_none())
                .await
        }
        Reinstall => {
            let line = format!("kubectl ichor replace {name}");
            let ran = tokio::time::timeout(Duration::from_mins(PATIENCE), world.run_command(&line));
            ran.await.is_ok_and(|ran| ran.code == 0)
        }
        Rename => {
            let new = format!("{}-new", world.machine(name).host_name());
            world.cut_power(name).await;
            world.machine(name).rename(&new);
            world.restore_power(name).await;
            world.edit(MACHINE, name, json!({"spec": {"nodeName": new}}));
            clock::minutes(2).await;
            true
        }
        Reboot | RebootAlone => {
            if action == Reboot {
                reboot_all(world, "roll", &[name]);
            } else {
                let node = json!({"machineRef": {"name": name}, "action": "Reboot"});
                world.create(OPERATION, "roll", json!({"node": node}));
            }
            let is_complete =
                || world.object(OPERATION, "roll").unwrap()["status"]["phase"] == "Complete";
            let is_done = world.within(PATIENCE, is_complete).await;
            cancel(world, "roll").await;
            is_done
        }
    };
    if world
        .object(MACHINE, name)
        .is_some_and(|machine| machine.is_deleted())
    {
        world.types(&format!("kubectl ichor cancel {name}")).await;
        managed_again(world, &before).await;
    }
    is_done
}

fn expect(layout: Layout, steps: &[(Action, &'static str, bool)]) {
    with_volume(layout, async |world| {
        for &(action, name, is_allowed) in steps {
            assert_eq!(
                attempt(world, (action, name)).await,
                is_allowed,
                "{action:?} {name}"
            );
        }
    });
}

#[test]
fn a_wiped_replica_of_a_detached_volume_is_not_a_copy() {
    expect(
        Layout::DetachedLonghorn,
        &[
            (Reinstall, "worker-1", true),
            (Reinstall, "worker-2", false),
            (Remove, "worker-2", false),
            (Remove, "worker-1", true),
        ],
    );
}

#[test]
fn two_single_reboots_in_a_row_keep_a_healthy_copy_online() {
    for layout in [Layout::AttachedLonghorn, Layout::Ceph] {
        expect(
            layout,
            &[
                (RebootAlone, "worker-1", true),
                (RebootAlone, "worker-2", true),
            ],
        );
    }
}

#[test]
fn the_last_replica_of_a_detached_volume_blocks_only_its_machine() {
    expect(
        Layout::DetachedLonghorn,
        &[
            (Reinstall, "worker-1", true),
            (Reboot, "worker-3", true),
            (Reboot, "worker-2", false),
            (RebootAlone, "worker-2", false),
        ],
    );
}

#[test]
fn the_longhorn_node_of_a_removed_machine_blocks_no_reboot() {
    expect(
        Layout::FullLonghorn,
        &[
            (Remove, "worker-1", true),
            (Reboot, "worker-2", true),
            (RebootAlone, "worker-3", true),
        ],
    );
}

#[test]
fn the_only_remaining_longhorn_node_waits_and_names_the_removed_one() {
    with_volume(Layout::ShortLonghorn, async |world| {
        assert!(attempt(world, (Remove, "worker-1")).await);
        clock::minutes(1).await;
        let parts = ["worker-1, whose machine was removed", "worker-2 --queue"];
        prints(world, "kubectl ichor plan reboot worker-2", 4, &parts).await;
    });
}

#[test]
fn a_rollout_names_the_disk_that_longhorn_refuses_after_a_reinstallation() {
    with_volume(Layout::FullLonghorn, async |world| {
        assert!(attempt(world, (Reinstall, "worker-1")).await);
        clock::minutes(1).await;
        let parts = ["Longhorn's Node worker-1, which has no Ready disk"];
        prints(world, "kubectl ichor plan reboot worker-2", 4, &parts).await;
    });
}

#[test]
fn a_volume_stays_local_after_a_rename_and_a_canceled_removal() {
    expect(
        Layout::Local,
        &[
            (Rename, "worker-1", true),
            (Remove, "worker-1", false),
            (Remove, "worker-1", false),
            (Remove, "worker-2", true),
        ],
    );
}

#[test]
fn a_removal_waits_for_a_status_of_ceph_from_after_the_previous_one() {
    with_volume(Layout::Ceph, async |world| {
        let consent = "default/pool:redundancy";
        world.annotate(MACHINE, "worker-2", ACCEPT_DATA_LOSS, consent);
        for name in ["worker-1", "worker-2"] {
            assert!(attempt(world, (Remove, name)).await, "{name}");
        }
    });
}

fn set_pool(world: &World, spec: Value) {
    world.edit(CEPH_POOL, "pool", json!({"spec": spec}));
}

fn coded() -> Value {
    json!({"replicated": null, "erasureCoded": {"dataChunks": 2, "codingChunks": 1}})
}

#[test]
fn a_removal_that_leaves_a_pool_without_redundancy_needs_its_own_consent() {
    with_volume(Layout::Ceph, async |world| {
        set_pool(world, coded());
        let plan = world
            .run_command("kubectl ichor plan remove worker-3")
            .await;
        assert!(
            plan.code == 4 && !plan.stdout.contains("Safe"),
            "{}",
            plan.stdout
        );
        // The name of the CephCluster accepts other risks.
        world.annotate(
            MACHINE,
            "worker-3",
            ACCEPT_DATA_LOSS,
            "default/ceph,default/pool",
        );
        assert!(!attempt(world, (Remove, "worker-3")).await);

        let refused = world.run_command("kubectl ichor remove worker-3").await;
        let advised = refused.stderr.lines().last().unwrap().trim();
        assert_mentions(advised, &["--accept-data-loss=default/pool:redundancy"]);
        world.types(&format!("{advised} --context responder")).await;
        world.gone(MACHINE, "worker-3").await;
    });
}

#[test]
fn a_removal_only_warns_if_redundancy_remains_or_the_machine_returns_or_is_dead() {
    for (is_coded, command) in [(false, "remove"), (true, "replace"), (true, "remove")] {
        with_volume(Layout::Ceph, async |world| {
            let three = json!({"replicated": {"size": 3}});
            set_pool(world, if is_coded { coded() } else { three });
            let is_dead = is_coded && command == "remove";
            if is_dead {
                world.cut_power("worker-3").await;
                clock::minutes(7).await;
            }
            let warning = "Warning: CephBlockPool pool needs 3 hosts, but only 2";
            for line in [format!("plan {command}"), command.to_owned()] {
                prints(
                    world,
                    &format!("kubectl ichor {line} worker-3"),
                    0,
                    &[warning],
                )
                .await;
            }
            let has_warned = || !world.events("TooFewStorageHosts").is_empty();
            world.until(10, "the agent warns", has_warned).await;
        });
    }
}

#[test]
fn the_osd_of_a_removed_node_blocks_a_rollout_only_until_ceph_has_recovered() {
    expect(
        Layout::Ceph,
        &[(Remove, "worker-1", true), (Reboot, "worker-2", true)],
    );
}

#[test]
fn a_pool_that_may_lose_a_host_blocks_wipes_and_warns_of_reboots() {
    for (layout, cause, advice) in [
        (Layout::CephOneCopy, "one copy", "ceph osd out 1"),
        (Layout::CephOsdDomain, "failure domain osd", "ceph osd in 1"),
        (
            Layout::CephOneHost,
            "all OSDs are on one Node",
            "No other Node can take",
        ),
    ] {
        with_volume(layout, async |world| {
            for plan in ["upgrade --talos v1.14.2", "reboot --role worker"] {
                prints(
                    world,
                    &format!("kubectl ichor plan {plan}"),
                    0,
                    &["Warning: some data", cause],
                )
                .await;
            }
            for command in ["plan remove", "remove"] {
                prints(
                    world,
                    &format!("kubectl ichor {command} worker-1"),
                    4,
                    &[cause, advice],
                )
                .await;
            }
            assert!(
                !attempt(world, (Remove, "worker-1")).await
                    && attempt(world, (Reboot, "worker-1")).await
            );
        });
    }
}

#[test]
fn a_wipe_waits_for_a_monitor_that_is_ready_but_outside_the_quorum() {
    expect(
        Layout::CephMonitors,
        &[
            (Reinstall, "worker-1", true),
            (Remove, "worker-2", true),
            (Remove, "worker-3", false),
        ],
    );
}

#[test]
fn three_replicas_on_two_nodes_are_upgraded_without_a_waiver() {
    with_volume(Layout::ShortLonghorn, async |world| {
        prints(
            world,
            "kubectl ichor upgrade --talos v1.14.2",
            0,
            &["can be upgraded"],
        )
        .await;
        world.operation_with("StorageRecovering").await;
        world.up_to_date("VersionsMatch").await;
    });
}

#[test]
fn a_user_volume_that_the_wipe_destroys_needs_consent_by_name() {
    for layout in [Layout::LockedVolume, Layout::DirectoryVolume] {
        expect(layout, &[(Remove, "worker-1", false)]);
        on_workers(2, async |world| {
            reports::install(world, &Volume::new(layout)).await;
            let flag = "--accept-data-loss=worker-1:data";
            prints(
                world,
                "kubectl ichor remove worker-1",
                4,
                &[flag, "Destroys"],
            )
            .await;
            world
                .types(&format!("kubectl ichor remove worker-1 {flag}"))
                .await;
            world.gone(MACHINE, "worker-1").await;
        });
    }
}

#[test]
#[ignore = "make proof: about 1,700 sequences"]
fn every_sequence_keeps_the_data() {
    let (mut count, mut failed) = (0, Vec::new());
    for layout in ichor_test_host::parts::own(Layout::ALL.to_vec()) {
        let on =
            |name: &&'static str| [Remove, Reinstall, Rename, Reboot].map(|action| (action, *name));
        let steps: Vec<Step> = layout.holders().iter().take(2).flat_map(on).collect();
        // The holders are alike, so each sequence starts with the first. Shorter ones are prefixes.
        for index in 0..4 * steps.len().pow(2) {
            let sequence =
                [index % 4, index / 4 % steps.len(), index / 4 / steps.len()].map(|at| steps[at]);
            let run = || {
                with_volume(layout, async |world| {
                    for (at, step) in sequence.into_iter().enumerate() {
                        let is_safe = at == 0 && (layout.holders().len() > 1 || step.0 == Reboot);
                        assert!(
                            attempt(world, step).await || !is_safe,
                            "{step:?} is safe, but was blocked"
                        );
                    }
                });
            };
            count += 1;
            if std::panic::catch_unwind(run).is_err() {
                failed.push(format!("{layout:?} {sequence:?}"));
                eprintln!("failed: {layout:?} {sequence:?}");
            }
        }
    }
    eprintln!("simulation: {count} sequences");
    assert_eq!(failed, [""; 0]);
}

#[test]
fn a_new_node_name_needs_action_at_once_and_a_removal_deletes_both_nodes() {
    on_workers(2, async |world| {
        world.cut_power("worker-1").await;
        world.machine("worker-1").rename("dhcp");
        world.restore_power("worker-1").await;
        clock::minutes(3).await;
        prints(world, "kubectl ichor why", 4, &["worker-1", "dhcp"]).await;
        assert!(attempt(world, (Remove, "worker-1")).await);
        assert_eq!(world.api.list(NODE).len(), 2);
    });
}
