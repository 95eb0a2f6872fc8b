//! The gauge behind the alert `IchorNeedsAction` reports the same findings as `why`.

use std::collections::BTreeSet;

use ichor_api::conditions::BlockedReason;
use ichor_api::reason::Reason;
use ichor_fake_talos::TalosVersion::V1_13;
use serde_json::json;

use super::closed_window;
use super::configuration::fixture::on_cluster;
use super::steps::{
    adopt_spare, delete, free, on_workers, protect, put_secret, voters, without_workers,
};
use crate::api::resources::{NODE, PATCH};
use crate::api::text;
use crate::clock;
use crate::world::{BucketFault, Topology, World};

fn series(world: &World) -> BTreeSet<String> {
    let scrape = world.agents.scrape();
    let lines = scrape
        .lines()
        .filter_map(|line| line.strip_prefix("ichor_needs_action"));
    lines.map(str::to_owned).collect()
}

/// Checks that the gauge reports `reason` without a gap until the alert fires, and agrees with `why`.
pub async fn alerts(world: &World, reason: &str) {
    let is_reported = || series(world).iter().any(|line| line.contains(reason));
    world
        .until(30, "the gauge has the reason", is_reported)
        .await;
    for _ in 0..180 {
        clock::seconds(5).await;
        assert!(is_reported(), "the gauge has a gap");
    }
    let (code, items) = world.why().await;
    let needed = items.iter().filter(|item| item["needsAttention"] == true);
    let expected = needed.map(|item| {
        let labels = ["namespace", "cluster", "kind", "name", "reason"]
            .map(|label| format!("{label}={:?}", text(&item[label])));
        format!("{{{}}} 1", labels.join(","))
    });
    assert_eq!((code, series(world)), (4, expected.collect()));
}

pub async fn clears(world: &World) {
    world
        .until(5, "the gauge is absent", || series(world).is_empty())
        .await;
    assert_eq!(world.why().await.0, 0);
}

#[test]
fn a_blocked_automatic_reboot_alerts() {
    on_workers(2, async |world| {
        protect(world, "worker-1").await;
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        world.create_patch(
            "env",
            "worker",
            &json!({"machine": {"env": {"BOOT_ID": "a"}}}),
        );
        alerts(world, "DrainFailed").await;
        free(world, "worker-1");
        world.settle().await;
        clears(world).await;
    });
}

#[test]
fn an_unusable_patch_alerts_until_it_is_fixed_or_deleted() {
    on_workers(0, async |world| {
        for name in ["fixed", "deleted"] {
            let source = json!({"secretKeyRef": {"name": name, "key": "patch"}});
            world.create(
                PATCH,
                name,
                json!({"target": {"role": "controlplane"}, "patchFrom": source}),
            );
        }
        alerts(world, "Unusable").await;
        assert_eq!(series(world).len(), 2);
        delete(world, PATCH, "deleted");
        let patch = "machine: {sysctls: {vm.swappiness: '10'}}";
        put_secret(world, "fixed", "configuration", "patch", patch);
        clears(world).await;
    });
}

/// Adds a health check, or changes its result.
pub fn set_check(world: &World, passes: bool) {
    let check = json!({"apiVersion": "v1", "kind": "Node", "name": "cp-1", "expression": "!has(metadata.labels.broken)"});
    world.edit_cluster(json!({"rollout": {"healthChecks": [check]}}));
    let labels = json!({"broken": (!passes).then_some("yes")});
    world.edit(NODE, "cp-1", json!({"metadata": {"labels": labels}}));
}

#[test]
fn a_failing_check_alerts_outside_the_window_until_it_passes() {
    for is_patch in [false, true] {
        on_workers(0, async |world| {
            set_check(world, false);
            if is_patch {
                let patch = json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "99"}}}});
                world.create_patch("pods", "cp-1", &patch);
            } else {
                world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
            }
            clock::minutes(4).await;
            world.edit_cluster(json!({"rollout": closed_window()}));
            alerts(world, "HealthCheckFailed").await;
            set_check(world, true);
            clears(world).await;
            assert_eq!(world.calls("Upgrade"), [""; 0]);
            assert!(!world.machine("cp-1").config().contains("max-pods"));
        });
    }
}

