//! `plan` predicts the order and the gates of a rollout.

use serde_json::json;

use super::containment::damage;
use super::kubelet;
use crate::api::resources::MACHINE;
use crate::clock;
use crate::scenarios::alerts::set_check;
use crate::scenarios::operations::reboot_all;
use crate::scenarios::steps::{on_workers, planned, prints, run_pod, without_workers};

#[test]
fn the_primary_goes_last_with_every_selection() {
    on_workers(3, async |world| {
        let primary = json!({"metadata": {"labels": {"cnpg.io/instanceRole": "primary"}}});
        run_pod(world, "sql", "worker-1", primary).await;
        for name in ["worker-1", "worker-2", "worker-3"] {
            world.edit(
                MACHINE,
                name,
                json!({"metadata": {"labels": {"pool": "a"}}}),
            );
        }
        for selection in ["--role worker", "-l pool=a"] {
            world
                .check_planned_order(selection, json!({"role": "worker"}))
                .await;
        }
        world.types("kubectl ichor reboot -l pool=a").await;
        // The order changes with the primary, but the request is still the same.
        let replica = json!({"metadata": {"labels": {"cnpg.io/instanceRole": "replica"}}});
        world.edit(crate::api::resources::POD, "sql", replica);
        world.types("kubectl ichor reboot -l pool=a --queue").await;
        world.settle().await;
        assert_eq!(world.calls("Reboot"), ["worker-2", "worker-3", "worker-1"]);
    });
}

#[test]
fn the_plan_of_a_rollout_waits_at_the_same_gates_as_the_agent() {
    for reason in ["NotRecovered", "HealthCheckFailed", "MaxUnavailable"] {
        on_workers(3, async |world| {
            match reason {
                "NotRecovered" => {
                    damage(world, "worker-3", "max-pods", &kubelet("max-pods")).await;
                    world.edit(MACHINE, "worker-3", json!({"spec": {"approved": false}}));
                    prints(
                        world,
                        "kubectl ichor plan upgrade --talos v1.14.2",
                        4,
                        &["worker-3 to recover"],
                    )
                    .await;
                }
                "HealthCheckFailed" => set_check(world, false),
                _ => world.cut_power("worker-3").await,
            }
            clock::minutes(3).await;
            reboot_all(world, "roll", &["worker-1", "worker-2"]);
            world.operation_with(reason).await;
            world.check_blocked_plans().await;
        });
    }
}

#[test]
fn the_plan_waits_for_the_lock_of_the_machines_own_trial() {
    without_workers(async |world| {
        let patch = json!({"cluster": {"apiServer": {"extraArgs": {"v": "2"}}}});
        world.create_patch("api", "cp-2", &patch);
        world.reach("call-Trial", "cp-2").await;
        clock::seconds(20).await;
        let (code, lock) = planned(world, "reboot cp-2", "lock").await;
        assert!(code != 0 && lock["verdict"] != "Proceed", "{lock}");
    });
}
