//! A change that damages a Ready Node stops at that machine, and no gate blocks its undo.

pub mod containment;
mod interference;
mod plans;
mod reverts;
mod rollbacks;
mod unstaging;

use std::time::Duration;

use ichor_fake_talos::installer::ImageFault;
use serde_json::{Value, json};

use super::alerts::{alerts, clears, set_check};
use super::steps::{
    bind_volume, break_network, crash_agents, create, delete, on_workers, pods_of, prints, protect,
    store,
};
use super::{closed_window, scenario_with};
use crate::api::resources::{
    DAEMON_SET, LONGHORN_REPLICA, LONGHORN_VOLUME, MACHINE, NODE, PATCH, POD,
};
use crate::api::text;
use crate::clock;
use crate::world::Topology::{AllPurpose, Single};
use crate::world::{Topology, World};

const GOOD: &str = "v1.14.1";
const BAD: &str = "v1.14.2";

/// Runs `test` with a health check on the pod network.
fn with_network_check(topology: Topology, test: impl AsyncFnOnce(&World) + Send) {
    scenario_with(
        topology,
        |options, settings| {
            options.spare = false;
            options.named.clear();
            settings.daemon_set_wait = Duration::from_mins(2);
        },
        async |world| {
            let check = json!({
                "apiVersion": "v1", "kind": "Pod", "selector": "app.kubernetes.io/name=cni",
                "expression": "status.conditions.exists(c, c.type == 'Ready' && c.status == 'True')",
            });
            world.edit_cluster(json!({"rollout": {"healthChecks": [check]}}));
            test(world).await;
        },
    );
}

fn upgrade(world: &World, version: &str) {
    world.edit_cluster(json!({"talos": {"version": version}}));
}

fn kubelet(flag: &str) -> Value {
    json!({"machine": {"kubelet": {"extraArgs": {flag: "99"}}}})
}

fn broken_pods(world: &World) -> usize {
    let pods = pods_of(world, "cni");
    pods.iter().filter(|pod| !pod.is_ready()).count()
}

/// The number of machines whose active configuration contains `part`.
fn configured_with(world: &World, part: &str) -> usize {
    let machines = world.sim.nodes().iter();
    machines
        .filter(|m| m.active_config().contains(part) || m.config().contains(part))
        .count()
}

async fn rolled_back(world: &World) {
    let is_done = || {
        let mut machines = world.sim.nodes().iter();
        machines.all(|m| m.system().version == GOOD) && world.unfinished_operations().is_empty()
    };
    world.until(15, "the rollback has ended", is_done).await;
    assert_eq!(broken_pods(world), 0);
}

#[test]
fn a_rollback_ignores_the_health_check_that_the_release_broke() {
    with_network_check(Single, async |world| {
        break_network(world, Some(BAD));
        upgrade(world, BAD);
        alerts(world, "DaemonSetNotReady").await;
        world.edit_cluster(json!({"rollout": closed_window()}));
        world.follow_advice("DaemonSetNotReady").await;
        rolled_back(world).await;
    });
}

#[test]
fn a_second_bad_release_stays_on_the_canary_and_the_rollback_skips_both() {
    with_network_check(AllPurpose, async |world| {
        break_network(world, Some(BAD));
        upgrade(world, BAD);
        world.operation_with("DaemonSetNotReady").await;
        let [canary] = world.calls("Upgrade").try_into().unwrap();
        upgrade(world, "v1.14.3");
        world.reach("after-Reboot", &canary).await;
        break_network(world, Some("v1.14.3"));
        world.operation_with("DaemonSetNotReady").await;
        assert_eq!(broken_pods(world), 1);
        world.follow_advice("DaemonSetNotReady").await;
        rolled_back(world).await;
        assert_eq!(world.calls("Upgrade"), [canary.as_str(); 3]);
    });
}

