//! Health checks hold a rollout unless they are known to pass.

use ichor_test_env::{WORK, on_stage};
use serde_json::json;

use super::{apply, completes, configure, is_held, reboot_of_workers, succeeds};
use crate::beds;

#[test]
fn a_forbidden_unmatched_or_invalid_check_holds_the_rollout_without_quoting_objects() {
    on_stage(&beds::SHARED_ETCD, async |stage| {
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
