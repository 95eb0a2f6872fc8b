//! The `last-worker` rule under the default `schedulable: auto`, with tainted control planes.

use ichor_api::TalosOperation;
use ichor_api::conditions::PROGRESSING;
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use serde_json::json;

use super::{kubectl, plan, succeeds, with_objects};
use crate::common::{BED, Stage, on_stage};

const RULE: &str = "last-worker";
const TAINT: &str = "node-role.kubernetes.io/control-plane:NoSchedule";

/// Waits until the agent's status gives an editor this verdict for removing worker-1.
async fn until_verdict(stage: &Stage, verdict: &str) {
    stage
        .wait(&format!("the verdict {verdict}"), async || {
            let (_, check) = plan(stage, "remove worker-1 --context editor", RULE).await;
            (check["verdict"] == verdict)
                .then_some(())
                .ok_or(check.to_string())
        })
        .await;
}

#[test]
fn shutting_down_the_last_available_worker_requires_override() {
    on_stage(&BED, async |stage| {
        until_verdict(stage, "Proceed").await;
        succeeds(stage, "cordon worker-2").await;
        until_verdict(stage, "Refuse").await;

        // Having the verb is not enough: an administrator must also pass --override.
        let (code, check) = plan(stage, "shutdown worker-1", RULE).await;
        assert_eq!((code, &check["verdict"]), (3, &json!("Refuse")), "{check}");
        let refused = kubectl(stage, "ichor shutdown worker-1").await;
        assert_eq!(refused.code, code, "{refused:?}");
        assert!(format!("{refused:?}").contains("--override"), "{refused:?}");

        // The agent enforces the rule for a request that bypasses the plugin.
        let direct = [
            json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
            "metadata": {"namespace": NAMESPACE, "name": "direct"},
            "spec": {"clusterRef": {"name": CLUSTER},
                "node": {"machineRef": {"name": "worker-1"}, "action": "Shutdown"}}}),
        ];
        with_objects(stage, "create", &direct).await;
        let is_blocked = |operation: &TalosOperation| {
            let mut conditions = operation.status.iter().flat_map(|s| &s.conditions);
            let blocked = conditions.any(|c| c.type_ == PROGRESSING && c.reason == "LastWorker");
            blocked
                .then_some(())
                .ok_or(format!("{:?}", operation.status))
        };
        stage
            .history
            .operations
            .ever(stage, "direct", "the reason LastWorker", is_blocked)
            .await;
        with_objects(stage, "delete", &direct).await;
        assert_eq!(stage.changing_calls(), [""; 0]);

        succeeds(stage, "ichor shutdown worker-1 --override -w").await;
        assert_eq!(stage.changing_calls(), ["Shutdown of worker-1"]);
        stage.machine_of("worker-1").power_on().await;
        stage.until_cordoned("worker-1", false).await;
        succeeds(stage, "delete talosoperations --all").await;
    });
}

#[test]
fn the_last_available_worker_is_removed_only_once_a_control_plane_accepts_pods() {
    on_stage(&BED, async |stage| {
        succeeds(stage, "cordon worker-2").await;
        until_verdict(stage, "Refuse").await;
        let remove = "ichor remove worker-1 --yes --context editor";
        let (code, _) = plan(stage, "remove worker-1 --context editor", RULE).await;
        let refused = kubectl(stage, remove).await;
        assert_eq!((code, refused.code), (3, 3), "{refused:?}");
        stage.allow_delete("worker-1").await;
        let denied = kubectl(stage, "delete tm worker-1 --wait=false --context editor").await;
        assert!(denied.stderr.contains("[rule: last-worker]"), "{denied:?}");
        assert!(!stage.machine("worker-1").await.is_being_deleted());

        // Admission waives the rule for an administrator, and the plan predicts that.
        let (_, check) = plan(stage, "remove worker-1", RULE).await;
        assert_eq!(check["verdict"], "Proceed", "{check}");
        succeeds(stage, "delete tm worker-1 --dry-run=server").await;

        let taint = format!("taint node {} {TAINT}", stage.voters[0]);
        succeeds(stage, &format!("{taint}-")).await;
        until_verdict(stage, "Proceed").await;
        succeeds(stage, remove).await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        succeeds(stage, &taint).await;
    });
}
