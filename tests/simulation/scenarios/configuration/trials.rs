//! Trials of the components on which the agent itself depends.

use ichor_fake_talos::TalosVersion::V1_14;
use serde_json::json;

use super::{SYSCTL, create, delete, having, replace, until, until_unpatched};
use crate::api::resources::{LEASE, MACHINE, PATCH};
use crate::api::{RequestFault, Stored};
use crate::clock;
use crate::scenarios::configuration::fixture::on_cluster;
use crate::scenarios::scenario;
use crate::scenarios::steps::{assert_mentions, fail_requests, on_workers};
use crate::world::Resumed::BySamePod;
use crate::world::Topology::AllPurpose;
use crate::world::World;

const EVENT_TTL: &str = "cluster: {apiServer: {extraArgs: {event-ttl: 2h}}}";

#[test]
fn a_correct_api_server_flag_is_kept_at_the_first_attempt() {
    on_workers(0, async |world| {
        create(world, "flag", "cp-1", EVENT_TTL);
        until(world, "flag", "Applied").await;
        assert_eq!(world.trials(), ["cp-1"]);
        assert_eq!(having(world, "event-ttl"), ["cp-1"]);
    });
}

async fn is_reverted(world: &World, patch: &str) {
    let before = world.machine("cp-1").config();
    create(world, "wrong", "cp-1", patch);
    until(world, "wrong", "Refused").await;
    assert_eq!(world.machine("cp-1").active_config(), before);
    clock::minutes(2).await;
    delete(world, "wrong");
    until_unpatched(world).await;
    assert_eq!(world.trials(), ["cp-1"]);
}

#[test]
fn a_misspelled_api_server_flag_is_reverted_and_not_retried() {
    on_workers(0, async |world| {
        is_reverted(world, &EVENT_TTL.replace("event", "no-such-event")).await;
    });
}

#[test]
fn a_patch_that_breaks_the_kubelet_is_reverted_before_its_trial_expires() {
    on_workers(0, async |world| {
        is_reverted(world, "machine: {kubelet: {extraArgs: {max-pod: '9'}}}").await;
        let [_staged, trial, revert] = world.recorded_calls().try_into().unwrap();
        assert!(revert.time < trial.time + ichor_agent::Settings::default().configuration_trial);
        let [cause] = world.events("TrialReverted").try_into().unwrap();
        assert_mentions(&cause, &["kubelet"]);
        let is_reported = |m: &Stored| m.reason("ConfigApplied") == "Sending" && !m.is_ready();
        assert!(world.versions(MACHINE).iter().any(is_reported));
    });
}

#[test]
fn a_failed_read_does_not_release_the_lock_during_a_trial() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        create(world, "flag", "cp-1", EVENT_TTL);
        world.reach("after-Trial", "cp-1").await;
        world.machine("cp-1").hold_api_server(true);
        let transitions =
            || world.object(LEASE, "ichor-demo").unwrap()["spec"]["leaseTransitions"].clone();
        let before = transitions();
        let failed = fail_requests(
            world,
            &["GET .*/talosconfigpatches.*none"],
            RequestFault::Status(500),
            2,
        );
        world
            .until(2, "two reads have failed", || failed() == 2)
            .await;
        world.machine("cp-1").hold_api_server(false);
        until(world, "flag", "Applied").await;
        assert_eq!((transitions(), world.trials().len()), (before, 1));
    });
}

/// Restarts the agents during a trial of `flag`, and again at `point` of the call that ends the trial.
fn crashes_during_trial(flag: &str, point: &'static str, expected: &str) {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        let patch = format!("cluster: {{controllerManager: {{extraArgs: {{{flag}: '2'}}}}}}");
        create(world, "flag", "cp-1", &patch);
        world.reach("after-Trial", "cp-1").await;
        world.stop_agents();
        world.start_agents(BySamePod);
        world.stop_at(point).await;
        world.start_agents(BySamePod);
        until(world, "flag", expected).await;
        delete(world, "flag");
        until_unpatched(world).await;
        assert_eq!(world.trials(), ["cp-1"]);
    });
}

