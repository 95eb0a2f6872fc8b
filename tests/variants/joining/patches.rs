//! A new machine receives its established patches in its first configuration.

use ichor_api::ConditionStatus;
use ichor_api::conditions::CONFIG_APPLIED;
use ichor_bed::sim::{Role, configuration};
use ichor_talos::ApplyMode;
use ichor_test_env::joining::{fingerprint, until_healthy};
use ichor_test_env::patches::{apply, delete, patch_for, until, until_unpatched};
use ichor_test_env::{SOON, TestEnv, with_env};
use serde_json::json;

use super::BED;

async fn settle_quickly(env: &TestEnv) {
    env.patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}}))
        .await;
}

#[test]
fn after_a_crash_a_control_plane_has_only_proven_values_and_the_clusters_installer() {
    with_env(&BED, async |env| {
        settle_quickly(env).await;
        let (first, new) = (&env.voters[0], &env.spare);
        let reboot = async |machines: &[&str]| {
            for name in machines {
                env.until_condition(
                    name,
                    CONFIG_APPLIED,
                    ConditionStatus::False,
                    "RebootPending",
                )
                .await;
            }
            let ran = env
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
        apply(env, &etcd).await;
        let unproven = "cluster: {etcd: {extraArgs: {heartbeat-interval: 5000}}}";
        apply(env, &patch_for("unproven", new, unproven)).await;
        reboot(&[first]).await;
        let installers =
            json!([{"target": {"machines": [new]}, "repository": "registry.example/installer"}]);
        env.patch_cluster(
            json!({"spec": {"upgrades": {"installers": installers}, "rollout": {"paused": true}}}),
        )
        .await;

        let (node, agents) = (env.machine_of(new), env.bed.agents().unwrap());
        node.disk_replaced();
        fingerprint(env).await;
        agents.failpoint("join-after-call", None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();
        env.patch(new, json!({"spec": {"approved": true, "join": "Any"}}))
            .await;
        env.until_stopped("join-after-call").await;
        let has = [
            "snapshot-count",
            "registry.example/installer:v1.14.1",
            "heartbeat",
        ]
        .map(|part| node.config().contains(part));
        assert_eq!(has, [true, true, false], "{}", node.config());
        env.patch_cluster(json!({"spec": {"upgrades": null, "rollout": null}}))
            .await;
        agents.start_again(None).await.unwrap();
        until_healthy(env).await;
        until(env, "etcd", "Applied").await;
        // The remaining value cannot be staged among four control planes, so the removal must not wait for it.
        let ran = env
            .kubectl(&["ichor", "replace", first, "--with", new, "--yes"])
            .await;
        assert_eq!(ran.code, 4, "{ran:?}");
        assert_eq!(env.calls_of("Reset").len(), 1, "{ran:?}");
        until(env, "unproven", "RebootPending").await;
        delete(env, "unproven").await;
        env.until_condition(new, CONFIG_APPLIED, ConditionStatus::True, "Applied")
            .await;

        delete(env, "etcd").await;
        reboot(&[new]).await;
        until_unpatched(env).await;
        assert!(!node.config().contains("snapshot-count"));
        node.reconfigure(configuration(Role::ControlPlane), ApplyMode::Now);
    });
}
