//! Pauses, unrelated changes and unfinished installations neither hide damage nor block its undo.

use ichor_fake_talos::installer::ImageFault;
use serde_json::json;

use super::{
    BAD, GOOD, broken_pods, configured_with, kubelet, rolled_back, upgrade, with_network_check,
};
use crate::api::resources::PATCH;
use crate::clock;
use crate::scenarios::alerts::{alerts, clears, set_check};
use crate::scenarios::steps::{break_network, delete, on_workers, prints};
use crate::scenarios::{closed_window, is_long};
use crate::world::Topology::{AllPurpose, Single};

#[test]
fn a_pause_does_not_hide_a_broken_daemon_set() {
    with_network_check(AllPurpose, async |world| {
        break_network(world, Some(BAD));
        upgrade(world, BAD);
        let operation = world.operation_with("AwaitingDaemonSets").await;
        world
            .types(&format!("kubectl ichor pause {}", operation.name()))
            .await;
        alerts(world, "NotRecovered").await;
        world.follow_advice("NotRecovered").await;
        rolled_back(world).await;
    });
}

#[test]
fn a_pause_does_not_hide_a_machine_that_does_not_return() {
    on_workers(2, async |world| {
        upgrade(world, BAD);
        world.reach("after-Reboot", "worker-1").await;
        clock::seconds(15).await;
        world.cut_power("worker-1").await;
        world.edit_cluster(json!({"rollout": {"paused": true}}));
        clock::minutes(3).await;
        assert_eq!(world.why().await.0, 0);
        alerts(world, "NodeUnreachable").await;
    });
}

#[test]
fn status_shows_pressure_that_no_change_has_caused() {
    on_workers(1, async |world| {
        world.faults().pressure_on = Some(GOOD);
        world
            .machine_with("worker-1", "Schedulable", "UnderPressure")
            .await;
        let status = world.types("kubectl ichor status").await;
        assert!(
            status
                .lines()
                .any(|row| row.contains("worker-1") && row.contains("UnderPressure")),
            "{status}"
        );
        for command in ["status", "why"] {
            prints(
                world,
                &format!("kubectl ichor {command} worker-1"),
                0,
                &["under pressure"],
            )
            .await;
        }
    });
}

#[test]
fn an_unrelated_patch_does_not_delay_the_reboot_that_undoes_a_change() {
    let env = |key: &str| json!({"machine": {"env": {key: "1"}}});
    let file = json!({"machine": {"files": [{"path": "/var/BOOT_other", "op": "create", "content": "1"}]}});
    let others = [
        ("BOOT_other", file.clone(), 0),
        ("BOOT_other", file, 5),
        ("max-pods", kubelet("max-pods"), 5),
    ];
    for (turn, (part, other, lead)) in others.into_iter().enumerate() {
        let topologies = [Single, AllPurpose].into_iter().cycle().skip(turn);
        for topology in topologies.take(1 + usize::from(is_long())) {
            with_network_check(topology, async |world| {
                world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
                world.faults().network_fails_with = Some("BOOT_bad");
                world.create_patch("bad", "controlplane", &env("BOOT_bad"));
                world.operation_with("DaemonSetNotReady").await;
                world.edit_cluster(json!({"rollout": closed_window()}));
                let [canary] = world.calls("Reboot").try_into().unwrap();
                world.create_patch("other", &canary, &other);
                clock::minutes(lead).await;
                delete(world, PATCH, "bad");
                let is_undone =
                    || configured_with(world, "BOOT_bad") == 0 && broken_pods(world) == 0;
                world.until(15, "the patch is undone", is_undone).await;
                let has_other = || world.machine(&canary).active_config().contains(part);
                assert!(!has_other());
                world.edit_cluster(json!({"rollout": {"windows": null}}));
                world.settle().await;
                assert!(has_other());
            });
        }
    }
}

#[test]
fn the_removal_of_a_live_value_that_breaks_a_health_check_stays_on_one_machine() {
    on_workers(2, async |world| {
        let needed = json!({"machine": {"sysctls": {"user.needed": "1"}}});
        world.create_patch("needed", "worker", &needed);
        world.settle().await;
        set_check(world, true);
        clock::minutes(7).await;
        delete(world, PATCH, "needed");
        world
            .until(5, "a worker has lost the value", || {
                configured_with(world, "user.needed") < 2
            })
            .await;
        set_check(world, false);
        alerts(world, "NotRecovered").await;
        assert_eq!(configured_with(world, "user.needed"), 1);
        world.create_patch("needed", "worker", &needed);
        world
            .until(5, "the value is back", || {
                configured_with(world, "user.needed") == 2
            })
            .await;
        set_check(world, true);
        clears(world).await;
    });
}

#[test]
fn the_advice_for_an_unbooted_image_leads_to_the_last_image_that_worked() {
    for (topology, selection) in [(AllPurpose, "--all"), (Single, "cp-1")] {
        with_network_check(topology, async |world| {
            break_network(world, Some(BAD));
            upgrade(world, BAD);
            world.operation_with("DaemonSetNotReady").await;
            world
                .sim
                .registry()
                .set_fault("v1.14.3", Some(ImageFault::InstallerFailsLate));
            upgrade(world, "v1.14.3");
            world.operation_with("InstallFailed").await;
            let rollback = format!("kubectl ichor rollback {selection}");
            prints(world, &rollback, 3, &["has not booted"]).await;
            let refusal = world.run_command(&rollback).await.text();
            let advice = refusal.lines().find(|line| line.starts_with("  kubectl "));
            for command in advice.unwrap().split(" && ") {
                world.types(command).await;
            }
            rolled_back(world).await;
            assert_eq!(world.calls("Upgrade").len(), 3);
        });
    }
}

