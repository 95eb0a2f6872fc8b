//! The plan, the progress and the summary cover a whole upgrade.

use serde_json::{Value, json};

use super::gates::longhorn;
use super::operations::reboot_all;
use super::scenario;
use super::steps::{assert_mentions, free, on_workers, prints, protect};
use crate::api::resources::{CLUSTER, NODE};
use crate::clock;
use crate::world::{Topology, World};

fn percentages(output: &str) -> Vec<usize> {
    let pattern = regex::Regex::new(r"(\d+)%").unwrap();
    pattern
        .captures_iter(output)
        .map(|found| found[1].parse().unwrap())
        .collect()
}

#[test]
fn one_bar_covers_talos_and_kubernetes_and_the_next_plan_has_an_estimate() {
    for (topology, machines) in [(Topology::Single, 1), (Topology::AllPurpose, 3)] {
        scenario(topology, async |world| {
            let plan = async || {
                let output = world
                    .run_command("kubectl ichor plan upgrade --talos v1.14.3 -o json")
                    .await;
                serde_json::from_str::<Value>(&output.stdout).unwrap()
            };
            assert_eq!(plan().await["estimatedSeconds"], Value::Null);
            world.edit_cluster(
                json!({"talos": {"version": "v1.14.2"}, "kubernetes": {"version": "v1.37.0"}}),
            );
            // Unlike a watch, `status` remembers nothing.
            let poll = async {
                let mut all = String::new();
                while world.cluster().reason("UpToDate") != "VersionsMatch" {
                    all += &world.run_quietly("kubectl ichor status").await.stdout;
                    clock::seconds(7).await;
                }
                all
            };
            let (screen, log, polled) = tokio::join!(
                world.screen("upgrade -w"),
                world.types("kubectl ichor upgrade -w"),
                poll
            );
            for output in [&screen, &log, &polled] {
                let mut seen = percentages(output);
                seen.dedup();
                assert!(seen.is_sorted() && seen.len() > machines, "{seen:?}");
            }
            let summary = [
                "upgrade done after",
                "Talos v1.14.1 to v1.14.2,",
                "v1.36.3 to",
                "v1.37.0",
            ];
            assert_mentions(
                screen.rsplit("\x1b[J").next().unwrap(),
                &[&summary[..], &["100%", "cp-1"]].concat(),
            );
            assert_mentions(&log, &summary);
            for step in ["Talos v1.14.2", "API server v1.37.0", "kubelet v1.37.0"] {
                assert_eq!(
                    log.matches(&format!("{step} done")).count(),
                    machines,
                    "{log}"
                );
            }

            clock::minutes(10).await;
            let (estimate, began) = (
                plan().await["estimatedSeconds"].as_u64().unwrap(),
                clock::elapsed(),
            );
            prints(
                world,
                "kubectl ichor upgrade --talos v1.14.3 -w",
                0,
                &["Start: now", "Duration: about"],
            )
            .await;
            let took = clock::elapsed().saturating_sub(began).as_secs();
            assert!(estimate.abs_diff(took) <= took / 2, "{estimate} for {took}");
        });
    }
}

#[test]
fn a_skipped_machine_is_not_done() {
    on_workers(2, async |world| {
        protect(world, "worker-2").await;
        reboot_all(world, "roll", &["worker-1", "worker-2"]);
        let skip = async {
            world.operation_with("DrainFailed").await;
            clock::minutes(3).await;
            prints(world, "kubectl ichor status", 0, &["Cordoned", "50%"]).await;
            world.types("kubectl ichor resume --skip worker-2").await;
        };
        let (log, ()) = tokio::join!(world.types("kubectl ichor status top/roll -w"), skip);
        assert_mentions(
            &log,
            &[
                "worker-1: reboot done in",
                "budget-worker-2",
                "1 of 2 machines done, skipped worker-2",
            ],
        );
        assert_eq!(percentages(&log).last(), Some(&50));
    });
}

#[test]
fn the_plan_of_an_upgrade_stops_where_the_agent_does() {
    for reason in ["DrainFailed", "LastWorker", "StorageRecovering"] {
        let test = async |world: &World| {
            const PLAN: &str = "kubectl ichor plan upgrade --talos v1.14.2";
            match reason {
                "DrainFailed" => protect(world, "worker-1").await,
                "StorageRecovering" => longhorn(world, "db", "degraded"),
                _ => {
                    for name in ["worker-2", "worker-3"] {
                        world.edit(NODE, name, json!({"spec": {"unschedulable": true}}));
                    }
                }
            }
            clock::minutes(2).await;
            prints(world, PLAN, 4, &["cannot finish", reason]).await;
            if reason != "LastWorker" {
                prints(
                    world,
                    &format!("{PLAN} --context viewer"),
                    0,
                    &["Not checked: pods", "Not checked: replicated storage"],
                )
                .await;
            }
            prints(world, "kubectl ichor upgrade --talos v1.14.2", 0, &[reason]).await;
            world.operation_with(reason).await;
            match reason {
                "DrainFailed" => free(world, "worker-1"),
                "StorageRecovering" => world.annotate(
                    CLUSTER,
                    "demo",
                    ichor_api::names::IGNORE_STORAGE,
                    "default/db",
                ),
                _ => {
                    for name in ["worker-2", "worker-3"] {
                        world.edit(NODE, name, json!({"spec": {"unschedulable": null}}));
                    }
                }
            }

            world.up_to_date("VersionsMatch").await;
            // Until the last drain has been judged, refused pods could block the next release.
            clock::minutes(7).await;
            let next = world
                .types("kubectl ichor plan upgrade --talos v1.14.3")
                .await;
            assert!(!next.contains("Not checked"), "{next}");
        };
        scenario(Topology::Dedicated, test);
    }
}

#[test]
fn a_new_talos_release_does_not_count_the_previous_kubernetes_upgrade() {
    scenario(Topology::AllPurpose, async |world| {
        world
            .types("kubectl ichor upgrade --kubernetes v1.36.4 -w")
            .await;
        prints(
            world,
            "kubectl ichor upgrade --talos v1.14.2 -w",
            0,
            &["(3 of 3 machines done)"],
        )
        .await;
    });
}