#[test]
fn a_healthy_trial_is_kept_across_agent_restarts() {
    crashes_during_trial("v", "configure-after-call", "Applied");
}

#[test]
fn a_trial_is_not_retried_when_the_agent_dies_after_reverting_it() {
    crashes_during_trial("no-such-flag", "configure-after-call", "Refused");
}

#[test]
fn a_trial_is_not_retried_when_the_agent_dies_before_reverting_it() {
    crashes_during_trial("no-such-flag", "configure-after-intent", "Refused");
}

#[test]
fn a_dropped_argument_restarts_one_api_server_at_a_time_beside_a_boot_time_change() {
    scenario(AllPurpose, async |world| {
        let arguments = |component: &str, name: &str| json!({"cluster": {component: {"extraArgs": {name: "500"}}}});
        let first = arguments("apiServer", "max-requests-inflight");
        world.create_patch("tune", "controlplane", &first);
        world.settle().await;
        let second = arguments("etcd", "snapshot-count").to_string();
        world.edit(PATCH, "tune", json!({"spec": {"patch": second}}));
        for name in ["cp-1", "cp-2", "cp-3"] {
            world
                .machine_with(name, "ConfigApplied", "RebootPending")
                .await;
            let configuration = world.machine(name).active_config();
            assert!(!configuration.contains("max-requests-inflight"), "{name}");
        }
    });
}

#[test]
fn a_trial_that_is_resumed_during_a_live_change_is_repeated() {
    on_workers(0, async |world| {
        create(
            world,
            "wrong",
            "cp-1",
            &EVENT_TTL.replace("event", "no-such-event"),
        );
        until(world, "wrong", "Refused").await;
        clock::minutes(2).await;
        create(world, "live", "cp-1", SYSCTL);
        world.reach("after-Configure", "cp-1").await;
        world.types("kubectl ichor resume tcp/wrong").await;
        until(world, "live", "Applied").await;
        world
            .until(30, "the trial is repeated", || world.trials().len() == 2)
            .await;
    });
}

#[test]
fn a_trial_that_is_resumed_in_observe_mode_says_that_it_waits() {
    on_workers(0, async |world| {
        let wrong = EVENT_TTL.replace("event", "no-such-event");
        create(world, "wrong", "cp-1", &wrong);
        until(world, "wrong", "Refused").await;
        world.edit_cluster(serde_json::json!({"mode": "Observe"}));
        clock::minutes(2).await;
        let resumed = world.run_command("kubectl ichor resume tcp/wrong").await;
        assert!(resumed.stderr.contains("is in Observe mode"), "{resumed:?}");
        clock::minutes(10).await;
        assert_eq!(world.trials().len(), 1);
    });
}

#[test]
fn a_trial_follows_the_removal_of_the_setting_that_it_replaces() {
    on_workers(1, async |world| {
        create(
            world,
            "kubelet",
            "worker-1",
            "machine: {kubelet: {extraArgs: {max-pods: '99'}}}",
        );
        until(world, "kubelet", "Applied").await;
        replace(
            world,
            "kubelet",
            "machine: {kubelet: {extraConfig: {maxPods: 99}}}",
        );
        world.reach("after-Configure", "worker-1").await;
        // Without either form of the setting, the kubelet does not recover.
        world.machine("worker-1").break_image(Some("kubelet"));
        world.reach("intent-Trial", "worker-1").await;
        world.machine("worker-1").break_image(None);
        until(world, "kubelet", "Applied").await;
    });
}

#[test]
fn an_unrelated_trial_waits_until_a_removal_has_passed_its_check() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        create(world, "flag", "cp-1", EVENT_TTL);
        until(world, "flag", "Applied").await;
        delete(world, "flag");
        let kubelet = "machine: {kubelet: {extraArgs: {max-pods: '99'}}}";
        create(world, "kubelet", "cp-1", kubelet);
        world.reach("after-Configure", "cp-1").await;
        world.machine("cp-1").hold_api_server(true);
        clock::minutes(8).await;
        assert_eq!(world.trials().len(), 1);
        world.machine("cp-1").hold_api_server(false);
        until(world, "kubelet", "Applied").await;
    });
}
