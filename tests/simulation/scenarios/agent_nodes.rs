//! Reboots and shutdowns of the machines on which the agent runs.

use ichor_api::names;
use serde_json::{Value, json};

use super::operations::{
    cancel, most_cordoned, next_operation, rebooted, until_complete, until_message, until_reason,
};
use super::steps::{
    assert_mentions, assert_unchanged, changes, cordoned, fail_requests, is_cordoned, on_workers,
    pods_of, prints, protect, voters, without_workers,
};
use crate::api::RequestFault;
use crate::api::resources::{NODE, OPERATION, POD};
use crate::cases::procedures::reboot;
use crate::clock;
use crate::world::World;

#[test]
fn the_only_node_is_rebooted_without_a_cordon_or_drain() {
    on_workers(0, async |world| {
        world.edit_cluster(json!({"rollout": null}));
        protect(world, "cp-1").await;
        let writes = fail_requests(
            world,
            &["^(PATCH|PUT|POST) .*/(nodes/|eviction)"],
            RequestFault::Status(500),
            1,
        );
        world.run_command("kubectl ichor reboot cp-1 --queue").await;
        clock::seconds(10).await;
        prints(world, "kubectl ichor why", 4, &["--allow-downtime"]).await;
        cancel(world, &next_operation(world).await).await;
        world.types("kubectl ichor reboot cp-1 --override -w").await;
        assert_eq!(changes(world), ["Reboot of cp-1"]);
        assert_eq!(writes(), 0);
        assert_mentions(&world.events("APIDowntime").concat(), &["talosctl"]);
    });
}

#[test]
fn the_only_node_is_shut_down_once_and_resumes_when_powered_on() {
    on_workers(0, async |world| {
        tokio::join!(
            world.types("kubectl ichor shutdown cp-1 --override -w"),
            async {
                world
                    .until(5, "cp-1 is off", || !world.machine("cp-1").now().powered)
                    .await;
                world.restore_power("cp-1").await;
            }
        );
        clock::minutes(2).await;
        assert_eq!(changes(world), ["Shutdown of cp-1"]);
        assert!(!is_cordoned(world, "cp-1"));
    });
}

#[test]
fn a_reboot_waits_for_the_api_servers_of_the_other_control_planes() {
    without_workers(async |world| {
        world.machine("cp-2").hold_api_server(true);
        reboot(world, "reboot", "cp-3");
        until_reason(world, "reboot", "OtherMayLeave").await;
        assert_unchanged(world);
        // A machine whose own API server is down may be rebooted to repair it.
        world.machine("cp-3").hold_api_server(true);
        until_message(
            world,
            "reboot",
            "waiting for the control plane's static pods",
        )
        .await;
        world.machine("cp-3").hold_api_server(false);
        until_complete(world, "reboot").await;
    });
}

fn taint_others(world: &World, taints: Value) {
    for name in ["cp-2", "cp-3"] {
        world.edit(NODE, name, json!({"spec": {"taints": taints}}));
    }
}

fn agents_on_first(world: &World) -> usize {
    let pods = pods_of(world, names::AGENT_APP).into_iter();
    pods.filter(|pod| pod["spec"]["nodeName"] == "cp-1" && world.agents.is_running(pod.uid()))
        .count()
}

/// Recreates both replicas on `cp-1`, and leaves the other Nodes tainted.
async fn confine_agents(world: &World) {
    taint_others(world, json!([{"key": "reserved", "effect": "NoSchedule"}]));
    for pod in pods_of(world, names::AGENT_APP) {
        world.api.delete(POD, &pod, false);
    }
    clock::minutes(1).await;
    assert_eq!(agents_on_first(world), 2);
}

#[test]
fn both_replicas_leave_a_node_before_it_shuts_down() {
    without_workers(async |world| {
        confine_agents(world).await;
        world.create(
            OPERATION,
            "off",
            json!({"node": {"machineRef": {"name": "cp-1"}, "action": "Shutdown"}}),
        );
        until_reason(world, "off", "DrainFailed").await;
        assert_eq!(world.calls("Shutdown"), [""; 0]);
        taint_others(world, Value::Null);
        world.reach("call-Shutdown", "cp-1").await;
        assert_eq!(agents_on_first(world), 0);
        until_complete(world, "off").await;
        world.restore_power("cp-1").await;
        cordoned(world, "cp-1", false).await;
    });
}

#[test]
fn the_only_node_that_can_run_the_agent_is_schedulable_after_its_reboot() {
    without_workers(async |world| {
        confine_agents(world).await;
        world.types("kubectl ichor reboot cp-1 -w").await;
        assert_eq!(rebooted(world), ["cp-1"]);
        world
            .until(2, "both agents run", || agents_on_first(world) == 2)
            .await;
    });
}

#[test]
fn three_all_purpose_nodes_reboot_one_at_a_time() {
    without_workers(async |world| {
        world.edit_cluster(json!({"workers": {"maxUnavailable": 3}}));
        world.types("kubectl ichor reboot --all -w").await;
        assert_eq!(rebooted(world), voters(world));
        assert_eq!(most_cordoned(world), 1);
        world.settle().await;
    });
}
