//! How soon a rollout continues with the default durations, and what it reads while it waits.

use std::time::Duration;

use ichor_agent::Settings;
use serde_json::{Value, json};

use super::operations::{until_complete, until_reason};
use super::steps::{end_request_faults, fail_requests, free, is_cordoned, protect};
use super::{closed_window, scenario, scenario_with};
use crate::api::resources::{DAEMON_SET, MACHINE, NODE, OPERATION, POD};
use crate::api::{RequestFault, items, text};
use crate::cases::procedures::reboot;
use crate::clock;
use crate::world::Topology::{self, Dedicated, Single};
use crate::world::{World, workload};

/// The longest time between a condition and the step that waits for it.
const PROMPT: Duration = Duration::from_secs(3);

/// Unlike [`scenario`], keeps the default polling interval.
fn with_defaults(topology: Topology, test: impl AsyncFnOnce(&World) + Send) {
    scenario_with(
        topology,
        |_, settings| *settings = Settings::default(),
        test,
    );
}

/// Waits for `holds`, and returns how long that took.
async fn time_until(holds: impl Fn() -> bool) -> Duration {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let began = tokio::time::Instant::now();
    let limit = Duration::from_mins(2);
    tokio::time::timeout(limit, wait).await.unwrap();
    began.elapsed()
}

async fn assert_within(limit: Duration, holds: impl Fn() -> bool) {
    let gap = time_until(holds).await;
    assert!(gap <= limit, "the next step began after {gap:?}");
}

fn upgrades() -> [Value; 2] {
    [
        json!({"talos": {"version": "v1.14.2"}}),
        json!({"kubernetes": {"version": "v1.36.4"}}),
    ]
}

fn has_left_the_window_gate(world: &World, name: &str) -> bool {
    world.object(OPERATION, name).unwrap().reason("Progressing") != "WindowClosed"
}

#[test]
fn upgrade_continues_when_its_window_opens() {
    for (topology, upgrade) in [Single, Dedicated].into_iter().zip(upgrades()) {
        with_defaults(topology, async |world| {
            // The simulation begins at midnight.
            let window = json!({"schedule": "10 0 * * *", "duration": "1h"});
            world.edit_cluster(json!({"rollout": {"windows": [window]}}));
            world.edit_cluster(upgrade);
            let waiting = world.operation_with("WindowClosed").await;
            tokio::time::sleep(Duration::from_mins(10).saturating_sub(clock::elapsed())).await;
            assert_within(PROMPT, || has_left_the_window_gate(world, waiting.name())).await;
        });
    }
}

#[test]
fn upgrade_continues_when_its_window_is_removed() {
    with_defaults(Dedicated, async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        let waiting = world.operation_with("WindowClosed").await;
        clock::seconds(10).await;
        world.edit_cluster(json!({"rollout": {"windows": null}}));
        assert_within(PROMPT, || has_left_the_window_gate(world, waiting.name())).await;
    });
}

fn is_second_cordoned(world: &World) -> bool {
    world.object(NODE, "cp-2").unwrap()["spec"]["unschedulable"] == true
}

/// Reboots cp-1 and then cp-2. Returns when cp-1 starts its static pods, for which cp-2 has waited.
async fn reboot_with_slow_static_pods(world: &World) {
    world.machine("cp-1").hold_static_pods(true);
    let target = json!({"machines": ["cp-1", "cp-2"]});
    world.create(OPERATION, "roll", json!({"reboot": {"target": target}}));
    world.reach("call-Reboot", "cp-1").await;
    // Longer than the engine's limit on consecutive passes.
    clock::seconds(105).await;
    assert!(!is_second_cordoned(world));
    world.machine("cp-1").hold_static_pods(false);
}

