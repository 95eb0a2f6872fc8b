//! Tests that a refused removal sends nothing and leaves no cordon or lock.

use ichor_api::cluster::AlarmKind;
use ichor_api::conditions::HEALTHY;
use ichor_api::{ConditionStatus, TalosMachine, names};
use ichor_test_env::{BED, TestEnv, denied, with_env};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::json;

/// Asserts that the blocked removal holds no lock and has changed nothing.
async fn nothing_is_begun(env: &TestEnv, name: &str) {
    env.until_unlocked().await;
    env.until_cordoned(name, false).await;
    assert_eq!(env.changing_calls(), [""; 0]);
}

#[test]
fn lost_quorum_blocks_removal_and_suggests_a_restore() {
    with_env(&BED, async |env| {
        env.join_spare().await;
        let [one, two, three] = &env.voters;
        env.machine_of(one).etcd_stop();
        env.machine_of(two).etcd_stop();
        env.delete(one).await;
        // At first, the message only lists the machines that were queried and their errors.
        let message = env.stands(one, "EtcdUnreachable").await;
        for name in [three, &env.spare] {
            let address = env.machine_of(name).address().to_string();
            assert!(message.contains(&address), "{message}");
        }
        let message = env.stands(one, "QuorumLost").await;
        assert!(message.contains("snapshot"), "{message}");
        nothing_is_begun(env, one).await;

        // The removal resumes automatically when they return.
        env.machine_of(one).etcd_start();
        env.machine_of(two).etcd_start();
        env.gone(one).await;
    });
}

#[test]
fn full_etcd_blocks_removal_and_suggests_commands() {
    with_env(&BED, async |env| {
        env.join_spare().await;
        let [going, full, _] = &env.voters;
        let node = env.machine_of(full);
        node.etcd_alarm("NOSPACE", true).await.unwrap();
        env.delete(going).await;
        let message = env
            .stands_saying(going, "EtcdUnhealthy", "defragmented")
            .await;
        assert!(!message.contains("restore"), "{message}");
        nothing_is_begun(env, going).await;
        let message = env
            .until_cluster(HEALTHY, ConditionStatus::False, "EtcdUnhealthy")
            .await;
        assert!(message.contains("defragmented"), "{message}");
        let why = env.kubectl(&["ichor", "why"]).await;
        assert!(
            why.stdout.contains("  kubectl ichor defrag --nodes "),
            "{why:?}"
        );
        let etcd = env.cluster().await.status.unwrap().etcd.unwrap();
        assert_eq!(etcd.alarms.len(), 1, "{:?}", etcd.alarms);
        assert_eq!(etcd.alarms[0].alarm, AlarmKind::NoSpace);
        node.etcd_alarm("NOSPACE", false).await.unwrap();
        env.gone(going).await;
    });
}

#[test]
fn deleting_the_last_worker_requires_override() {
    with_env(&BED, async |env| {
        env.delete("worker-1").await;
        env.gone("worker-1").await;
        env.patch_cluster(json!({"spec": {"schedulable": "false"}}))
            .await;
        let editor: Api<TalosMachine> =
            Api::default_namespaced(env.bed.client("editor").await.unwrap());
        env.allow_delete("worker-2").await;
        let refused = denied(editor.delete("worker-2", &DeleteParams::default()).await);
        assert!(refused.contains("[rule: last-worker]"), "{refused}");

        // A user with `override` can delete it, and the override is recorded.
        env.try_delete("worker-2").await.unwrap();
        env.gone("worker-2").await;
        let overrides = env.cluster().await.status.unwrap().overrides;
        assert!(
            overrides
                .iter()
                .any(|o| o.name == "worker-2" && o.user == "admin"),
            "{overrides:?}"
        );
    });
}

#[test]
fn last_worker_removal_is_blocked_until_waived_with_override() {
    with_env(&BED, async |env| {
        // Under `auto`, the tainted control planes would already protect the last worker.
        env.patch_cluster(json!({"spec": {"schedulable": "true"}}))
            .await;
        env.delete("worker-1").await;
        env.gone("worker-1").await;
        env.blocked_pod("worker-2").await;
        env.delete("worker-2").await;
        env.stands("worker-2", "DrainFailed").await;
        // Make the control planes unschedulable.
        env.patch_cluster(json!({"spec": {"schedulable": "false"}}))
            .await;
        let message = env.stands("worker-2", "LastWorker").await;
        assert!(message.contains(names::ALLOW_LAST_WORKER), "{message}");
        env.until_unlocked().await;
        env.until_cordoned("worker-2", false).await;
        env.free("worker-2").await;

        let waive = json!({"metadata": {"annotations": {names::ALLOW_LAST_WORKER: "true"}}});
        let editor: Api<TalosMachine> =
            Api::default_namespaced(env.bed.client("editor").await.unwrap());
        let refused = denied(
            editor
                .patch("worker-2", &PatchParams::default(), &Patch::Merge(&waive))
                .await,
        );
        assert!(refused.contains("override"), "{refused}");
        env.patch("worker-2", waive).await;
        env.gone("worker-2").await;
    });
}
