//! Pauses, holds and failures of automatic upgrades.

use std::time::Duration;

use ichor_fake_talos::installer::ImageFault;
use serde_json::json;

use super::{closed_window, scenario};
use crate::api::resources::{NODE, OPERATION, POD};
use crate::api::{items, text};
use crate::cases::procedures::{Request, join, reboot};
use crate::clock;
use crate::world::Topology::{AllPurpose, Dedicated, Single};
use crate::world::World;

fn raise(world: &World, version: &str) {
    world.edit_cluster(json!({"talos": {"version": version}}));
}

#[test]
fn new_target_does_not_end_a_pause() {
    scenario(AllPurpose, async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        let waiting = world.operation_with("WindowClosed").await;
        world
            .types(&format!("kubectl ichor pause {}", waiting.name()))
            .await;
        world.edit_cluster(json!({"rollout": {"windows": null}, "talos": {"version": "v1.14.3"}}));
        clock::minutes(10).await;
        assert_eq!(world.calls("Upgrade"), [""; 0]);
        world.follow_advice("RolloutPaused").await;
        world.settle().await;
        assert_eq!(world.calls("Upgrade").len(), 3);
    });
}

#[test]
fn new_target_does_not_end_the_stop_after_a_fallback() {
    scenario(AllPurpose, async |world| {
        world
            .sim
            .registry()
            .set_fault("v1.14.2", Some(ImageFault::FallsBack));
        raise(world, "v1.14.2");
        world.operation_with("FallbackBoot").await;
        world.edit_cluster(json!({"upgrades": {"via": {"talos": ["v1.14.0"]}}}));
        clock::minutes(5).await;
        raise(world, "v1.14.3");
        clock::minutes(5).await;
        assert_eq!(world.calls("Upgrade").len(), 1);
        world.follow_advice("FallbackBoot").await;
        world.settle().await;
        assert_eq!(world.calls("Upgrade").len(), 4);
    });
}

#[test]
fn hold_ends_only_when_the_planned_image_changes() {
    scenario(Single, async |world| {
        raise(world, "v1.14.2");
        world.settle().await;
        world.create(
            OPERATION,
            "back",
            json!({"rollback": {"target": {"machines": ["cp-1"]}}}),
        );
        world.end_of("back").await;
        assert!(
            world
                .up_to_date("RolledBack")
                .await
                .contains("until the Talos target changes")
        );
        let nobody =
            json!({"target": {"machines": ["other"]}, "repository": "registry.example/installer"});
        world.edit_cluster(json!({"upgrades": {"installers": [nobody]}}));
        clock::minutes(5).await;
        assert_eq!(world.machine("cp-1").system().version, "v1.14.1");
        raise(world, "v1.14.3");
        world.settle().await;
    });
}

#[test]
fn skipped_worker_does_not_block_the_kubernetes_upgrade() {
    scenario(Dedicated, async |world| {
        world.set_budget(2);
        world.cut_power("worker-3").await;
        clock::minutes(2).await;
        world.edit_cluster(
            json!({"talos": {"version": "v1.14.2"}, "kubernetes": {"version": "v1.36.4"}}),
        );
        world.operation_with("MaxUnavailable").await;
        assert!(
            world
                .follow_advice("MaxUnavailable")
                .await
                .contains("--skip worker-3")
        );
        let kubelet = |name| {
            world.object(NODE, name).unwrap()["status"]["nodeInfo"]["kubeletVersion"].clone()
        };
        world
            .until(30, "the other workers are upgraded", || {
                kubelet("worker-2") == "v1.36.4"
            })
            .await;
        world.up_to_date("MachineSkipped").await;
        clock::minutes(5).await;
        assert_eq!(world.api.list(OPERATION).len(), 2);
        world.restore_power("worker-3").await;
        clock::minutes(2).await;
        world.follow_advice("MachineSkipped").await;
        world.settle().await;
    });
}

#[test]
fn failed_installation_guards_reboots_until_the_machine_runs_the_target() {
    scenario(AllPurpose, async |world| {
        world
            .sim
            .registry()
            .set_fault("v1.14.2", Some(ImageFault::InstallerFailsLate));
        raise(world, "v1.14.2");
        let paused = world.operation_with("InstallFailed").await;
        assert!(text(&paused["status"]["message"]).contains("the next boot runs either version"));
        world.sim.registry().set_fault("v1.14.2", None);
        let failed = world.calls("Upgrade").remove(0);
        reboot(world, "plain", &failed);
        world.operation_with("UpgradePending").await;
        assert_eq!(world.calls("Reboot"), [""; 0]);
        world.types("kubectl delete talosoperation plain").await;
        world.cut_power(&failed).await;
        world.restore_power(&failed).await;
        world.settle().await;
        assert_eq!(world.calls("Upgrade").len(), 3);
    });
}