#[test]
fn a_corrected_release_waits_for_the_window_and_needs_no_command() {
    with_network_check(AllPurpose, async |world| {
        break_network(world, Some(BAD));
        upgrade(world, BAD);
        world.operation_with("DaemonSetNotReady").await;
        world.edit_cluster(json!({"rollout": closed_window()}));
        upgrade(world, "v1.14.3");
        let next = world.operation_with("WindowClosed").await;
        let [canary] = world.calls("Upgrade").try_into().unwrap();
        let skip = format!("kubectl ichor resume {} --skip {canary}", next.name());
        prints(world, &format!("{skip} --context editor"), 3, &["override"]).await;
        world.edit_cluster(json!({"rollout": {"windows": null}}));
        world.settle().await;
        assert_eq!(world.calls("Upgrade")[..2], [canary.as_str(); 2]);
    });
}

#[test]
fn disk_pressure_stops_the_upgrade_and_the_advised_rollback_ends_it() {
    with_network_check(AllPurpose, async |world| {
        world.faults().pressure_on = Some(BAD);
        upgrade(world, BAD);
        alerts(world, "NotRecovered").await;
        let [canary] = world.calls("Upgrade").try_into().unwrap();
        world
            .machine_with(&canary, "Schedulable", "UnderPressure")
            .await;
        world.follow_advice("NotRecovered").await;
        rolled_back(world).await;
        upgrade(world, GOOD);
        clears(world).await;
    });
}

#[test]
fn accepting_a_loss_requires_override_and_covers_one_machine() {
    with_network_check(AllPurpose, async |world| {
        world.set_budget(3);
        world.faults().pressure_on = Some(BAD);
        upgrade(world, BAD);
        world.operation_with("NotRecovered").await;
        clock::minutes(1).await;
        let (_, found) = world.why().await;
        let accept = text(&found[0]["advice"]["command"]);
        prints(
            world,
            &format!("{accept} --context editor"),
            3,
            &["override"],
        )
        .await;
        world.types(accept).await;
        clock::minutes(12).await;
        world.operation_with("NotRecovered").await;
        assert_eq!(world.calls("Upgrade").len(), 2);
        world.faults().pressure_on = None;
        world.settle().await;
    });
}

#[test]
fn a_new_host_name_stops_the_upgrade_until_it_is_accepted() {
    on_workers(2, async |world| {
        upgrade(world, BAD);
        world.reach("after-Reboot", "worker-1").await;
        world.machine("worker-1").rename("dhcp-7");
        alerts(world, "NotRecovered").await;
        prints(world, "kubectl ichor why", 4, &["from worker-1 to dhcp-7"]).await;
        assert_eq!(world.calls("Upgrade"), ["cp-1", "worker-1"]);
        world.follow_advice("NotRecovered").await;
        world.up_to_date("VersionsMatch").await;
        let machine = world.object(MACHINE, "worker-1").unwrap();
        assert_eq!(machine["spec"]["nodeName"], "dhcp-7");
    });
}

#[test]
fn an_automatic_upgrade_does_not_drain_the_last_node_that_accepts_pods() {
    with_network_check(AllPurpose, async |world| {
        world.set_budget(3);
        let taint = json!({"key": "reserved", "effect": "NoSchedule"});
        for node in ["cp-1", "cp-3"] {
            world.edit(NODE, node, json!({"spec": {"taints": [taint]}}));
        }
        upgrade(world, BAD);
        world.operation_with("LastWorker").await;
        world.edit_cluster(json!({"rollout": closed_window()}));
        clock::minutes(1).await;
        prints(world, "kubectl ichor why", 4, &["LastWorker"]).await;
        world.edit_cluster(json!({"rollout": {"windows": null}}));
        assert!(!world.calls("Upgrade").contains(&"cp-2".to_owned()));
        for node in ["cp-1", "cp-3"] {
            world.edit(NODE, node, json!({"spec": {"taints": null}}));
        }
        world.settle().await;
    });
}

