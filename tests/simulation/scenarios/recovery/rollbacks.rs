//! An upgrade does not block its own rollback.

use serde_json::json;

use super::containment::damage;
use super::{BAD, GOOD, kubelet, rolled_back, upgrade};
use crate::api::resources::OPERATION;
use crate::clock;
use crate::scenarios::steps::{break_network, on_workers, prints, without_workers};

#[test]
fn a_rollback_does_not_wait_for_the_pods_that_the_upgrade_awaits() {
    without_workers(async |world| {
        break_network(world, Some(BAD));
        upgrade(world, BAD);
        let operation = world.operation_with("AwaitingDaemonSets").await;
        let [canary] = world.calls("Upgrade").try_into().unwrap();
        world
            .types(&format!(
                "kubectl ichor resume {} --skip {canary}",
                operation.name()
            ))
            .await;
        world
            .until(10, "a second machine is upgraded", || {
                world.calls("Upgrade").len() == 2
            })
            .await;
        world.operation_with("AwaitingDaemonSets").await;
        world.types("kubectl ichor rollback --all").await;
        rolled_back(world).await;
        assert_eq!(world.calls("Upgrade").len(), 4);
    });
}

#[test]
fn a_rollback_passes_the_loss_that_the_upgrade_caused_on_another_machine() {
    on_workers(2, async |world| {
        world.faults().spares_control_planes = true;
        world.faults().pressure_on = Some(BAD);
        upgrade(world, BAD);
        world.operation_with("NotRecovered").await;
        world.types("kubectl ichor rollback cp-1").await;
        world
            .until(10, "cp-1 is rolled back", || {
                world.machine("cp-1").system().version == GOOD
            })
            .await;
    });
}

#[test]
fn a_rollback_of_a_healthy_machine_waits_for_the_loss_of_another_change() {
    on_workers(2, async |world| {
        upgrade(world, BAD);
        world.settle().await;
        clock::minutes(7).await;
        damage(world, "worker-1", "max-pods", &kubelet("max-pods")).await;
        world.types("kubectl ichor rollback worker-2").await;
        world.operation_with("NotRecovered").await;
    });
}

#[test]
fn a_rollback_pauses_a_requested_upgrade() {
    on_workers(2, async |world| {
        break_network(world, Some(BAD));
        world.create(
            OPERATION,
            "up",
            json!({"upgrade": {"talos": BAD, "target": {"role": "worker"}}}),
        );
        world.operation_with("AwaitingDaemonSets").await;
        world.types("kubectl ichor rollback worker-1").await;
        clock::minutes(12).await;
        assert_eq!(world.calls("Upgrade"), ["worker-1"; 2]);
        assert_eq!(
            world.object(OPERATION, "up").unwrap()["status"]["phase"],
            "Paused"
        );
        prints(world, "kubectl ichor why", 4, &["was rolled back"]).await;
        break_network(world, None);
        world.types("kubectl ichor resume up").await;
        assert!(world.end_of("up").await.starts_with("Complete"));
    });
}

#[test]
fn a_rollback_pauses_a_requested_upgrade_that_shows_no_damage() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"rollout": {"delay": "5m"}}));
        world.create(
            OPERATION,
            "up",
            json!({"upgrade": {"talos": BAD, "target": {"role": "worker"}}}),
        );
        world.operation_with("Delay").await;
        world.types("kubectl ichor rollback worker-1").await;
        clock::minutes(12).await;
        assert_eq!(world.calls("Upgrade"), ["worker-1"; 2]);
        prints(world, "kubectl ichor why", 0, &["rolls back"]).await;
    });
}

#[test]
fn a_rollback_of_damaged_machines_keeps_the_delay_even_if_it_fixes_no_pod() {
    for is_fixed in [true, false] {
        on_workers(2, async |world| {
            world.create(
                OPERATION,
                "up",
                json!({"upgrade": {"talos": BAD, "target": {"role": "worker"}}}),
            );
            world.end_of("up").await;
            break_network(world, Some(BAD));
            world.faults().network_fails_with = (!is_fixed).then_some("machine:");
            world.edit_cluster(json!({"rollout": {"delay": "7m"}}));
            clock::minutes(2).await;
            world.types("kubectl ichor rollback --all").await;
            clock::minutes(7).await;
            assert_eq!(world.calls("Upgrade").len(), 3);
            world
                .until(3, "the second machine follows", || {
                    world.calls("Upgrade").len() == 4
                })
                .await;
        });
    }
}