#[test]
fn single_control_plane_continues_when_downtime_is_allowed() {
    scenario(Single, async |world| {
        world.edit_cluster(
            json!({"rollout": {"allowDowntime": false}, "talos": {"version": "v1.14.2"}}),
        );
        let blocked = world.operation_with("DowntimeNotAllowed").await;
        assert!(!text(&blocked["status"]["message"]).contains("--skip"));
        world.up_to_date("UpgradeStalled").await;
        clock::minutes(65).await;
        world.follow_advice("DowntimeNotAllowed").await;
        world.settle().await;
    });
}

#[test]
fn even_number_of_control_planes_stalls_the_upgrade() {
    scenario(AllPurpose, async |world| {
        join(world, "cp-4").await;
        world.machine_with("cp-4", "Ready", "Healthy").await;
        raise(world, "v1.14.2");
        world.operation_with("ClusterTransitioning").await;
        world.up_to_date("UpgradeStalled").await;
    });
}

#[test]
fn blocked_drain_is_given_up_with_its_window_and_needs_action_the_second_time() {
    scenario(AllPurpose, async |world| {
        world.set_budget(0);
        // An operator may release its pod after the cordon, so the agent has to try the drain.
        let owner = json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "1", "controller": true});
        for pod in super::steps::pods_of(world, "db") {
            world.edit(
                POD,
                pod.name(),
                json!({"metadata": {"ownerReferences": [owner]}}),
            );
        }
        let daily = json!({"windows": [{"schedule": "0 0 * * *", "duration": "10m"}]});
        world.edit_cluster(json!({"rollout": daily, "talos": {"version": "v1.14.2"}}));
        let is_cordoned = || {
            world
                .api
                .list(NODE)
                .iter()
                .any(|node| node["spec"]["unschedulable"] == true)
        };
        for code in [0, 4] {
            world.until(5, "a Node is cordoned", is_cordoned).await;
            world.up_to_date("UpgradeStalled").await;
            clock::minutes(12).await;
            assert!(!is_cordoned());
            assert_eq!(world.run_command("kubectl ichor why").await.code, code);
            if code == 0 {
                clock::skip_to_next(Duration::from_hours(24), Duration::ZERO);
            }
        }
        super::steps::prints(world, "kubectl ichor why", 4, &["Database db controls"]).await;
        // The operator applies the changed settings.
        world.edit(
            crate::api::resources::BUDGET,
            "db",
            json!({"spec": {"maxUnavailable": 1, "minAvailable": null}}),
        );
        clock::minutes(5).await;
        assert_eq!(world.calls("Reboot"), [""; 0]);
        clock::skip_to_next(Duration::from_hours(24), Duration::ZERO);
        world.settle().await;
    });
}

#[test]
fn changed_hardware_uuid_is_explained_and_the_upgrade_continues_once_accepted() {
    scenario(AllPurpose, async |world| {
        let uuid = "03000200-0400-0500-0006-000700080009";
        raise(world, "v1.14.2");
        world.reach("call-Reboot", "cp-2").await;
        world.machine("cp-2").tell_hardware_uuid(Some(uuid));
        world.operation_with("IdentityMismatch").await;
        let why = world.run_command("kubectl ichor why").await.text();
        let accept =
            format!("kubectl annotate tm cp-2 ichor.maesh.dev/accept-hardware={uuid} --overwrite");
        assert!(why.contains(&world.machine("cp-2").hardware_uuid) && why.contains(&accept));
        world.types(&accept).await;
        world.settle().await;
    });
}

#[test]
fn unsupported_kubernetes_version_does_not_block_a_talos_patch_release() {
    scenario(Single, async |world| {
        world.edit_cluster(
            json!({"talos": {"version": "v1.14.2"}, "kubernetes": {"version": "v1.99.0"}}),
        );
        world
            .until(10, "Talos is upgraded", || {
                world.machine("cp-1").system().version == "v1.14.2"
            })
            .await;
        world.up_to_date("MinorSkipped").await;
    });
}