#[test]
fn an_edit_that_replaces_a_setting_is_blamed_until_it_is_undone() {
    with_network_check(AllPurpose, async |world| {
        let edit = |flag| json!({"spec": {"patch": kubelet(flag).to_string()}});
        world.create_patch("tune", "controlplane", &kubelet("kube-api-qps"));
        world.settle().await;
        world.faults().network_fails_with = Some("max-pods");
        world.edit(PATCH, "tune", edit("max-pods"));
        alerts(world, "NotRecovered").await;
        let blame = ["last change of TalosConfigPatch tune is the cause"];
        prints(world, "kubectl ichor why cp-2", 4, &blame).await;
        world.edit(PATCH, "tune", edit("kube-api-qps"));
        clock::seconds(5).await;
        let why = world.run_command("kubectl ichor why").await.stdout;
        assert!(
            why.contains("has been undone") && !why.contains("undo it"),
            "{why}"
        );
        clock::minutes(10).await;
        world.settle().await;
        clears(world).await;
    });
}

#[test]
fn a_bad_patch_stays_on_one_machine_and_is_undone_outside_the_window() {
    let at_boot = json!({"machine": {"env": {"BOOT_bad": "1"}}});
    for (part, patch, reason) in [
        ("max-pods", kubelet("max-pods"), "NotRecovered"),
        ("BOOT_bad", at_boot, "DaemonSetNotReady"),
    ] {
        with_network_check(AllPurpose, async |world| {
            world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
            world.faults().network_fails_with = Some(part);
            world.create_patch("bad", "controlplane", &patch);
            alerts(world, reason).await;
            assert_eq!(configured_with(world, part), 1);
            world.edit_cluster(json!({"rollout": closed_window()}));
            crash_agents(world);
            delete(world, PATCH, "bad");
            let is_undone = || configured_with(world, part) == 0 && broken_pods(world) == 0;
            world.until(15, "the patch is undone", is_undone).await;
            world.settle().await;
            clears(world).await;
        });
    }
}

#[test]
fn only_the_undo_passes_the_health_check_that_a_patch_broke() {
    on_workers(0, async |world| {
        set_check(world, true);
        world.create_patch("bad", "cp-1", &kubelet("max-pods"));
        world
            .until(5, "the trial runs", || !world.trials().is_empty())
            .await;
        set_check(world, false);
        alerts(world, "NotRecovered").await;
        world.create_patch("other", "cp-1", &kubelet("pod-max-pids"));
        delete(world, PATCH, "bad");
        clock::minutes(10).await;
        let counts = ["max-pods", "pod-max-pids"].map(|part| configured_with(world, part));
        assert_eq!(counts, [0, 0]);
        set_check(world, true);
        world.settle().await;
    });
}

#[test]
fn the_undo_of_a_proven_change_is_not_a_repair() {
    on_workers(0, async |world| {
        set_check(world, true);
        world.create_patch("good", "cp-1", &kubelet("max-pods"));
        world.settle().await;
        clock::minutes(7).await;
        set_check(world, false);
        delete(world, PATCH, "good");
        clock::minutes(6).await;
        assert_eq!(configured_with(world, "max-pods"), 1);
        prints(world, "kubectl ichor why", 4, &["HealthCheckFailed"]).await;
    });
}

#[test]
fn work_that_waits_for_a_loss_does_not_block_the_reboot_that_ends_it() {
    for is_upgrade in [false, true] {
        on_workers(2, async |world| {
            let env = |key: &str| json!({"machine": {"env": {key: "1"}}});
            world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
            world.create_patch("bad", "worker-1", &env("BOOT_bad"));
            world.settle().await;
            world.faults().network_fails_with = Some("BOOT_bad");
            clock::minutes(2).await;
            if is_upgrade {
                upgrade(world, BAD);
            } else {
                world.create_patch("other", "worker-2", &env("BOOT_other"));
            }
            world.operation_with("NotRecovered").await;
            delete(world, PATCH, "bad");
            world.settle().await;
            assert_eq!(world.calls("Reboot")[..2], ["worker-1"; 2]);
        });
    }
}