#[test]
fn next_control_plane_does_not_wait_for_talos_to_copy_the_pod_status() {
    with_defaults(Dedicated, async |world| {
        let mirror = |program: &str| {
            world
                .api
                .get(POD, "kube-system", &format!("{program}-cp-1"))
                .unwrap()
        };
        for program in ["kube-controller-manager", "kube-scheduler"] {
            let metadata = json!({
                "name": format!("{program}-cp-1"), "labels": {"tier": "control-plane"},
                "annotations": {"kubernetes.io/config.mirror": "static"},
            });
            let spec = json!({"nodeName": "cp-1", "containers": [{"name": program}]});
            world.api.create(
                POD,
                "kube-system",
                json!({"metadata": metadata, "spec": spec}),
            );
        }
        clock::minutes(5).await;
        world
            .machine("cp-1")
            .delay_pod_status(Duration::from_mins(4));
        reboot_with_slow_static_pods(world).await;
        time_until(|| mirror("kube-controller-manager").is_ready()).await;
        assert_within(PROMPT, || is_second_cordoned(world)).await;
        world.machine("cp-1").delay_pod_status(Duration::ZERO);
    });
}

#[test]
fn next_control_plane_starts_when_the_static_pods_are_ready() {
    with_defaults(Dedicated, async |world| {
        reboot_with_slow_static_pods(world).await;
        let mirror = || world.api.get(POD, "kube-system", "kube-apiserver-cp-1");
        time_until(|| mirror().is_some_and(|pod| pod.is_ready())).await;
        assert_within(PROMPT, || is_second_cordoned(world)).await;
    });
}

#[test]
fn a_control_plane_accepts_pods_while_its_static_pods_start() {
    with_defaults(Dedicated, async |world| {
        reboot_with_slow_static_pods(world).await;
        assert!(!is_cordoned(world, "cp-1"));
        until_complete(world, "roll").await;
    });
}

#[test]
fn an_edit_starts_its_upgrade_after_a_conflict_on_the_status() {
    with_defaults(Dedicated, async |world| {
        clock::minutes(1).await;
        let status = ["^PUT .*/talosclusters/[^/]*/status"];
        let conflicts = fail_requests(world, &status, RequestFault::Status(409), usize::MAX);
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        // Other controllers write that status too, so a number of conflicts could miss the upgrade.
        clock::seconds(1).await;
        assert!(world.api.list(OPERATION).is_empty());
        assert!((1..20).contains(&conflicts()), "{}", conflicts());
        end_request_faults(world);
        assert_within(PROMPT, || !world.api.list(OPERATION).is_empty()).await;
    });
}

#[test]
fn the_agent_moves_while_the_last_evicted_pod_terminates() {
    // The two delays cannot both end just before the standby's next attempt to lead.
    for delay in [10, 12] {
        with_defaults(Topology::AllPurpose, async |world| {
            clock::seconds(delay).await;
            let leader = world.leader().unwrap();
            let node = text(&leader["spec"]["nodeName"]);
            let finalizers = |names: Value| json!({"metadata": {"finalizers": names}});
            protect(world, node).await;
            let slow = || world.object(POD, &format!("on-{node}")).unwrap();
            let finalizer = finalizers(json!(["example.com/slow"]));
            world.api.patch(POD, &slow(), &finalizer);
            reboot(world, "reboot", node);
            until_reason(world, "reboot", "DrainFailed").await;
            let is_leading = || world.leader().is_some_and(|pod| pod.uid() == leader.uid());
            assert!(is_leading(), "the agent moved for a blocked drain");

            free(world, node);
            time_until(|| !is_leading()).await;
            let vacancy = time_until(|| world.leader().is_some()).await;
            assert!(vacancy < Duration::from_secs(1), "{vacancy:?}");
            assert_within(PROMPT, || {
                let pods = world.pods_on(node);
                let mut staying = pods
                    .iter()
                    .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
                staying.all(|pod| pod.uid() != leader.uid())
            })
            .await;
            assert_eq!(world.calls("Reboot"), [""; 0]);
            world.api.patch(POD, &slow(), &finalizers(Value::Null));
            until_complete(world, "reboot").await;
        });
    }
}

