//! An upgrade that breaks the pod network must not reach every machine.

use std::time::Duration;

use serde_json::json;

use crate::api::resources::{DAEMON_SET, EVENT};
use crate::api::text;
use crate::scenarios::operations::until_reason;
use crate::scenarios::scenario_with;
use crate::scenarios::steps::{assert_mentions, break_network, cordoned, pods_of, unlocked};
use crate::world::Topology::AllPurpose;
use crate::world::World;

fn with_short_wait(test: impl AsyncFnOnce(&World) + Send) {
    scenario_with(
        AllPurpose,
        |_, settings| settings.daemon_set_wait = Duration::from_mins(6),
        test,
    );
}

#[test]
fn a_broken_network_pod_stops_the_upgrade_and_the_advised_rollback_repairs_it() {
    with_short_wait(async |world| {
        break_network(world, Some("v1.14.2"));
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        let upgrade = world.operation_with("AwaitingDaemonSets").await;
        let first = world.calls("Upgrade").remove(0);
        cordoned(world, &first, false).await;
        unlocked(world).await;
        let paused = until_reason(world, upgrade.name(), "DaemonSetNotReady").await;
        assert_eq!(paused["status"]["phase"], "Paused");
        assert_mentions(
            text(&paused["status"]["message"]),
            &["the pod of DaemonSet kube-system/cni is not Ready"],
        );

        let why = world
            .run_command(&format!("kubectl ichor why {first}"))
            .await;
        assert_eq!(why.code, 4);
        world
            .types(
                why.stdout
                    .lines()
                    .find(|line| line.contains("ichor undo"))
                    .unwrap(),
            )
            .await;
        world
            .gone(crate::api::resources::OPERATION, upgrade.name())
            .await;
        world
            .until(10, "the rollback has ended", || {
                world.unfinished_operations().is_empty()
            })
            .await;
        assert!(pods_of(world, "cni").iter().all(|pod| pod.is_ready()));
        assert_eq!(world.machine(&first).system().version, "v1.14.1");
        assert_eq!(world.calls("Upgrade"), [first.as_str(); 2]);
    });
}

#[test]
fn an_updated_daemon_set_is_excused_on_one_machine_and_stops_the_upgrade_on_the_second() {
    with_short_wait(async |world| {
        // Only the pods that are created after a reboot use this template.
        let metadata = json!({"labels": {"controller-revision-hash": "new"}, "annotations": {"broken-on": "v1.14.2"}});
        world.api.patch(
            DAEMON_SET,
            &world.api.list(DAEMON_SET)[0],
            &json!({"spec": {"template": {"metadata": metadata}}}),
        );
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        assert_eq!(
            world.operation_with("DaemonSetNotReady").await["status"]["phase"],
            "Paused"
        );
        let [first, _] = world.calls("Upgrade").try_into().unwrap();
        let mut warnings = world.api.list(EVENT);
        warnings.retain(|event| event["reason"] == "DaemonSetNotReady");
        assert!(
            warnings.last().unwrap().name().ends_with(&first),
            "{warnings:?}"
        );
    });
}

#[test]
fn an_outage_of_the_agent_does_not_make_a_healthy_pod_overdue() {
    with_short_wait(async |world| {
        let request = json!({"upgrade": {"talos": "v1.14.2"}});
        world.create(crate::api::resources::OPERATION, "up", request);
        world.operation_with("AwaitingDaemonSets").await;
        world.stop_agents();
        crate::clock::minutes(8).await;
        world.start_agents(crate::world::Resumed::BySamePod);
        world.settle().await;
        assert_eq!(world.calls("Upgrade").len(), 3);
        assert!(!world.journal().contains("DaemonSetNotReady"));
    });
}