#[test]
fn a_pod_that_no_longer_fits_is_a_loss_that_also_blocks_the_next_upgrade() {
    on_workers(0, async |world| {
        upgrade(world, BAD);
        world.up_to_date("VersionsMatch").await;
        let old = pods_of(world, "cni").remove(0);
        let field = json!({"key": "metadata.name", "operator": "In", "values": ["cp-1"]});
        let terms = json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
        let pending = json!({
            "metadata": {"name": "cni-new", "labels": old["metadata"]["labels"], "ownerReferences": old["metadata"]["ownerReferences"]},
            "spec": {
                "containers": old["spec"]["containers"], "nodeSelector": {"kubernetes.io/hostname": "none"},
                "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}},
            },
        });
        // The simulated controller would bind a replacement itself.
        world
            .api
            .delete(DAEMON_SET, &world.api.list(DAEMON_SET)[0], true);
        world.api.delete(POD, &old, true);
        let pending = world.api.create(POD, old.namespace(), pending);
        world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
        alerts(world, "NotRecovered").await;
        assert_eq!(world.calls("ApplyConfiguration"), [""; 0]);
        world.api.delete(POD, &pending, true);
        world.up_to_date("VersionsMatch").await;
    });
}

#[test]
fn a_rollback_ignores_only_the_pods_and_replicas_that_are_down_on_its_machine() {
    with_network_check(AllPurpose, async |world| {
        break_network(world, Some(BAD));
        upgrade(world, BAD);
        world.operation_with("DaemonSetNotReady").await;
        let [canary] = world.calls("Upgrade").try_into().unwrap();
        protect(world, &canary).await;
        bind_volume(
            world,
            json!({"csi": {"driver": "driver.longhorn.io", "volumeHandle": "stored"}}),
        );
        store(
            world,
            LONGHORN_VOLUME,
            json!({}),
            json!({"robustness": "degraded"}),
        );
        for (name, node, failed) in [("own", canary.as_str(), ""), ("other", "elsewhere", "t")] {
            let spec = json!({"volumeName": "stored", "nodeID": node, "healthyAt": "t", "failedAt": failed});
            create(world, LONGHORN_REPLICA, name, Value::Null, spec);
        }
        world.follow_advice("DaemonSetNotReady").await;
        world.operation_with("StorageRecovering").await;
        for (name, failed) in [("own", "t"), ("other", "")] {
            world.edit(
                LONGHORN_REPLICA,
                name,
                json!({"spec": {"failedAt": failed}}),
            );
        }
        world.operation_with("DrainFailed").await;
        world.annotate(POD, &format!("on-{canary}"), "broken-on", BAD);
        rolled_back(world).await;
    });
}

#[test]
fn a_rollback_follows_the_failed_installation_of_a_correction() {
    with_network_check(Single, async |world| {
        break_network(world, Some(BAD));
        upgrade(world, BAD);
        world.operation_with("DaemonSetNotReady").await;
        world
            .sim
            .registry()
            .set_fault("v1.14.3", Some(ImageFault::FallsBack));
        upgrade(world, "v1.14.3");
        world.operation_with("FallbackBoot").await;
        world.types("kubectl ichor rollback cp-1").await;
        rolled_back(world).await;
    });
}

#[test]
fn a_bad_kubelet_stays_on_one_machine_until_the_next_release() {
    with_network_check(AllPurpose, async |world| {
        world.edit_cluster(
            json!({"rollout": {"healthChecks": null}, "kubernetes": {"version": "v1.36.4"}}),
        );
        world.faults().network_fails_with = Some("kubelet:v1.36.4");
        alerts(world, "NotRecovered").await;
        world.edit_cluster(json!({"kubernetes": {"version": "v1.36.5"}}));
        clears(world).await;
        world.settle().await;
    });
}

#[test]
fn a_live_change_that_breaks_only_a_health_check_stays_on_one_machine() {
    on_workers(2, async |world| {
        set_check(world, true);
        world.create_patch(
            "bad",
            "worker",
            &json!({"machine": {"sysctls": {"user.bad": "1"}}}),
        );
        world
            .until(5, "a worker has the value", || {
                configured_with(world, "user.bad") > 0
            })
            .await;
        set_check(world, false);
        alerts(world, "NotRecovered").await;
        assert_eq!(configured_with(world, "user.bad"), 1);
    });
}