#[test]
fn why_leads_a_damaged_machine_through_its_unbooted_image_to_the_rollback() {
    with_network_check(AllPurpose, async |world| {
        break_network(world, Some(BAD));
        upgrade(world, BAD);
        world.operation_with("DaemonSetNotReady").await;
        let [canary] = world.calls("Upgrade").try_into().unwrap();
        world
            .sim
            .registry()
            .set_fault("v1.14.3", Some(ImageFault::InstallerFailsLate));
        upgrade(world, "v1.14.3");
        let failed = world.operation_with("InstallFailed").await;
        world
            .types(&format!("kubectl delete talosoperation {}", failed.name()))
            .await;
        alerts(world, "NotRecovered").await;
        let reboot = format!("kubectl ichor reboot {canary} --allow-downtime");
        prints(world, &format!("kubectl ichor why {canary}"), 4, &[&reboot]).await;
        world.types(&format!("{reboot} -w")).await;
        world
            .types(&format!("kubectl ichor rollback {canary}"))
            .await;
        rolled_back(world).await;
    });
}

#[test]
fn a_rollback_is_refused_while_the_installer_runs() {
    on_workers(1, async |world| {
        let registry = world.sim.registry();
        registry.set_fault(BAD, Some(ImageFault::InstallerHangs));
        upgrade(world, BAD);
        world
            .until(20, "the installer runs", || {
                !world.calls("Upgrade").is_empty()
            })
            .await;
        let rollback = format!("kubectl ichor rollback {}", world.calls("Upgrade")[0]);
        prints(world, &rollback, 3, &["installer is still running"]).await;
        registry.set_fault(BAD, None);
        world.settle().await;
    });
}

#[test]
fn the_undo_of_a_live_change_reaches_every_machine_while_its_health_check_fails() {
    for is_removal in [false, true] {
        on_workers(2, async |world| {
            let set = |is_present: bool| {
                if is_present {
                    world.create_patch(
                        "late",
                        "worker",
                        &json!({"machine": {"sysctls": {"user.late": "1"}}}),
                    );
                } else {
                    delete(world, PATCH, "late");
                }
                world.until(10, "both workers have the change", move || {
                    configured_with(world, "user.late") == 2 * usize::from(is_present)
                })
            };
            set_check(world, true);
            if is_removal {
                set(true).await;
                clock::minutes(7).await;
            }
            set(!is_removal).await;
            set_check(world, false);
            alerts(world, "NotRecovered").await;
            set(is_removal).await;
            set_check(world, true);
            clears(world).await;
        });
    }
}

#[test]
fn edits_of_a_damaging_value_reach_only_the_machines_that_had_it() {
    on_workers(3, async |world| {
        let patch = |value: &str| json!({"machine": {"sysctls": {"user.tuned": value}}});
        let set = |value: &'static str, machines: usize| {
            let target = json!({"machines": &["worker-1", "worker-2", "worker-3"][..machines]});
            world.edit(
                PATCH,
                "tuned",
                json!({"spec": {"patch": patch(value).to_string(), "target": target}}),
            );
            world.until(10, "the value is applied", move || {
                configured_with(world, value) >= 2
            })
        };
        set_check(world, true);
        world.create_patch("tuned", "worker-1", &patch("original"));
        set("original", 2).await;
        clock::minutes(7).await;
        set("harmful", 2).await;
        set_check(world, false);
        alerts(world, "NotRecovered").await;
        for value in ["guessed", "harmful", "original"] {
            set(value, 3).await;
            clock::minutes(2).await;
            assert_eq!(configured_with(world, value), 2);
        }
        set_check(world, true);
        world.settle().await;
        assert_eq!(configured_with(world, "original"), 3);
    });
}

#[test]
fn an_undo_neither_splits_its_patch_nor_delays_a_live_change() {
    on_workers(2, async |world| {
        let file = json!({"path": "/var/BOOT_joint", "op": "create", "content": "1"});
        let env =
            |value: &str| json!({"machine": {"files": [file], "env": {"BOOT_edited": value}}});
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        world.create_patch("joint", "worker-1", &env("good"));
        world.settle().await;
        clock::minutes(7).await;
        world.faults().network_fails_with = Some("harmful");
        let edit = |value| {
            world.edit(
                PATCH,
                "joint",
                json!({"spec": {"patch": env(value).to_string()}}),
            );
        };
        edit("harmful");
        alerts(world, "NotRecovered").await;
        world.edit_cluster(json!({"configuration": {"reboots": "Manual"}}));
        edit("good");
        world.create_patch(
            "live",
            "worker-1",
            &json!({"machine": {"sysctls": {"user.live": "1"}}}),
        );
        clock::minutes(5).await;
        let worker = world.machine("worker-1");
        assert!(
            worker.active_config().contains("user.live") && !worker.config().contains("harmful")
        );
        delete(world, PATCH, "joint");
        clock::minutes(5).await;
        assert!(!worker.config().contains("BOOT_"));
    });
}
