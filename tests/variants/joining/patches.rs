//! A new machine receives its established patches in its first configuration.

use ichor_api::ConditionStatus;
use ichor_api::conditions::CONFIG_APPLIED;
use ichor_bed::sim::{Role, configuration};
use ichor_talos::ApplyMode;
use ichor_test_env::joining::{fingerprint, until_healthy};
use ichor_test_env::patches::{apply, delete, patch_for, until, until_unpatched};
use ichor_test_env::{SOON, Stage, on_stage};
use serde_json::json;

use super::BED;

async fn settle_quickly(stage: &Stage) {
    stage
        .patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}}))
        .await;
}

#[test]
fn after_a_crash_a_control_plane_has_only_proven_values_and_the_clusters_installer() {
    on_stage(&BED, async |stage| {
        settle_quickly(stage).await;
        let (first, new) = (&stage.voters[0], &stage.spare);
        let reboot = async |machines: &[&str]| {
            for name in machines {
                stage
                    .until_condition(
                        name,
                        CONFIG_APPLIED,
                        ConditionStatus::False,
                        "RebootPending",
                    )
                    .await;
            }
            let ran = stage
                .kubectl(&[&["ichor", "reboot", "-w"], machines].concat())
                .await;
            assert_eq!(ran.code, 0, "{ran:?}");
        };
        let mut etcd = patch_for(
            "etcd",
            first,
            "cluster: {etcd: {extraArgs: {snapshot-count: 20000}}}",
        );
        etcd.spec.target.machines = Some(vec![first.clone(), new.clone()]);
        apply(stage, &etcd).await;
        let unproven = "cluster: {etcd: {extraArgs: {heartbeat-interval: 5000}}}";
        apply(stage, &patch_for("unproven", new, unproven)).await;
        reboot(&[first]).await;
        let installers =
            json!([{"target": {"machines": [new]}, "repository": "registry.example/installer"}]);
        stage.patch_cluster(json!({"spec": {"upgrades": {"installers": installers}, "rollout": {"paused": true}}})).await;

        let (node, agents) = (stage.machine_of(new), stage.bed.agents().unwrap());
        node.disk_replaced();
        fingerprint(stage).await;
        agents.failpoint("join-after-call", None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();
        stage
            .patch(new, json!({"spec": {"approved": true, "join": "Any"}}))
            .await;
        stage.until_stopped("join-after-call").await;
        let has = [
            "snapshot-count",
            "registry.example/installer:v1.14.1",
            "heartbeat",
        ]
        .map(|part| node.config().contains(part));
        assert_eq!(has, [true, true, false], "{}", node.config());
        stage
            .patch_cluster(json!({"spec": {"upgrades": null, "rollout": null}}))
            .await;
        agents.start_again(None).await.unwrap();
        until_healthy(stage).await;
        until(stage, "etcd", "Applied").await;
        // The remaining value cannot be staged among four control planes, so the removal must not wait for it.
        let ran = stage
            .kubectl(&["ichor", "replace", first, "--with", new, "--yes"])
            .await;
        assert_eq!(ran.code, 4, "{ran:?}");
        assert_eq!(stage.calls_of("Reset").len(), 1, "{ran:?}");
        until(stage, "unproven", "RebootPending").await;
        delete(stage, "unproven").await;
        stage
            .until_condition(new, CONFIG_APPLIED, ConditionStatus::True, "Applied")
            .await;

        delete(stage, "etcd").await;
        reboot(&[new]).await;
        until_unpatched(stage).await;
        assert!(!node.config().contains("snapshot-count"));
        node.reconfigure(configuration(Role::ControlPlane), ApplyMode::Now);
    });
}