#[test]
fn blocked_minor_upgrade_requests_no_backup() {
    scenario(AllPurpose, async |world| {
        let hold = |hold| ["cp-2", "cp-3"].map(|name| world.machine(name).hold_api_server(hold));
        hold(true);
        clock::minutes(1).await;
        let s3 = json!({"bucket": "b", "credentialsSecretRef": {"name": "missing"}});
        world.edit_cluster(json!({
            "upgrades": {"backup": "Required"}, "kubernetes": {"version": "v1.37.0"},
            "backup": {"s3": s3, "recipients": ["age1none"]},
        }));
        let backups = || {
            world
                .api
                .list(OPERATION)
                .iter()
                .filter(|o| !o["spec"]["etcdSnapshot"].is_null())
                .count()
        };
        clock::minutes(10).await;
        assert_eq!((backups(), world.unfinished_operations().len()), (0, 1));
        hold(false);
        world
            .until(5, "a backup is requested", || backups() > 0)
            .await;
    });
}

#[test]
fn kubernetes_upgrade_can_be_canceled_during_a_stalled_pull() {
    scenario(Single, async |world| {
        world.machine("cp-1").fault(
            "Pull",
            ichor_fake_talos::Fault::ActLate(Duration::from_mins(15)),
        );
        Request::KubernetesUpgrade.make(world, "").await;
        let pulling = world.operation_with("PullingImages").await;
        clock::seconds(20).await;
        world.api.delete(OPERATION, &pulling, false);
        world
            .until(1, "the operation is gone", || {
                world.api.list(OPERATION).is_empty()
            })
            .await;
    });
}

#[test]
fn many_unfinished_upgrades_keep_their_records() {
    scenario(Single, async |world| {
        let paused = json!({"metadata": {"annotations": {ichor_api::names::PAUSE: "true"}}});
        for index in 0..22 {
            let operation = world.create(
                OPERATION,
                &format!("up-{index}"),
                json!({"upgrade": {"talos": "v1.14.2"}}),
            );
            world.api.patch(OPERATION, &operation, &paused);
        }
        clock::minutes(3).await;
        let history = || world.cluster()["status"]["upgrade"]["history"].clone();
        let settled = history();
        clock::minutes(1).await;
        assert_eq!((items(&settled).len(), &settled), (22, &history()));
    });
}

#[test]
fn waiting_for_a_window_does_not_list_the_nodes_again() {
    scenario(Dedicated, async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        world.operation_with("WindowClosed").await;
        let before = world.api.lists(NODE);
        clock::minutes(5).await;
        assert_eq!(world.api.lists(NODE), before);
    });
}

#[test]
fn kubernetes_upgrade_waits_while_a_control_plane_is_cordoned_for_maintenance() {
    scenario(AllPurpose, async |world| {
        world.edit(NODE, "cp-2", json!({"spec": {"unschedulable": true}}));
        Request::KubernetesUpgrade.make(world, "").await;
        world.operation_with("OtherMayLeave").await;
        clock::minutes(2).await;
        assert!(
            world
                .calls("ApplyConfiguration")
                .iter()
                .all(|name| name == "cp-2")
        );
        world.types("kubectl uncordon cp-2").await;
        world.settle().await;
    });
}

#[test]
fn kubernetes_upgrade_finishes_after_a_long_power_cut_during_its_last_step() {
    scenario(Dedicated, async |world| {
        Request::KubernetesUpgrade.make(world, "").await;
        world.reach("intent-UpgradeKubernetes", "worker-3").await;
        world.cut_power("worker-1").await;
        world.operation_with("ManifestFailed").await;
        world.restore_power("worker-1").await;
        world.settle().await;
    });
}

#[test]
fn a_digest_blocks_a_kubernetes_upgrade_until_the_printed_patch_drops_it() {
    use ichor_fake_talos::TalosVersion::{V1_13, V1_14};
    let images = regex::Regex::new(r"(kubelet|kube-scheduler):v[0-9.]+").unwrap();
    for (version, target) in [(V1_13, "v1.36.9"), (V1_14, "v1.37.9")] {
        super::configuration::fixture::on_cluster(Single, 0, version, async |world| {
            let machine = world.machine("cp-1");
            let digest = format!("$0@sha256:{}", "a".repeat(64));
            let pinned = images.replace_all(&machine.config(), digest).into_owned();
            machine.reconfigure(pinned, ichor_talos::ApplyMode::Now);
            clock::minutes(2).await;
            world.edit_cluster(json!({"kubernetes": {"version": target}}));
            let blocked = world.operation_with("PreflightFailed").await;
            assert!(
                machine.config().contains("@sha256")
                    && world.calls("ApplyConfiguration").is_empty()
            );
            let message = text(&blocked.condition("Progressing")["message"]);
            world
                .types(&message[message.find("talosctl").unwrap()..])
                .await;
            world.up_to_date("VersionsMatch").await;
        });
    }
}
