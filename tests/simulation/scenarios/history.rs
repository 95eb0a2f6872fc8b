//! `status` and `history` tell what runs, what is next and what happened.

use std::time::Duration;

use serde_json::{Value, json};

use super::steps::{
    assert_mentions, break_network, crash_agents, delete, end_request_faults, fail_requests,
    on_workers, prints,
};
use super::undo::{last_upgrade, undo_last};
use super::{closed_window, scenario_with};
use crate::api::resources::{CLUSTER, EVENT, HISTORY, MACHINE, OPERATION, PATCH};
use crate::api::{RequestFault, items, text};
use crate::cases::procedures::{join, reboot, remove};
use crate::clock;
use crate::world::{Topology, World};

fn patch(world: &World) {
    let patch = json!({"machine": {"kubelet": {"extraArgs": {"max-open-files": "424242"}}}});
    world.create(
        PATCH,
        "tuning",
        json!({"target": {"selector": {"matchExpressions": [{"key": "spared", "operator": "DoesNotExist"}]}}, "patch": patch.to_string()}),
    );
}

async fn recorded(world: &World) -> Vec<String> {
    clock::minutes(2).await;
    let history = world.object(HISTORY, "demo").unwrap();
    assert!(!history["status"].to_string().contains("424242"));
    let changes = items(&history["status"]["changes"]).iter();
    changes
        .map(|own| format!("{} {}", text(&own["type"]), text(&own["result"])))
        .collect()
}

async fn listed(world: &World, arguments: &str) -> Vec<String> {
    let output = world
        .run_command(&format!("kubectl ichor history -o json {arguments}"))
        .await;
    let entries: Vec<Value> = serde_json::from_str(&output.stdout).unwrap();
    let changes = entries.iter().filter(|own| own["type"] != "EtcdSnapshot");
    changes
        .map(|own| format!("{} {}", text(&own["type"]), text(&own["state"])))
        .collect()
}

/// Checks that the output fits above the next prompt, and returns it without its layout.
async fn on_one_screen(world: &World, arguments: &str, parts: &[&str]) -> String {
    let screen = world.screen(arguments).await;
    assert!(
        screen.lines().count() < 24 && screen.lines().all(|line| line.len() <= 80),
        "{screen}"
    );
    let words = screen.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_mentions(&words, parts);
    words
}

#[test]
fn a_bad_night_fits_one_screen_and_outlives_its_objects() {
    for topology in Topology::ALL {
        let wait = Duration::from_mins(5);
        scenario_with(
            topology,
            |_, settings| settings.daemon_set_wait = wait,
            async |world| {
                on_one_screen(
                    world,
                    "status",
                    &[
                        "Versions: Talos v1.14.1, Kubernetes",
                        "Next: nothing",
                        "Last: no change",
                        "Backups:",
                    ],
                )
                .await;
                patch(world);
                world.settle().await;
                clock::minutes(10).await;
                break_network(world, Some("v1.14.2"));
                world.types("kubectl ichor upgrade --talos v1.14.2").await;
                // A loss needs action after ten minutes, or when the upgrade pauses for the loss.
                for (reason, state) in [
                    ("AwaitingDaemonSets", "Waiting"),
                    ("DaemonSetNotReady", "Needs action"),
                ] {
                    let operation = world.operation_with(reason).await;
                    clock::minutes(3).await;
                    if topology != Topology::Single {
                        prints(world, "kubectl ichor plan upgrade", 4, &["has stopped"]).await;
                    }
                    let status = on_one_screen(
                        world,
                        "status",
                        &[&format!("{state}:"), "Last: patch tuning", "ichor undo"],
                    )
                    .await;
                    assert_eq!(
                        status.matches("DaemonSet kube-system/cni").count(),
                        1,
                        "{status}"
                    );
                    assert_eq!(status.contains("STATE TALOS"), topology != Topology::Single);
                    let canary = &world.calls("Upgrade")[0];
                    on_one_screen(
                        world,
                        &format!("status {canary}"),
                        &["kube-system/cni", "ichor undo"],
                    )
                    .await;
                    let progress = world
                        .screen(&format!("status top/{}", operation.name()))
                        .await;
                    let (state, verdict) = match state {
                        "Waiting" => ("Running", "upgrade running"),
                        _ => (state, "upgrade needs action"),
                    };
                    assert_mentions(&progress, &[verdict, &format!("  {state}  ")]);
                    on_one_screen(
                        world,
                        "history",
                        &[&format!("Talos v1.14.1 to v1.14.2 {state} 0/")],
                    )
                    .await;
                }
                assert_eq!(
                    listed(world, "").await,
                    ["Upgrade NeedsAction", "Patch Done"]
                );
                world
                    .screen(&format!("undo {} -w", last_upgrade(world)))
                    .await;
                clock::minutes(10).await;

                let canary = &world.calls("Upgrade")[0];
                let story = [
                    "patch tuning Done",
                    "Talos v1.14.1 to v1.14.2 Done (canceled) 0/",
                    &format!("DaemonSetNotReady on {canary}:"),
                    "kube-system/cni",
                    "canceled by",
                    "rollback v1.14.2 to v1.14.1 Done 1/1",
                ];
                on_one_screen(world, "history --since 12h", &story).await;
                let written = world.api.last_write(HISTORY);
                for resource in [OPERATION, EVENT] {
                    for object in world.api.list(resource) {
                        world.api.delete(resource, &object, false);
                    }
                }
                world.edit(CLUSTER, "demo", json!({"status": {"audit": null, "canceledRollouts": null, "upgrade": {"history": null}}}));
                crash_agents(world);
                clock::minutes(20).await;
                on_one_screen(world, "history --since 12h", &story).await;
                assert_eq!(world.api.last_write(HISTORY), written);
                assert_eq!(listed(world, "--since 20m").await, [""; 0]);
                assert_eq!(
                    listed(world, "tcp/tuning --context viewer").await,
                    ["Patch Done"]
                );
                assert_eq!(
                    listed(world, canary).await,
                    ["Rollback Done", "Upgrade Done", "Patch Done"]
                );
            },
        );
    }
}

