//! The order of backups, upgrades and patches that one change of the spec requests.

use std::collections::BTreeSet;

use ichor_api::names;
use ichor_fake_talos::TalosVersion::V1_13;
use serde_json::json;

use super::closed_window;
use super::configuration::fixture::{on_cluster, until_current};
use super::operations::rebooted;
use super::steps::{changes, free, is_cordoned, on_workers, prints, protect, voters};
use crate::api::resources::{BUDGET, CLUSTER, OPERATION, PATCH};
use crate::api::{items, text};
use crate::clock;
use crate::world::Topology::{AllPurpose, Single};
use crate::world::{BucketFault, World};

/// The names of the operations without their suffixes, in the order of their creation.
fn created(world: &World) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let first = world
        .versions(OPERATION)
        .into_iter()
        .filter(|o| seen.insert(o.uid().to_owned()));
    first
        .map(|o| o.name().rsplit_once('-').unwrap().0.to_owned())
        .collect()
}

/// Each upgrade needs a verified backup before its first and before its last control plane.
fn assert_backups_came_first(world: &World) {
    let (mut verified, control_planes) = (BTreeSet::new(), voters(world).len());
    for operation in world.versions(OPERATION) {
        let progress = &operation["status"];
        if !progress["backup"].is_null() && progress["phase"] == "Complete" {
            verified
                .insert(text(&operation["metadata"]["annotations"][names::AUTOMATIC]).to_owned());
        }
        let started = items(&progress["machines"])
            .iter()
            .filter(|m| !m["startedAt"].is_null())
            .count();
        if !operation["spec"]["upgrade"].is_null() && started > 0 {
            let which = if started < control_planes {
                "first"
            } else {
                "last"
            };
            assert!(
                verified.contains(&format!("backup-{which}-{}", operation.uid())),
                "{progress}"
            );
        }
    }
    assert_eq!(verified.len(), 2 * control_planes.min(2));
}

#[test]
fn one_change_upgrades_talos_then_kubernetes_and_then_reboots_for_patches() {
    for (topology, workers) in [(Single, 2), (AllPurpose, 0)] {
        on_cluster(topology, workers, V1_13, async |world| {
            world.edit_cluster(json!({
                "talos": {"version": "v1.14.1"}, "kubernetes": {"version": "v1.37.0"},
                "workers": {"maxUnavailable": 2}, "configuration": {"reboots": "Automatic"},
            }));
            world.create_patch(
                "live",
                "cp-1",
                &json!({"machine": {"sysctls": {"vm.dirty_ratio": "15"}}}),
            );
            world.create_patch(
                "boot",
                "controlplane",
                &json!({"machine": {"env": {"BOOT_a": "1"}}}),
            );
            world.types("kubectl ichor upgrade -w").await;
            world.settle().await;
            assert!(
                world
                    .sim
                    .nodes()
                    .iter()
                    .all(|machine| machine.installations().len() == 1)
            );
            let mut order = created(world);
            order.dedup();
            assert_eq!(
                order,
                [
                    "talos-v1.14.1",
                    "upgrade-backup",
                    "kubernetes-v1.37.0",
                    "upgrade-backup",
                    "configuration"
                ]
            );
            assert_backups_came_first(world);
            if topology == AllPurpose {
                let budgets = world.versions(BUDGET);
                let healthy = budgets
                    .iter()
                    .filter_map(|budget| budget["status"]["currentHealthy"].as_u64());
                assert_eq!(healthy.skip_while(|count| *count < 3).min(), Some(2));
            }
            prints(world, "kubectl ichor history", 0, &["v1.14.1", "v1.37.0"]).await;
        });
    }
}

#[test]
fn blockers_the_window_staged_changes_and_the_backup_all_come_before_the_first_installation() {
    on_cluster(Single, 2, V1_13, async |world| {
        let stops = async |reason, installations: usize| {
            until_current(world, (CLUSTER, "demo"), "UpToDate", reason).await;
            clock::seconds(65).await;
            assert_eq!(world.calls("Upgrade").len(), installations);
        };
        let backup = world.cluster()["spec"]["backup"].clone();
        for (talos, kubernetes, reason) in [
            ("v1.13.8", None, "Downgrade"),
            ("v1.13.9", Some("v1.37.0"), "UnsupportedPair"),
            ("v1.99.0", None, "MinorSkipped"),
            ("v1.14.1", None, "BackupRequired"),
        ] {
            world.edit_cluster(json!({"talos": {"version": talos}, "kubernetes": {"version": kubernetes}, "backup": null}));
            stops(reason, 0).await;
        }
        prints(world, "kubectl ichor why", 4, &[]).await;
        assert_eq!((created(world), changes(world)), (vec![], vec![]));

        // A blocked upgrade does not prevent staging.
        world.create_patch(
            "boot",
            "worker",
            &json!({"machine": {"env": {"BOOT_a": "1"}}}),
        );
        world
            .condition_with(PATCH, "boot", "Ready", "RebootPending")
            .await;
        world.bucket.set_fault(Some(BucketFault::Unreachable));
        world.edit_cluster(json!({"rollout": closed_window(), "backup": backup}));
        stops("UpgradeWaiting", 0).await;
        assert_eq!(created(world), ["upgrade-reboot"]);

        world.edit_cluster(json!({"rollout": {"windows": null}}));
        stops("UpgradeStalled", 0).await;
        world.operation_with("BackupUnavailable").await;
        prints(world, "kubectl ichor why", 4, &["BackupUnavailable"]).await;
        assert_eq!(
            created(world)[..3],
            ["upgrade-reboot", "talos-v1.14.1", "upgrade-backup"]
        );
        assert_eq!(rebooted(world).len(), 1);

        world.edit_cluster(json!({"rollout": closed_window()}));
        world.operation_with("WindowClosed").await;
        stops("UpgradeStalled", 0).await;
        let before = created(world);
        world.bucket.set_fault(None);
        clock::minutes(10).await;
        assert_eq!(
            created(world),
            before,
            "no backup is requested outside the window"
        );
        world.edit_cluster(json!({"rollout": {"windows": null}}));
        stops("VersionsMatch", 3).await;
    });
}

#[test]
fn why_advises_the_reboot_for_a_patch_only_after_a_running_upgrade() {
    on_workers(2, async |world| {
        protect(world, "worker-2").await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.create_patch(
            "boot",
            "worker-1",
            &json!({"machine": {"env": {"BOOT_a": "1"}}}),
        );
        world
            .until(30, "worker-2 drains", || is_cordoned(world, "worker-2"))
            .await;
        world
            .machine_with("worker-1", "ConfigApplied", "RebootPending")
            .await;
        let why = world.run_command("kubectl ichor why worker-1").await.stdout;
        assert!(
            why.contains("RebootPending") && !why.contains("ichor reboot"),
            "{why}"
        );

        free(world, "worker-2");
        world.intend_to_end("RebootPending");
        let commands: Vec<_> = world
            .converge()
            .await
            .into_iter()
            .map(|step| step.command)
            .collect();
        assert_eq!(commands, ["kubectl ichor reboot --pending --queue"]);
    });
}
