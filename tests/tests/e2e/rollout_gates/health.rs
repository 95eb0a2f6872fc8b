//! Health checks hold a rollout unless they are known to pass.

use serde_json::json;

use super::{BED, apply, completes, configure, is_held, kubectl, reboot_of_workers, succeeds};
use crate::common::{WORK, on_stage};

#[test]
fn a_forbidden_unmatched_or_invalid_check_holds_the_rollout_without_quoting_objects() {
    on_stage(&BED, async |stage| {
        let check = json!({"apiVersion": "v1", "kind": "ConfigMap", "namespace": WORK,
            "selector": "app=database", "expression": "int(data.lag) < 10"});
        configure(stage, json!({"healthChecks": [check]})).await;
        apply(stage, reboot_of_workers("checked")).await;
        is_held(
            stage,
            "checked",
            "HealthCheckForbidden",
            "app=database",
            &[],
        )
        .await;
        let transitions = stage.lock_transitions().await;

        let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list"]});
        let labels = json!({"ichor.maesh.dev/aggregate-to-health-checks": "true"});
        let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": {"name": "health-configmaps", "labels": labels}, "rules": [rule]});
        apply(stage, role).await;
        is_held(stage, "checked", "HealthCheckFailed", "no object", &[]).await;

        let replica = |name: &str, lag: &str| {
            json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"lag": lag},
                "metadata": {"namespace": WORK, "name": name, "labels": {"app": "database"}}})
        };
        apply(stage, replica("private-b", "private")).await;
        apply(stage, replica("private-a", "0")).await;
        is_held(
            stage,
            "checked",
            "HealthCheckFailed",
            "cannot be evaluated",
            &[],
        )
        .await;
        assert_eq!(stage.lock_transitions().await, transitions);

        apply(stage, replica("private-b", "9")).await;
        completes(stage, "checked").await;
        assert!(
            !json!(stage.history.operations.versions())
                .to_string()
                .contains("private")
        );
        succeeds(stage, "delete clusterrole health-configmaps", &[]).await;
        succeeds(stage, "delete configmaps -l app=database -n", &[WORK]).await;
    });
}

#[test]
fn allow_empty_passes_without_objects_but_not_without_their_kind_or_permission() {
    on_stage(&BED, async |stage| {
        let set = async |kind: &str, allow_empty: bool| {
            let check = json!({"apiVersion": "v1", "kind": kind, "selector": "backup=running",
                "expression": "false", "allowEmpty": allow_empty});
            configure(stage, json!({"healthChecks": [check]})).await;
        };
        set("Node", false).await;
        apply(stage, reboot_of_workers("idle")).await;
        is_held(stage, "idle", "HealthCheckFailed", "allowEmpty", &[]).await;
        let doctor = kubectl(stage, "ichor doctor --timeout=0 -o json", &[]).await;
        assert!(doctor.stdout.contains("set allowEmpty"), "{doctor:?}");
        set("Typo", true).await;
        is_held(stage, "idle", "HealthCheckFailed", "not serve", &[]).await;
        set("Service", true).await;
        is_held(stage, "idle", "HealthCheckForbidden", "Service", &[]).await;

        succeeds(stage, "label node worker-2 backup=running", &[]).await;
        set("Node", true).await;
        is_held(stage, "idle", "HealthCheckFailed", "is false", &[]).await;
        succeeds(stage, "label node worker-2 backup-", &[]).await;
        completes(stage, "idle").await;
    });
}

#[test]
fn a_check_that_turns_false_holds_the_next_machine() {
    on_stage(&BED, async |stage| {
        let check = json!({"apiVersion": "v1", "kind": "Node", "name": "worker-1",
            "expression": "!has(metadata.labels.alert)"});
        configure(stage, json!({"healthChecks": [check]})).await;
        stage.blocked_pod("worker-1").await;
        apply(stage, reboot_of_workers("rechecked")).await;
        stage.until_cordoned("worker-1", true).await;
        succeeds(stage, "label node worker-1 alert=firing", &[]).await;
        stage.free("worker-1").await;
        is_held(
            stage,
            "rechecked",
            "HealthCheckFailed",
            "healthChecks[0] (Node worker-1)",
            &["worker-1"],
        )
        .await;
        succeeds(stage, "label node worker-1 alert-", &[]).await;
        completes(stage, "rechecked").await;
    });
}