#[test]
fn each_change_is_recorded_once_although_every_response_is_lost() {
    super::scenario(Topology::Dedicated, async |world| {
        let lost = fail_requests(
            world,
            &["PUT .*/taloshistories/"],
            RequestFault::StatusAfterEffect(500),
            usize::MAX,
        );
        patch(world);
        world.settle().await;
        reboot(world, "reboot", "cp-1");
        world.settle().await;
        join(world, "worker-4").await;
        world.settle().await;
        crash_agents(world);
        remove(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        delete(world, PATCH, "tuning");
        // The reset leaves too few workers for the database, which would block the deletion.
        clock::minutes(30).await;
        world.types("kubectl ichor reset worker-2").await;
        clock::minutes(15).await;
        world.screen("history").await;
        assert_eq!(
            recorded(world).await,
            [
                "Patch Complete",
                "Reboot Complete",
                "Join Complete",
                "Removal Wiped",
                "PatchDeletion Complete",
                "Reset Wiped"
            ]
        );
        assert_eq!(listed(world, "").await.len(), 6);
        assert_eq!(
            listed(world, "worker-1").await,
            ["Removal Done", "Patch Done"]
        );
        assert!(lost() > 0);
        let owner = &world.object(HISTORY, "demo").unwrap()["metadata"]["ownerReferences"][0];
        assert_eq!(owner["uid"], world.cluster().uid());
    });
}

#[test]
fn work_and_its_views_do_not_need_the_history() {
    for code in [403, 404, 500] {
        on_workers(2, async |world| {
            let failed = fail_requests(
                world,
                &["/taloshistories"],
                RequestFault::Status(code),
                usize::MAX,
            );
            if let Some(history) = world.object(HISTORY, "demo") {
                world.api.delete(HISTORY, &history, false);
            }
            patch(world);
            world.settle().await;
            world
                .types("kubectl ichor upgrade --talos v1.14.2 -w")
                .await;
            prints(
                world,
                "kubectl ichor history",
                0,
                &["patch tuning", "Talos v1.14.1 to v1.14.2"],
            )
            .await;
            on_one_screen(
                world,
                "status",
                &["Last: Talos v1.14.1 to v1.14.2 on 3 machines"],
            )
            .await;
            assert!(failed() > 0 && world.object(HISTORY, "demo").is_none());
            end_request_faults(world);
            assert_eq!(
                recorded(world).await,
                ["Patch Complete", "TalosUpgrade Complete"]
            );
        });
    }
}

#[test]
fn work_that_waits_for_a_window_shows_its_start() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "backup": null}));
        clock::minutes(1).await;
        on_one_screen(
            world,
            "status",
            &["nothing planned; window opens", "03:00 UTC", "Backups: off"],
        )
        .await;
        prints(
            world,
            "kubectl ichor upgrade --talos v1.14.2",
            0,
            &["-07-01 03:00 UTC"],
        )
        .await;
        clock::minutes(2).await;
        patch(world);
        clock::minutes(5).await;
        on_one_screen(
            world,
            "status",
            &[
                "upgrade waiting",
                "Next: patch tuning,",
                "Talos v1.14.1 to v1.14.2, 3 reboots,",
                "03:00 UTC",
            ],
        )
        .await;
        on_one_screen(
            world,
            "history",
            &[
                "patch tuning Waiting 0/3",
                "v1.14.2 Waiting 0/3",
                "WindowClosed",
            ],
        )
        .await;
    });
}

#[test]
fn a_watch_that_outlasts_its_upgrade_shows_the_versions_of_the_rollback() {
    super::scenario(Topology::AllPurpose, async |world| {
        world.types("kubectl ichor upgrade --talos v1.14.2").await;
        world.settle().await;
        break_network(world, Some("v1.14.3"));
        let undo = async {
            world.operation_with("AwaitingDaemonSets").await;
            clock::minutes(3).await;
            world.types(&undo_last(world)).await;
        };
        world.types("kubectl ichor upgrade --talos v1.14.3").await;
        let shown = ["rollback requested", "Talos v1.14.3 to v1.14.2"];
        tokio::join!(prints(world, "kubectl ichor upgrade -w", 0, &shown), undo);
    });
}

#[test]
fn a_watch_reports_a_loss_before_the_upgrade_pauses() {
    scenario_with(
        Topology::AllPurpose,
        |_, settings| settings.daemon_set_wait = Duration::from_mins(5),
        async |world| {
            break_network(world, Some("v1.14.2"));
            let screen = world.screen("upgrade --talos v1.14.2 -w").await;
            let frames: Vec<_> = screen
                .split("\x1b[J")
                .filter(|frame| frame.contains("NotRecovered"))
                .collect();
            assert!(frames.len() > 1, "{screen}");
            // The upgrade pauses before the loss alone would need action.
            for frame in frames {
                assert_mentions(frame, &["upgrade running", "kubectl ichor undo"]);
            }
            assert_mentions(&screen, &["upgrade needs action", "DaemonSetNotReady"]);
        },
    );
}