#[test]
fn the_retries_of_an_upgrades_backup_do_not_interrupt_its_stall() {
    on_cluster(Topology::Single, 0, V1_13, async |world| {
        world.bucket.set_fault(Some(BucketFault::Unreachable));
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.up_to_date("UpgradeStalled").await;
        let stalled = || world.cluster().condition("UpToDate")["lastTransitionTime"].clone();
        let since = stalled();
        alerts(world, "BackupUnavailable").await;
        world.edit_cluster(json!({"rollout": closed_window()}));
        clock::minutes(2).await;
        assert_eq!(stalled(), since);
        world.bucket.set_fault(None);
        world.types("kubectl ichor backup create demo -w").await;
        clears(world).await;
    });
}

#[test]
fn a_fourth_control_plane_alerts_and_each_advised_removal_ends_that() {
    for choice in 0..4 {
        without_workers(async |world| {
            adopt_spare(world).await;
            alerts(world, "EvenControlPlaneCount").await;
            world.follow_choice("EvenControlPlaneCount", choice).await;
            world.settle().await;
            assert!(!voters(world).contains(&format!("cp-{}", choice + 1)));
            clears(world).await;
        });
    }
}

#[test]
fn the_removal_alert_ignores_exactly_the_reasons_that_are_only_queued() {
    let all = BlockedReason::ALL
        .iter()
        .map(|reason| Reason::from(*reason));
    let queued: Vec<_> = all
        .filter(|reason| reason.is_queued())
        .map(Reason::as_str)
        .collect();
    let rules = include_str!("../../../deploy/monitoring/rules.yaml");
    assert!(
        rules.contains(&format!("{{reason!~\"{}\"}}", queued.join("|"))),
        "{queued:?}"
    );
}

/// The Nodes in `ichor_node_restarting`.
fn restarting(world: &World) -> Vec<String> {
    let scrape = world.agents.scrape();
    let lines = scrape
        .lines()
        .filter(|line| line.starts_with("ichor_node_restarting"));
    lines
        .map(|line| line.rsplit('"').nth(1).unwrap().to_owned())
        .collect()
}

#[test]
fn a_node_counts_as_restarting_until_it_returns_or_the_work_needs_action() {
    on_workers(2, async |world| {
        let patch = json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "150"}}}});
        world.create_patch("pods", "worker-2", &patch);
        world
            .until(2, "the trial", || restarting(world) == ["worker-2"])
            .await;
        world.settle().await;
        assert_eq!(restarting(world), [""; 0]);

        crate::cases::procedures::reboot(world, "reboot", "worker-1");
        world.reach("after-Reboot", "worker-1").await;
        world.cut_power("worker-1").await;
        let mut minutes = 0;
        while world.why().await.0 == 0 {
            assert_eq!(restarting(world), ["worker-1"], "after {minutes} minutes");
            clock::minutes(1).await;
            minutes += 1;
        }
        assert!((5..=31).contains(&minutes), "{minutes}");
        assert_eq!(restarting(world), [""; 0]);
    });
}

#[test]
fn a_node_that_only_pulls_its_installer_is_not_restarting() {
    on_workers(2, async |world| {
        let slow = ichor_fake_talos::Fault::ActLate(std::time::Duration::from_mins(3));
        world.machine("cp-1").fault("Pull", slow);
        let upgrade = json!({"upgrade": {"talos": "v1.14.2"}});
        world.create(crate::api::resources::OPERATION, "up", upgrade);
        super::operations::until_reason(world, "up", "PullingInstaller").await;
        clock::minutes(1).await;
        assert_eq!(restarting(world), [""; 0]);
        world
            .until(10, "the first reboot", || restarting(world).len() == 1)
            .await;
    });
}
