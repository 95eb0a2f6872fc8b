//! Tests that a refused removal sends nothing and leaves no cordon or lock.

use ichor_api::cluster::AlarmKind;
use ichor_api::conditions::HEALTHY;
use ichor_api::{ConditionStatus, TalosMachine, names};
use ichor_test_env::{BED, Stage, denied, on_stage};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::json;

/// Asserts that the blocked removal holds no lock and has changed nothing.
async fn nothing_is_begun(stage: &Stage, name: &str) {
    stage.until_unlocked().await;
    stage.until_cordoned(name, false).await;
    assert_eq!(stage.changing_calls(), [""; 0]);
}

#[test]
fn lost_quorum_blocks_removal_and_suggests_a_restore() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let [one, two, three] = &stage.voters;
        stage.machine_of(one).etcd_stop();
        stage.machine_of(two).etcd_stop();
        stage.delete(one).await;
        // At first, the message only lists the machines that were queried and their errors.
        let message = stage.stands(one, "EtcdUnreachable").await;
        for name in [three, &stage.spare] {
            let address = stage.machine_of(name).address().to_string();
            assert!(message.contains(&address), "{message}");
        }
        let message = stage.stands(one, "QuorumLost").await;
        assert!(message.contains("snapshot"), "{message}");
        nothing_is_begun(stage, one).await;

        // The removal resumes automatically when they return.
        stage.machine_of(one).etcd_start();
        stage.machine_of(two).etcd_start();
        stage.gone(one).await;
    });
}

#[test]
fn full_etcd_blocks_removal_and_suggests_commands() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let [going, full, _] = &stage.voters;
        let node = stage.machine_of(full);
        node.etcd_alarm("NOSPACE", true).await.unwrap();
        stage.delete(going).await;
        let defrag = format!("talosctl -n {} etcd defrag", node.address());
        let message = stage.stands_saying(going, "EtcdUnhealthy", &defrag).await;
        assert!(!message.contains("restore"), "{message}");
        nothing_is_begun(stage, going).await;
        let message = stage
            .until_cluster(HEALTHY, ConditionStatus::False, "EtcdUnhealthy")
            .await;
        assert!(message.contains("etcd alarm disarm"), "{message}");
        let etcd = stage.cluster().await.status.unwrap().etcd.unwrap();
        assert_eq!(etcd.alarms.len(), 1, "{:?}", etcd.alarms);
        assert_eq!(etcd.alarms[0].alarm, AlarmKind::NoSpace);
        node.etcd_alarm("NOSPACE", false).await.unwrap();
        stage.gone(going).await;
    });
}

#[test]
fn deleting_the_last_worker_requires_override() {
    on_stage(&BED, async |stage| {
        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        stage
            .patch_cluster(json!({"spec": {"schedulable": "false"}}))
            .await;
        let editor: Api<TalosMachine> =
            Api::default_namespaced(stage.bed.client("editor").await.unwrap());
        stage.allow_delete("worker-2").await;
        let refused = denied(editor.delete("worker-2", &DeleteParams::default()).await);
        assert!(refused.contains("[rule: last-worker]"), "{refused}");

        // A user with `override` can delete it, and the override is recorded.
        stage.try_delete("worker-2").await.unwrap();
        stage.gone("worker-2").await;
        let overrides = stage.cluster().await.status.unwrap().overrides;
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
    on_stage(&BED, async |stage| {
        // Under `auto`, the tainted control planes would already protect the last worker.
        stage
            .patch_cluster(json!({"spec": {"schedulable": "true"}}))
            .await;
        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        stage.blocked_pod("worker-2").await;
        stage.delete("worker-2").await;
        stage.stands("worker-2", "DrainFailed").await;
        // Make the control planes unschedulable.
        stage
            .patch_cluster(json!({"spec": {"schedulable": "false"}}))
            .await;
        let message = stage.stands("worker-2", "LastWorker").await;
        assert!(message.contains(names::ALLOW_LAST_WORKER), "{message}");
        stage.until_unlocked().await;
        stage.until_cordoned("worker-2", false).await;
        stage.free("worker-2").await;

        let waive = json!({"metadata": {"annotations": {names::ALLOW_LAST_WORKER: "true"}}});
        let editor: Api<TalosMachine> =
            Api::default_namespaced(stage.bed.client("editor").await.unwrap());
        let refused = denied(
            editor
                .patch("worker-2", &PatchParams::default(), &Patch::Merge(&waive))
                .await,
        );
        assert!(refused.contains("override"), "{refused}");
        stage.patch("worker-2", waive).await;
        stage.gone("worker-2").await;
    });
}
