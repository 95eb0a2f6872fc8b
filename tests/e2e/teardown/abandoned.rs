//! Tests removals whose finalizer was removed, or that lack consent.

use ichor_api::names;
use ichor_test_env::{denied, with_env};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use serde_json::json;

use crate::beds;

#[test]
fn cascading_deletion_without_allow_delete_is_held() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        // Adding an owner reference requires allow-delete.
        let owners: Api<ConfigMap> = Api::default_namespaced(env.admin.clone());
        let owner = json!({"metadata": {"name": "owner"}});
        let owner = owners
            .create(
                &PostParams::default(),
                &serde_json::from_value(owner).unwrap(),
            )
            .await
            .unwrap();
        let owned = json!({"metadata": {"ownerReferences": [{
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "name": "owner",
            "uid": owner.metadata.uid,
        }]}});
        let refused = denied(env.try_patch("worker-1", owned.clone()).await);
        assert!(refused.contains(names::ALLOW_DELETE), "{refused}");
        env.allow_delete("worker-1").await;
        env.patch("worker-1", owned).await;
        env.annotate("worker-1", names::ALLOW_DELETE, None).await;

        // Admission allows the garbage collector's deletion, and the agent holds the removal.
        owners
            .delete("owner", &DeleteParams::default())
            .await
            .unwrap();
        let message = env.stands("worker-1", "Held").await;
        assert!(message.contains(names::ALLOW_DELETE), "{message}");
        env.until_unlocked().await;
        env.until_cordoned("worker-1", false).await;
        assert_eq!(env.changing_calls(), [""; 0]);
        env.allow_delete("worker-1").await;
        env.gone("worker-1").await;
    });
}