#[test]
fn rollout_continues_when_an_unavailable_worker_is_ready() {
    with_defaults(Dedicated, async |world| {
        let is_ready = || world.object(NODE, "worker-2").unwrap().is_ready();
        world.cut_power("worker-2").await;
        clock::minutes(3).await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        let waiting = world.operation_with("MaxUnavailable").await;

        world.restore_power("worker-2").await;
        time_until(is_ready).await;
        assert_within(PROMPT, || {
            let operation = world.object(OPERATION, waiting.name()).unwrap();
            operation.reason("Progressing") != "MaxUnavailable"
        })
        .await;
    });
}

#[test]
fn machine_finishes_when_its_slow_daemon_set_is_steady() {
    for topology in [Single, Dedicated] {
        with_defaults(topology, async |world| {
            let mut driver = workload("driver", None);
            driver["spec"]["template"]["metadata"]["annotations"] = json!({"broken-on": "v1.14.2"});
            world.api.create(DAEMON_SET, "default", driver);
            clock::seconds(10).await;
            world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
            let operation = world.operation_with("AwaitingDaemonSets").await;
            let first = text(&operation["status"]["machines"][0]["name"]);
            clock::minutes(10).await;

            for pod in world.pods_on(first) {
                let repair = json!({"metadata": {"annotations": {"broken-on": "none"}}});
                world.api.patch(POD, &pod, &repair);
            }
            time_until(|| world.pods_on(first).iter().all(|pod| pod.is_ready())).await;
            let limit = Settings::default().daemon_set_steady + PROMPT;
            assert_within(limit, || {
                let operation = world.object(OPERATION, operation.name()).unwrap();
                items(&operation["status"]["machines"])[0]["phase"] == "Complete"
            })
            .await;
        });
    }
}

#[test]
fn skip_reaches_a_machine_that_waits_for_its_daemon_set() {
    // The two delays cannot both end just before a full pass.
    for delay in [10, 25] {
        with_defaults(Dedicated, async |world| {
            let mut driver = workload("driver", None);
            driver["spec"]["template"]["metadata"]["annotations"] = json!({"broken-on": "v1.14.2"});
            world.api.create(DAEMON_SET, "default", driver);
            clock::seconds(10).await;
            world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
            let waiting = world.operation_with("AwaitingDaemonSets").await;
            let first = text(&waiting["status"]["machines"][0]["name"]);
            clock::seconds(delay).await;

            let operation = || world.object(OPERATION, waiting.name()).unwrap();
            let skip = json!({"metadata": {"annotations": {ichor_api::names::SKIP: first}}});
            world.api.patch(OPERATION, &operation(), &skip);
            assert_within(PROMPT, || {
                operation()["status"]["machines"][0]["phase"] == "Complete"
            })
            .await;
        });
    }
}

#[test]
fn waiting_for_a_window_lists_no_more_than_an_idle_cluster() {
    for upgrade in upgrades() {
        scenario(Dedicated, async |world| {
            let count_lists = async || {
                clock::minutes(1).await;
                let before = [NODE, MACHINE].map(|kind| world.api.lists(kind));
                clock::minutes(15).await;
                (
                    world.api.lists(NODE) - before[0],
                    world.api.lists(MACHINE) - before[1],
                )
            };
            world.edit_cluster(json!({"rollout": closed_window()}));
            let (idle_nodes, idle_machines) = count_lists().await;
            world.edit_cluster(upgrade);
            world.operation_with("WindowClosed").await;
            let (nodes, machines) = count_lists().await;
            assert_eq!(nodes, idle_nodes);
            // A periodic health check can fall just inside or outside either period.
            assert!(
                machines <= idle_machines + 10,
                "{machines}, {idle_machines}"
            );
        });
    }
}
