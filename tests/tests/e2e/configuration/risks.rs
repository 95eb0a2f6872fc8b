//! Tests how the agent applies and reports each risk class.

use ichor_api::ConditionStatus;
use ichor_api::conditions::CONFIG_APPLIED;
use ichor_machine_config::risk;
use ichor_tests::shared::SharedBed;

use super::{BED, SYSCTL, create, document, has_failed_trial, trials};
use crate::common::patches::{apply, delete, patch, patch_for, until, until_unpatched};
use crate::common::{self, Stage, on_stage};

static TALOS_1_13: SharedBed = SharedBed::slow(|| {
    let mut options = common::options();
    "1.13".clone_into(&mut options.talos);
    options
        .agent_args
        .push("--configuration-trial=15s".to_owned());
    options
});

pub fn file(name: &str) -> String {
    std::fs::read_to_string(format!(
        "{}/patches/{name}.yaml",
        env!("CARGO_MANIFEST_DIR")
    ))
    .unwrap()
}

async fn assert_reverted(stage: &Stage, role: &str, text: &str, part: &str) {
    let earlier = trials(stage).len();
    create(stage, &patch("wrong", role, text)).await;
    until(stage, "wrong", "Refused").await;
    let tried = trials(stage).split_off(earlier);
    assert_eq!(tried.len(), 1, "{tried:?}");
    assert!(has_failed_trial(stage, &tried[0].node).await);
    for node in stage.bed.sim().nodes() {
        assert!(
            !(node.config() + &node.active_config()).contains(part),
            "{}",
            node.name
        );
    }
    delete(stage, "wrong").await;
    until_unpatched(stage).await;
}

#[test]
fn a_wrong_node_ip_subnet_is_reverted_although_the_node_stays_ready() {
    on_stage(&BED, async |stage| {
        let text = document("KubeNodeConfig", "nodeIP: {validSubnets: [192.0.2.0/24]}");
        assert_reverted(stage, "worker", &text, "validSubnets").await;
    });
}

#[test]
#[ignore = "make proof: needs Talos 1.13"]
fn trials_of_v1alpha1_fields_keep_only_working_values() {
    on_stage(&TALOS_1_13, async |stage| {
        let audit = "cluster: {apiServer: {auditPolicy: {apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{levle: None}]}}}";
        assert_reverted(stage, "controlplane", audit, "levle").await;
        assert_reverted(
            stage,
            "worker",
            "machine: {time: {servers: [time.invalid]}}",
            "time.invalid",
        )
        .await;
        assert_reverted(
            stage,
            "worker",
            "machine: {network: {nameservers: [203.0.113.53]}}",
            "203.0.113",
        )
        .await;
        let right = file("02-kubelet-node-ip").replace("192.0.2.0/24", "127.0.0.0/8");
        create(stage, &patch_for("right", "worker-1", &right)).await;
        until(stage, "right", "Applied").await;
        delete(stage, "right").await;
        until_unpatched(stage).await;
    });
}

#[test]
#[ignore = "make proof: needs Talos 1.13"]
fn the_status_explains_changes_that_have_no_immediate_effect() {
    on_stage(&TALOS_1_13, async |stage| {
        for (name, map, key) in [
            ("03-proxy-disabled", "cluster.proxy", ""),
            ("09-install", "machine.install", ""),
            ("17-system-volume", "VolumeConfig", "EPHEMERAL"),
        ] {
            create(stage, &patch_for(name, &stage.voters[0], &file(name))).await;
            let (message, note) = (
                until(stage, name, "Applied").await,
                risk(map, key, None).note,
            );
            assert!(!note.is_empty() && message.contains(note), "{message}");
            delete(stage, name).await;
        }
        until_unpatched(stage).await;
        assert!(trials(stage).is_empty());
    });
}

#[test]
#[ignore = "make proof: needs Talos 1.13"]
fn a_staged_file_survives_a_live_change_and_needs_one_reboot() {
    on_stage(&TALOS_1_13, async |stage| {
        let reboot = async || {
            stage
                .until_condition(
                    "worker-1",
                    CONFIG_APPLIED,
                    ConditionStatus::False,
                    "RebootPending",
                )
                .await;
            let ran = stage.kubectl(&["ichor", "reboot", "worker-1", "-w"]).await;
            assert_eq!(ran.code, 0, "{ran:?}");
        };
        let active = || {
            stage
                .machine_of("worker-1")
                .active_config()
                .matches("20-customization")
                .count()
        };
        create(
            stage,
            &patch_for("file", "worker-1", &file("01-machine-files")),
        )
        .await;
        until(stage, "file", "RebootPending").await;
        create(stage, &patch_for("live", "worker-1", SYSCTL)).await;
        until(stage, "live", "Applied").await;
        assert_eq!(active(), 0);
        reboot().await;
        until(stage, "file", "Applied").await;
        assert_eq!(active(), 1);
        delete(stage, "live").await;
        delete(stage, "file").await;
        reboot().await;
        until_unpatched(stage).await;
    });
}

#[test]
#[ignore = "make proof: needs Talos 1.13"]
fn guarded_and_too_recent_changes_wait_without_blocking_others() {
    on_stage(&TALOS_1_13, async |stage| {
        let recent = document("FilesystemTrimConfig", "interval: 24h");
        create(stage, &patch("recent", "worker", &recent)).await;
        stage
            .until_condition(
                "worker-1",
                CONFIG_APPLIED,
                ConditionStatus::False,
                "NeedsUpgrade",
            )
            .await;
        let (name, node) = (&stage.voters[0], stage.machine_of(&stage.voters[0]));
        let mut cni = patch_for("cni", name, &file("04-cni-none"));
        create(stage, &cni).await;
        let message = until(stage, "cni", "Refused").await;
        assert!(
            message.contains("spec.allow") && message.contains("cluster.network.cni"),
            "{message}"
        );
        assert_eq!(stage.changing_calls(), [""; 0]);
        for role in ["worker", "controlplane"] {
            create(stage, &patch(role, role, SYSCTL)).await;
            until(stage, role, "Applied").await;
        }
        assert!(!node.config().contains("cni:"));

        cni.spec.allow = vec!["cluster.network.cni".to_owned()];
        apply(stage, &cni).await;
        until(stage, "cni", "Applied").await;
        assert!(node.config().contains("cni:"));
        for name in ["recent", "cni", "worker", "controlplane"] {
            delete(stage, name).await;
        }
        until_unpatched(stage).await;
    });
}
