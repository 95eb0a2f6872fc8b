//! Work that looks as if it progresses or queues needs action once it has lasted too long.

use std::time::Duration;

use ichor_talos::ApplyMode;
use serde_json::json;

use super::alerts::{alerts, clears, set_check};
use super::closed_window;
use super::operations::reboot_all;
use super::steps::{
    end_request_faults, fail_requests, on_workers, prints, protect, run_pod, store,
};
use crate::api::RequestFault;
use crate::api::resources::{CLUSTER, KUSTOMIZATION, OPERATION};
use crate::cases::procedures::Request;
use crate::clock;

/// Passes idle hours without simulating them.
async fn pass_hours(hours: u64) {
    clock::skip_to_next(Duration::from_hours(hours), Duration::ZERO);
    clock::minutes(2).await;
}

#[test]
fn a_step_that_outlasts_its_bound_alerts() {
    on_workers(2, async |world| {
        run_pod(
            world,
            "slow",
            "worker-1",
            json!({"metadata": {"annotations": {"never-ends": "true"}}, "spec": {"terminationGracePeriodSeconds": 86400}}),
        )
        .await;
        reboot_all(world, "slow", &["worker-1", "worker-2"]);
        clock::minutes(2).await;
        prints(world, "kubectl ichor why", 0, &["Drain"]).await;
        pass_hours(3).await;
        alerts(world, "Drain").await;
        world.follow_advice("Drain").await;
        clears(world).await;
    });
}

#[test]
fn a_wait_behind_no_work_alerts_but_a_wait_for_the_window_does_not() {
    on_workers(0, async |world| {
        world.edit_cluster(json!({"rollout": closed_window()}));
        Request::KubeletPatch.make(world, "pods").await;
        clock::minutes(2).await;
        pass_hours(3).await;
        prints(world, "kubectl ichor why", 0, &["Waiting"]).await;
        let machine = world.machine("cp-1");
        machine.reconfigure(
            machine
                .config()
                .replace("kubelet:v1.36.3", "kubelet:v1.36.2"),
            ApplyMode::Staged,
        );
        world.edit_cluster(json!({"rollout": {"windows": null}}));
        alerts(world, "NoProgress").await;
    });
}

#[test]
fn work_behind_blocked_work_names_that_work() {
    on_workers(2, async |world| {
        protect(world, "worker-1").await;
        world.create(
            OPERATION,
            "roll",
            json!({"reboot": {"target": {"role": "worker"}}}),
        );
        world.operation_with("DrainFailed").await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.up_to_date("UpgradeWaiting").await;
        let why = world.run_command("kubectl ichor why").await.text();
        assert!(why.contains("worker-1 (DrainFailed)") && !why.contains("No action is needed"));
    });
}

#[test]
fn a_slow_api_does_not_pause_automatic_work() {
    on_workers(0, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        let _ = fail_requests(
            world,
            &[r"^GET \S+/talosmachines\?"],
            RequestFault::Delay(Duration::from_secs(6)),
            usize::MAX,
        );
        world.operation_with("ReadsTooSlow").await;
        end_request_faults(world);
        world.settle().await;
    });
}

#[test]
fn plan_and_doctor_show_a_failing_check_before_the_window_opens() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"rollout": closed_window()}));
        set_check(world, false);
        clock::minutes(1).await;
        prints(
            world,
            "kubectl ichor plan reboot --role worker",
            4,
            &["healthChecks[0]"],
        )
        .await;
        for command in ["doctor --timeout=0", "plan upgrade --talos v1.14.2"] {
            let output = world.run_command(&format!("kubectl ichor {command}")).await;
            assert!(output.text().contains("healthChecks[0]"));
        }
        world.types("kubectl ichor plan reboot worker-1").await;
        set_check(world, true);
        clock::minutes(2).await;
        world.types("kubectl ichor plan reboot --role worker").await;
    });
}

#[test]
fn doctor_and_why_find_a_check_that_waits_for_its_own_kustomization() {
    on_workers(0, async |world| {
        let group = "kustomize.toolkit.fluxcd.io";
        world.api.allow_health_checks(
            json!({"apiGroups": [group], "resources": ["kustomizations"], "verbs": ["list"]}),
        );
        store(
            world,
            KUSTOMIZATION,
            json!({"wait": true}),
            json!({"conditions": []}),
        );
        let labels =
            json!({format!("{group}/name"): "stored", format!("{group}/namespace"): "default"});
        world.edit(CLUSTER, "demo", json!({"metadata": {"labels": labels}}));
        let check = json!({"apiVersion": format!("{group}/v1"), "kind": "Kustomization", "expression": "status.conditions.exists(c, c.type == 'Ready')"});
        world.edit_cluster(json!({"rollout": {"healthChecks": [check]}}));
        Request::KubeletPatch.make(world, "pods").await;
        clock::minutes(2).await;
        for command in ["doctor --timeout=0", "why", "why tcp/pods"] {
            prints(
                world,
                &format!("kubectl ichor {command}"),
                4,
                &["wait: true"],
            )
            .await;
        }
        world.edit_cluster(json!({"rollout": {"paused": true}}));
        prints(
            world,
            "kubectl ichor why",
            4,
            &["resume tcl/demo --override"],
        )
        .await;
    });
}

#[test]
fn a_superseded_upgrade_counts_no_machine_as_done() {
    on_workers(0, async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        let first = world.operation_with("WindowClosed").await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.3"}}));
        world.end_of(first.name()).await;
        assert_eq!(
            world.object(OPERATION, first.name()).unwrap()["status"]["progress"],
            "0/1"
        );
    });
}
