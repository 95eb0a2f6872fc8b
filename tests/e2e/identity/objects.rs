//! Tests invalid and manually edited objects.

use ichor_api::{TalosCluster, TalosMachine};
use ichor_test_env::identity::objects::{cluster, worker};
use ichor_test_env::{TestEnv, denied, with_env};
use kube::api::{ApiResource, DynamicObject, PostParams};
use kube::core::NamespaceResourceScope;
use kube::{Api, Resource};
use serde_json::{Value, json};

use crate::beds;

/// Creates an invalid object without Ichor's types, as any client could, and returns the API
/// server's error message.
async fn invalid<K>(env: &TestEnv, good: &Value, pointer: &str, value: Value) -> String
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    let mut object = good.clone();
    let (parent, key) = pointer.rsplit_once('/').unwrap();
    object.pointer_mut(parent).unwrap()[key] = value;
    let resource = ApiResource::erase::<K>(&());
    let api: Api<DynamicObject> = Api::default_namespaced_with(env.admin.clone(), &resource);
    let dynamic = serde_json::from_value(object).unwrap();
    match api.create(&PostParams::default(), &dynamic).await {
        Err(kube::Error::Api(status)) if status.code == 422 || status.code == 400 => status.message,
        other => panic!("{pointer}: {other:?}"),
    }
}

#[test]
fn api_server_rejects_invalid_machines() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let good = worker("odd", "demo", "127.0.2.1");
        let cases = [
            ("/metadata/name", json!("n".repeat(300)), "metadata.name"),
            (
                "/spec/clusterRef/name",
                json!("c".repeat(300)),
                "spec.clusterRef.name",
            ),
            ("/spec/clusterRef/name", json!(""), "spec.clusterRef.name"),
            ("/spec/role", json!("overseer"), "spec.role"),
            ("/spec/address", json!("a".repeat(300)), "spec.address"),
            ("/spec/address", json!(""), "spec.address"),
            ("/spec/address", json!("http://127.0.2.1/"), "spec.address"),
            ("/spec/rejected", json!(true), "rejected"),
            ("/spec/nodeName", json!("n".repeat(300)), "spec.nodeName"),
            ("/spec/nodeName", json!("Node_1"), "spec.nodeName"),
            (
                "/spec/drain",
                json!({"gracePeriodSeconds": 86_401}),
                "spec.drain.gracePeriodSeconds",
            ),
        ];
        for (pointer, value, named) in cases {
            let refused = invalid::<TalosMachine>(env, &good, pointer, value).await;
            assert!(refused.contains(named), "{pointer}: {refused}");
        }
    });
}

#[test]
fn api_server_rejects_invalid_clusters() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let good = cluster("odd", "none");
        let cases = [
            ("/metadata/name", json!("n".repeat(300)), "metadata.name"),
            ("/spec/controlPlane/count", json!(0), "1, 3 or 5"),
            ("/spec/controlPlane/count", json!(2), "1, 3 or 5"),
            ("/spec/controlPlane/count", json!(7), "1, 3 or 5"),
            (
                "/spec/workers",
                json!({"maxUnavailable": -1}),
                "maxUnavailable",
            ),
            (
                "/spec/workers",
                json!({"maxUnavailable": "101%"}),
                "maxUnavailable",
            ),
            ("/spec/schedulable", json!("perhaps"), "spec.schedulable"),
            ("/spec/approval", json!("lax"), "spec.approval"),
            ("/spec/deletionPolicy", json!("Burn"), "spec.deletionPolicy"),
            (
                "/spec/deletionPolicy",
                json!("Reset"),
                "kubernetes.credentialsSecretRef",
            ),
            ("/spec/drain", json!({"timeout": -1}), "spec.drain.timeout"),
            (
                "/spec/drain",
                json!({"timeout": 604_801}),
                "spec.drain.timeout",
            ),
            (
                "/spec/drain",
                json!({"gracePeriodSeconds": -1}),
                "spec.drain.gracePeriodSeconds",
            ),
            (
                "/spec/drain",
                json!({"emptyDir": "Burn"}),
                "spec.drain.emptyDir",
            ),
            (
                "/spec/drain",
                json!({"unmanaged": "Burn"}),
                "spec.drain.unmanaged",
            ),
            (
                "/spec/drain",
                json!({"skipSelector": "s".repeat(1025)}),
                "spec.drain.skipSelector",
            ),
            (
                "/spec/talos/credentialsSecretRef/name",
                json!(""),
                "credentialsSecretRef.name",
            ),
            (
                "/spec/talos/credentialsSecretRef/name",
                json!("s".repeat(300)),
                "credentialsSecretRef.name",
            ),
        ];
        for (pointer, value, named) in cases {
            let refused = invalid::<TalosCluster>(env, &good, pointer, value).await;
            assert!(refused.contains(named), "{pointer}: {refused}");
        }
    });
}

#[test]
fn duplicate_address_is_denied() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let taken = env.machine_of("worker-1").address().to_string();
        let refused = denied(env.try_create(worker("twin", "demo", &taken)).await);
        assert!(refused.contains("worker-1"), "{refused}");
    });
}
