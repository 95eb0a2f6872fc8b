//! Health checks hold a rollout unless they are known to pass.

use ichor_test_env::{WORK, with_env};
use serde_json::json;

use super::{apply, completes, configure, is_held, reboot_of_workers, succeeds};
use crate::beds;

#[test]
fn a_forbidden_unmatched_or_invalid_check_holds_the_rollout_without_quoting_objects() {
    with_env(&beds::SHARED_ETCD, async |env| {
        let check = json!({"apiVersion": "v1", "kind": "ConfigMap", "namespace": WORK,
            "selector": "app=database", "expression": "int(data.lag) < 10"});
        configure(env, json!({"healthChecks": [check]})).await;
        apply(env, reboot_of_workers("checked")).await;
        is_held(env, "checked", "HealthCheckForbidden", "app=database", &[]).await;
        let transitions = env.lock_transitions().await;

        let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list"]});
        let labels = json!({"ichor.maesh.dev/aggregate-to-health-checks": "true"});
        let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": {"name": "health-configmaps", "labels": labels}, "rules": [rule]});
        apply(env, role).await;
        is_held(env, "checked", "HealthCheckFailed", "no object", &[]).await;

        let replica = |name: &str, lag: &str| {
            json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"lag": lag},
                "metadata": {"namespace": WORK, "name": name, "labels": {"app": "database"}}})
        };
        apply(env, replica("private-b", "private")).await;
        apply(env, replica("private-a", "0")).await;
        is_held(
            env,
            "checked",
            "HealthCheckFailed",
            "cannot be evaluated",
            &[],
        )
        .await;
        assert_eq!(env.lock_transitions().await, transitions);

        apply(env, replica("private-b", "9")).await;
        completes(env, "checked").await;
        assert!(
            !json!(env.history.operations.versions())
                .to_string()
                .contains("private")
        );
        succeeds(env, "delete clusterrole health-configmaps", &[]).await;
        succeeds(env, "delete configmaps -l app=database -n", &[WORK]).await;
    });
}
