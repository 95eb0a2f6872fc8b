//! One Node runs the control plane, the workloads and both replicas of the agent.

use std::time::Duration;

use ichor_api::conditions::{CONFIG_APPLIED, READY};
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_tests::shared::SharedBed;

use super::{
    EVENT_TTL, agent_phases, all_purpose, create_patch, delete_patch, events, kubectl, trials,
    until_agents_are_ready,
};
use crate::common::Stage;
use crate::common::patches::until;

static BED: SharedBed = SharedBed::slow(|| {
    let mut options = all_purpose(1);
    // As on real Talos, the restart outlasts the agent's leadership.
    options.timings.static_pod_restart = Duration::from_secs(12);
    options
        .agent_args
        .extend(["--hold-after=10m", "--reset-not-started=5m"].map(str::to_owned));
    options
});

pub fn on_single_node(test: impl AsyncFnOnce(&Stage)) {
    BED.run(async |bed| {
        let stage = Stage::unrestored(bed).await;
        until_agents_are_ready(&stage).await;
        test(&stage).await;
    });
}

#[test]
fn a_correct_api_server_flag_is_kept_at_the_first_attempt() {
    on_single_node(async |stage| {
        create_patch(stage, "event-ttl", EVENT_TTL).await;
        until(stage, "event-ttl", "Applied").await;
        assert_eq!(trials(stage), 1);
        assert!(stage.machine_of("cp-1").config().contains("event-ttl"));
    });
}

#[test]
fn a_misspelled_api_server_flag_is_reverted_and_not_retried() {
    on_single_node(async |stage| {
        let before = stage.machine_of("cp-1").config();
        create_patch(
            stage,
            "typo",
            "cluster: {apiServer: {extraArgs: {evnt-ttl: 2h}}}",
        )
        .await;
        until(stage, "typo", "Refused").await;
        assert_eq!(stage.machine_of("cp-1").active_config(), before);
        delete_patch(stage, "typo").await;
        assert_eq!(trials(stage), 1);
    });
}

#[test]
fn a_patch_that_breaks_the_kubelet_is_reverted_before_its_trial_expires() {
    on_single_node(async |stage| {
        let before = stage.machine_of("cp-1").config();
        create_patch(
            stage,
            "kubelet",
            "machine: {kubelet: {extraArgs: {max-pod: '9'}}}",
        )
        .await;
        until(stage, "kubelet", "Refused").await;
        assert_eq!(stage.machine_of("cp-1").active_config(), before);
        let causes = events(stage, "TrialReverted").await;
        assert!(
            matches!(&causes[..], [cause] if cause.contains("kubelet")),
            "{causes:?}"
        );
        let is_reported = |machine: &TalosMachine| {
            let on_trial = machine
                .condition(CONFIG_APPLIED)
                .is_some_and(|c| c.reason == "Sending");
            let unready = machine
                .condition(READY)
                .is_some_and(|c| c.status == ConditionStatus::False);
            (on_trial && unready).then_some(()).ok_or_else(String::new)
        };
        let history = &stage.history.machines;
        history
            .ever(stage, "cp-1", "Ready=False during the trial", is_reported)
            .await;
        delete_patch(stage, "kubelet").await;
        assert_eq!(trials(stage), 1);
    });
}

#[test]
fn the_only_node_is_rebooted_without_a_cordon_or_drain() {
    on_single_node(async |stage| {
        stage.blocked_pod("cp-1").await;
        stage.kubectl(&["ichor", "reboot", "cp-1", "--queue"]).await;
        let names_the_flag = async || {
            let why = stage.kubectl(&["ichor", "why"]).await.stdout;
            why.contains("--override").then_some(()).ok_or(why)
        };
        stage
            .wait("why to suggest --override", names_the_flag)
            .await;
        kubectl(stage, "delete talosoperations --all").await;
        kubectl(stage, "ichor reboot cp-1 --override -w").await;
        assert_eq!(stage.changing_calls(), ["Reboot of cp-1"]);
        let mut writes = stage.requests();
        writes.retain(|r| r.method != "GET" && ["nodes", "pods/eviction"].contains(&&*r.resource));
        assert!(writes.is_empty(), "{writes:?}");
        assert!(agent_phases(stage, "cp-1").await.contains("Failed"));
        let warnings = events(stage, "APIDowntime").await;
        assert!(
            warnings.iter().any(|note| note.contains("talosctl")),
            "{warnings:?}"
        );
    });
}

#[test]
fn the_only_node_is_shut_down_once_and_resumes_when_powered_on() {
    on_single_node(async |stage| {
        let machine = stage.machine_of("cp-1");
        let power_on = async {
            let is_off = async || {
                (!machine.now().powered)
                    .then_some(())
                    .ok_or_else(String::new)
            };
            stage.wait("cp-1 to power off", is_off).await;
            machine.power_on().await;
        };
        tokio::join!(
            kubectl(stage, "ichor shutdown cp-1 --override -w"),
            power_on
        );
        assert_eq!(stage.changing_calls(), ["Shutdown of cp-1"]);
        stage.until_cordoned("cp-1", false).await;
    });
}
