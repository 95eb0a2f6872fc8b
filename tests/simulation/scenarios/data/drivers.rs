//! Storage that Ichor cannot inspect stops a wipe and an automatic rollout, until it is declared.

use serde_json::json;

use crate::api::resources::{MACHINE, NODE};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{assert_mentions, bind_volume, blocked, on_workers, prints};
use crate::world::World;

const LINSTOR: &str = "linstor.csi.linbit.com";

fn use_driver(world: &World, driver: &str) {
    bind_volume(
        world,
        json!({"csi": {"driver": driver, "volumeHandle": "stored"}}),
    );
}

async fn declare(world: &World, driver: &str, mode: &str) -> String {
    let patch = json!({"spec": {"storage": {"drivers": {driver: mode}}}});
    let line = format!("kubectl patch tcl demo --type=merge -p '{patch}'");
    world.run_command(&line).await.stderr
}

#[test]
fn an_unknown_driver_blocks_a_wipe_until_it_is_external_and_never_a_rollout() {
    on_workers(2, async |world| {
        use_driver(world, "csi.example.com");
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.up_to_date("VersionsMatch").await;
        let line = "csi.example.com: External";
        prints(world, "kubectl ichor plan remove worker-1", 4, &[line]).await;
        remove(world, "worker-1");
        let cause = blocked(world, "worker-1", "LocalData").await;
        assert_mentions(&cause, &["does not know where csi.example.com stores"]);
        assert_mentions(&world.follow_advice("LocalData").await, &["patch tcl"]);
        world.gone(MACHINE, "worker-1").await;
        let audit = &world.cluster()["status"]["audit"][0];
        assert_eq!(
            (&audit["action"], &audit["detail"]),
            (&json!("StorageDriversChanged"), &json!(line))
        );
    });
}

#[test]
fn an_automatic_rollout_waits_until_a_replicating_driver_is_health_checked() {
    on_workers(2, async |world| {
        use_driver(world, LINSTOR);
        assert_mentions(
            &declare(world, LINSTOR, "External").await,
            &["stores data on Nodes"],
        );
        assert_mentions(
            &declare(world, LINSTOR, "HealthChecked").await,
            &["spec.rollout.delay"],
        );
        let advice = [
            "linstor.csi.linbit.com: HealthChecked",
            "examples/health-checks",
        ];
        prints(
            world,
            "kubectl ichor plan upgrade --talos v1.14.2",
            4,
            &advice,
        )
        .await;
        assert_mentions(
            &world
                .run_command("kubectl ichor doctor --timeout=0 -o json")
                .await
                .stdout,
            &advice,
        );
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.operation_with("StorageUnknown").await;
        clock::minutes(5).await;
        assert_eq!(world.calls("Reboot"), [""; 0]);
        prints(world, "kubectl ichor why", 4, &advice).await;
        world.follow_advice("StorageUnknown").await;
        world
            .until(60, "all machines reboot", || {
                world.calls("Reboot").len() == 3
            })
            .await;
    });
}

#[test]
fn the_only_node_is_upgraded_with_a_replicating_driver() {
    on_workers(0, async |world| {
        use_driver(world, LINSTOR);
        world.edit_cluster(
            json!({"talos": {"version": "v1.14.2"}, "rollout": {"allowDowntime": true}}),
        );
        world.up_to_date("VersionsMatch").await;
    });
}

#[test]
fn a_single_reboot_waits_for_the_health_checks_that_stand_in_for_storage() {
    on_workers(2, async |world| {
        let check =
            json!({"apiVersion": "v1", "kind": "Node", "expression": "!has(metadata.labels.lost)"});
        world.edit_cluster(json!({"rollout": {"healthChecks": [check]}}));
        let label = |value| {
            world.edit(
                NODE,
                "worker-1",
                json!({"metadata": {"labels": {"lost": value}}}),
            );
        };
        label(json!("quorum"));
        world.types("kubectl ichor reboot worker-2 -w").await;
        use_driver(world, LINSTOR);
        world
            .types("kubectl ichor reboot worker-2 --wait-for-storage")
            .await;
        world.operation_with("HealthCheckFailed").await;
        clock::minutes(3).await;
        assert_eq!(world.calls("Reboot").len(), 1);
        label(json!(null));
        world
            .until(5, "the reboot is sent", || world.calls("Reboot").len() == 2)
            .await;
    });
}
