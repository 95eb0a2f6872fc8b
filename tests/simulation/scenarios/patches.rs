//! Trials that fail, and reboots for configuration.

use serde_json::json;

use super::{closed_window, scenario};
use crate::api::resources::{MACHINE, NODE, OPERATION, PATCH};
use crate::cases::procedures::{Request, reboot, remove};
use crate::clock;
use crate::world::Topology::{AllPurpose, Dedicated};

#[test]
fn broken_patch_is_tried_once_and_again_only_on_resume() {
    scenario(Dedicated, async |world| {
        world.create_patch(
            "typo",
            "worker",
            &json!({"machine": {"kubelet": {"extraArgs": {"max-podz": "150"}}}}),
        );
        clock::minutes(10).await;
        assert_eq!(world.trials().len(), 1);
        assert_eq!(
            world.follow_advice("Refused").await,
            "kubectl ichor resume tcp/typo"
        );
        clock::minutes(10).await;
        assert_eq!(world.trials().len(), 2);
        assert_eq!(world.why().await.0, 4);
    });
}

#[test]
fn disturbed_trial_is_repeated_at_most_three_times() {
    scenario(Dedicated, async |world| {
        world.create_patch(
            "pods",
            "worker-1",
            &json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "150"}}}}),
        );
        for _ in 0..4 {
            world.reach("after-Trial", "worker-1").await;
            world.cut_power("worker-1").await;
            world.restore_power("worker-1").await;
        }
        world
            .machine_with("worker-1", "ConfigApplied", "Refused")
            .await;
        assert_eq!(world.trials().len(), 4);
    });
}

#[test]
fn resumed_trial_waits_for_the_window() {
    scenario(Dedicated, async |world| {
        world.create_patch(
            "typo",
            "worker-1",
            &json!({"machine": {"kubelet": {"extraArgs": {"max-podz": "150"}}}}),
        );
        world
            .machine_with("worker-1", "ConfigApplied", "Refused")
            .await;
        world.edit_cluster(json!({"rollout": closed_window()}));
        world.types("kubectl ichor resume tcp/typo").await;
        clock::minutes(5).await;
        assert_eq!(world.trials().len(), 1);
        // A trial that waits does not count as a disruption.
        reboot(world, "other", "cp-1");
        assert!(world.end_of("other").await.starts_with("Complete"));
        world.edit_cluster(json!({"rollout": {"windows": null}}));
        world
            .until(5, "the trial is repeated", || world.trials().len() == 2)
            .await;
    });
}

#[test]
fn trial_waits_for_the_other_api_servers() {
    scenario(AllPurpose, async |world| {
        world.machine("cp-2").hold_api_server(true);
        clock::minutes(1).await;
        Request::ApiServerPatch.make(world, "limit").await;
        clock::minutes(5).await;
        assert_eq!(world.trials(), [""; 0]);
        world.machine("cp-2").hold_api_server(false);
        world.settle().await;
    });
}

#[test]
fn pending_reboot_applies_the_patch_while_an_upgrade_waits() {
    scenario(Dedicated, async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        world.up_to_date("UpgradeWaiting").await;
        Request::ManualBootPatch.make(world, "proxy").await;
        clock::minutes(1).await;
        world.follow_advice("RebootPending").await;
        for name in ["worker-1", "worker-2", "worker-3"] {
            world.machine_with(name, "ConfigApplied", "Applied").await;
            assert!(world.booted_config(name).contains("BOOT_proxy"));
        }
        assert_eq!(world.calls("Reboot").len(), 3);
    });
}

#[test]
fn canceled_removal_keeps_the_rollback_and_repeats_the_trial() {
    scenario(Dedicated, async |world| {
        let target = json!({"machines": ["worker-1"]});
        world.create(
            OPERATION,
            "up",
            json!({"upgrade": {"talos": "v1.14.2", "target": target}}),
        );
        world.end_of("up").await;
        world.set_budget(0);
        world.create_patch(
            "pods",
            "worker-1",
            &json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "150"}}}}),
        );
        world.reach("after-Trial", "worker-1").await;
        remove(world, "worker-1");
        clock::minutes(7).await;
        world.types("kubectl ichor cancel worker-1").await;
        world
            .until(5, "the machine is back", || {
                world
                    .object(MACHINE, "worker-1")
                    .is_some_and(|m| !m.is_deleted())
            })
            .await;
        world.set_budget(1);
        world.settle().await;
        world.create(OPERATION, "back", json!({"rollback": {"target": target}}));
        assert!(world.end_of("back").await.starts_with("Complete"));
        assert_eq!(world.machine("worker-1").system().version, "v1.14.1");
    });
}

#[test]
fn trial_is_not_sent_if_a_peer_is_cordoned_just_before_the_call() {
    scenario(AllPurpose, async |world| {
        let limit =
            json!({"cluster": {"apiServer": {"extraArgs": {"max-requests-inflight": "1"}}}});
        world.create_patch("limit", "cp-1", &limit);
        world.reach("intent-Trial", "cp-1").await;
        world.edit(NODE, "cp-2", json!({"spec": {"unschedulable": true}}));
        clock::minutes(2).await;
        assert_eq!(world.trials(), [""; 0]);
        world.types("kubectl uncordon cp-2").await;
        world.settle().await;
        assert_eq!(world.trials(), ["cp-1"]);
    });
}

#[test]
fn pending_reboot_stages_its_changes_while_the_window_holds_a_trial() {
    scenario(Dedicated, async |world| {
        Request::ManualBootPatch.make(world, "proxy").await;
        world
            .machine_with("worker-3", "ConfigApplied", "RebootPending")
            .await;
        world.edit_cluster(json!({"rollout": closed_window()}));
        Request::KubeletPatch.make(world, "pods").await;
        clock::minutes(1).await;
        world.types("kubectl ichor reboot --pending -w").await;
        for name in ["worker-1", "worker-2", "worker-3"] {
            assert!(world.booted_config(name).contains("BOOT_proxy"));
        }
        assert_eq!(world.trials(), [""; 0]);
        world.edit_cluster(json!({"rollout": {"windows": null}}));
        world.settle().await;
    });
}

#[test]
fn requested_reboot_boots_the_corrected_value_while_a_pause_holds_a_trial() {
    scenario(Dedicated, async |world| {
        let patch = |value| json!({"machine": {"env": {"BOOT_proxy": value}}});
        world.create_patch("proxy", "worker-1", &patch("wrong"));
        world
            .machine_with("worker-1", "ConfigApplied", "RebootPending")
            .await;
        world.edit_cluster(json!({"rollout": {"paused": true}}));
        world.edit(
            PATCH,
            "proxy",
            json!({"spec": {"patch": patch("right").to_string()}}),
        );
        Request::KubeletPatch.make(world, "pods").await;
        clock::minutes(1).await;
        world.types("kubectl ichor reboot worker-1 -w").await;
        assert!(
            world
                .booted_config("worker-1")
                .contains("BOOT_proxy: right")
        );
        assert_eq!(world.trials(), [""; 0]);
    });
}
