//! An upgrade that breaks the pod network must not reach every machine.

use ichor_api::operation::OperationPhase;
use ichor_tests::bed::BedOptions;
use ichor_tests::playground::command::Workload;
use serde_json::{Value, json};

use super::{SharedBed, Stage, new_version, receivers};
use crate::rollout::{kubectl, until, until_complete, until_reason};
use crate::workloads::{start, until_daemon_set_is_ready};

fn options() -> BedOptions {
    let mut options = super::options();
    options.agent_args.push("--daemon-set-wait=15s".to_owned());
    options
}

/// Raises `spec.talos.version`, and returns the name of the agent's operation.
async fn raise(stage: &Stage, version: &str) -> String {
    stage
        .patch_cluster(json!({"spec": {"talos": {"version": version}}}))
        .await;
    let started = async || {
        let status = stage.cluster().await.upgrade_status().cloned();
        status
            .and_then(|status| status.operation)
            .ok_or_else(String::new)
    };
    stage.wait("the upgrade to start", started).await
}

#[test]
fn a_broken_network_pod_stops_the_upgrade_and_the_advised_rollback_repairs_it() {
    static BED: SharedBed = SharedBed::slow(options);
    BED.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        let (before, version) = (
            stage.machine_of("cp-1").system().version,
            new_version(stage, "cp-1"),
        );
        start(
            stage,
            Workload::Network {
                broken_on: version.clone(),
            },
        )
        .await;
        until_daemon_set_is_ready(stage).await;
        let name = raise(stage, &version).await;

        until_reason(stage, &name, "AwaitingDaemonSets").await;
        let first = receivers(stage, "Upgrade").remove(0);
        stage.until_cordoned(&first, false).await;
        stage.until_unlocked().await;
        let paused = until_reason(stage, &name, "DaemonSetNotReady").await;
        assert_eq!(paused.phase(), OperationPhase::Paused);
        assert!(paused.status.unwrap().message.contains("pod default/cni-"));
        assert_eq!(receivers(stage, "Upgrade"), [first.as_str()]);

        let why = stage.kubectl(&["ichor", "why", &first]).await;
        assert_eq!(why.code, 4, "{why:?}");
        let advice = why
            .stdout
            .lines()
            .find(|line| line.contains("ichor rollback"));
        let created = stage.types(advice.unwrap(), "y\n", "").await;
        assert_eq!(created.code, 0, "{created:?}");
        let mut words = created.stdout.split_whitespace();
        let rollback = words.find(|word| word.starts_with("rollback-")).unwrap();
        until_complete(stage, rollback).await;
        until_daemon_set_is_ready(stage).await;
        assert_eq!(stage.machine_of(&first).system().version, before);
        until_complete(stage, &name).await;
        assert_eq!(receivers(stage, "Upgrade"), [first.as_str(); 2]);
    });
}

#[test]
fn an_updated_daemon_set_is_excused_on_one_machine_and_stops_the_upgrade_on_the_second() {
    static BED: SharedBed = SharedBed::slow(options);
    BED.run(async |bed| {
        let mut stage = Stage::unrestored(bed).await;
        stage.patience *= 3;
        let stage = &stage;
        start(
            stage,
            Workload::Network {
                broken_on: "none".to_owned(),
            },
        )
        .await;
        until_daemon_set_is_ready(stage).await;
        // Only the pods that are created after a reboot use this template.
        let template: Value = json!({"metadata": {"annotations": {"ichor-bed/ready": "false"}}});
        let patch = json!({"spec": {"updateStrategy": {"type": "OnDelete"}, "template": template}});
        kubectl(stage, &format!("patch daemonset cni -p {patch}")).await;
        let name = raise(stage, &new_version(stage, "cp-1")).await;

        let stopped = until(stage, &name, "the upgrade to stop", |o| {
            o.phase() == OperationPhase::Paused || o.phase().is_over()
        });
        assert_eq!(stopped.await.phase(), OperationPhase::Paused);
        let upgraded = receivers(stage, "Upgrade");
        assert_eq!(upgraded.len(), 2, "{upgraded:?}");
        let warnings = "get events --field-selector type=Warning,reason=DaemonSetNotReady -o name";
        assert!(
            kubectl(stage, warnings)
                .await
                .trim()
                .ends_with(&upgraded[0])
        );
    });
}
