//! Kubernetes upgrades with crashes, removed resources and stalled workloads.
//!
//! Needs kube-controller-manager: it rolls out the manifests, which the agent applies server-side.

use ichor_api::kubernetes::{KubernetesStep, UnappliedReason};
use ichor_api::operation::OperationPhase;
use ichor_test_env::kubernetes_upgrade::{
    MACHINES, OLD, configured, edit, on_old_version, request, system,
};
use ichor_test_env::rollout::{kubectl, until, until_complete, until_reason};
use serde_json::json;

#[test]
fn removed_resources_block_a_stalled_workload_pauses_and_deleted_objects_stay_deleted() {
    on_old_version(&super::BED, async |env| {
        for name in MACHINES {
            edit(env.machine_of(name), OLD, "v1.34.3");
        }
        let apply = async |object: serde_json::Value| {
            let path = env.bed.state().join("object.json");
            std::fs::write(&path, object.to_string()).unwrap();
            system(env, &format!("apply -f {}", path.display())).await;
        };
        // A CRD stands in for the alpha API, which the bed no longer has.
        let crd = "storageversionmigrations.storagemigration.k8s.io";
        apply(json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": crd, "annotations": {"api-approved.kubernetes.io": "unapproved"}},
            "spec": {
                "group": "storagemigration.k8s.io", "scope": "Namespaced",
                "names": {"kind": "StorageVersionMigration", "plural": "storageversionmigrations"},
                "versions": [{"name": "v1alpha1", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": {"type": "object"}}}],
            },
        }))
        .await;
        let migrations =
            "/apis/storagemigration.k8s.io/v1alpha1/namespaces/default/storageversionmigrations";
        let migration = json!({"apiVersion": "storagemigration.k8s.io/v1alpha1", "kind": "StorageVersionMigration", "metadata": {"name": "old"}});
        env.wait("the StorageVersionMigration", async || {
            let request = http::Request::post(migrations)
                .header("content-type", "application/json")
                .body(migration.to_string().into_bytes());
            env.admin
                .request_text(request.unwrap())
                .await
                .map_err(|e| e.to_string())
        })
        .await;
        system(
            env,
            "delete ds/kube-proxy deploy/coredns --ignore-not-found",
        )
        .await;
        apply(json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "talos-bootstrap-manifests-inventory"},
            "data": {"kube-system_kube-proxy_apps_DaemonSet": ""},
        }))
        .await;
        kubectl(env, "cordon worker-1 worker-2").await;

        request(env, "objects", "v1.35.0").await;
        let blocked = until_reason(env, "objects", "RemovedFeatureInUse").await;
        assert!(
            blocked
                .status
                .unwrap()
                .message
                .contains("storageversionmigrations")
        );
        assert!(configured(env).is_empty());
        kubectl(env, &format!("delete --raw {migrations}/old")).await;

        until(env, "objects", "the manifests", |o| {
            o.kubernetes_step() == KubernetesStep::Manifests
        })
        .await;
        let paused = until_reason(env, "objects", "ManifestFailed").await;
        assert_eq!(paused.phase(), OperationPhase::Paused);
        kubectl(env, "uncordon worker-1 worker-2").await;
        kubectl(env, "ichor resume objects").await;
        until_complete(env, "objects").await;
        let ended = until(env, "objects", "the report", |_| true).await;
        let report = ended
            .status
            .unwrap()
            .kubernetes
            .unwrap()
            .unapplied_manifests;
        assert_eq!(report[0].reason, UnappliedReason::Deleted, "{report:?}");
        assert_eq!(system(env, "get ds -o name").await, "");
    });
}
