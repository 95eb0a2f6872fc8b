//! Tests invalid and manually edited objects.

use ichor_api::common::find_condition;
use ichor_api::conditions::READY;
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, names};
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::NamespaceResourceScope;
use kube::{Api, Resource};
use serde_json::{Value, json};

use super::BED;
use crate::common::{Stage, denied, on_stage};

fn cluster(name: &str, secret: &str) -> Value {
    json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1",
        "kind": "TalosCluster",
        "metadata": {"name": name},
        "spec": {
            "controlPlane": {"count": 3},
            "talos": {"credentialsSecretRef": {"name": secret}},
        },
    })
}

fn worker(name: &str, cluster: &str, address: &str) -> Value {
    json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1",
        "kind": "TalosMachine",
        "metadata": {"name": name},
        "spec": {
            "clusterRef": {"name": cluster},
            "role": "worker",
            "approved": true,
            "address": address,
        },
    })
}

#[test]
#[ignore = "make proof: needs the API server's validation of long names"]
fn removal_without_a_cluster_is_blocked_until_canceled() {
    on_stage(&BED, async |stage| {
        // Both names have the maximum length.
        let (name, cluster) = ("m".repeat(253), "c".repeat(253));
        stage.create(worker(&name, &cluster, "127.0.2.1")).await;
        let message = stage
            .until_condition(&name, READY, ConditionStatus::False, "ClusterMissing")
            .await;
        assert!(message.contains(&cluster), "{message}");
        stage.delete(&name).await;
        let message = stage.stands(&name, "ClusterMissing").await;
        assert!(message.contains("--cancel"), "{message}");
        stage
            .annotate(&name, names::CANCEL_REMOVAL, Some("true"))
            .await;
        stage.gone(&name).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
    });
}

/// Creates an invalid object without Ichor's types, as any client could, and returns the API
/// server's error message.
async fn invalid<K>(stage: &Stage, good: &Value, pointer: &str, value: Value) -> String
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    let mut object = good.clone();
    let (parent, key) = pointer.rsplit_once('/').unwrap();
    object.pointer_mut(parent).unwrap()[key] = value;
    let resource = ApiResource::erase::<K>(&());
    let api: Api<DynamicObject> = Api::default_namespaced_with(stage.admin.clone(), &resource);
    let dynamic = serde_json::from_value(object).unwrap();
    match api.create(&PostParams::default(), &dynamic).await {
        Err(kube::Error::Api(status)) if status.code == 422 || status.code == 400 => status.message,
        other => panic!("{pointer}: {other:?}"),
    }
}

#[test]
fn api_server_rejects_invalid_machines() {
    on_stage(&BED, async |stage| {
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
            let refused = invalid::<TalosMachine>(stage, &good, pointer, value).await;
            assert!(refused.contains(named), "{pointer}: {refused}");
        }
    });
}

#[test]
fn api_server_rejects_invalid_clusters() {
    on_stage(&BED, async |stage| {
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
            let refused = invalid::<TalosCluster>(stage, &good, pointer, value).await;
            assert!(refused.contains(named), "{pointer}: {refused}");
        }
    });
}

#[test]
#[ignore = "make proof: needs CRD validation"]
fn objects_with_maximum_field_values_report_errors_and_can_be_deleted() {
    on_stage(&BED, async |stage| {
        let (name, of) = ("m".repeat(253), "c".repeat(253));
        let secret = "s".repeat(253);
        let drain = json!({
            "emptyDir": "Refuse",
            "unmanaged": "Evict",
            "gracePeriodSeconds": 86_400,
            "timeout": 604_800,
            "skipSelector": "k=".repeat(512),
        });
        let mut largest = cluster(&of, &secret);
        largest["metadata"]["annotations"] = json!({names::ALLOW_DELETE: "true"});
        largest["spec"]["controlPlane"]["count"] = json!(5);
        largest["spec"]["workers"] = json!({"maxUnavailable": "100%"});
        largest["spec"]["kubernetes"] = json!({"credentialsSecretRef": {"name": secret}});
        largest["spec"]["deletionPolicy"] = json!("Reset");
        largest["spec"]["drain"] = drain.clone();
        let largest: TalosCluster = serde_json::from_value(largest).unwrap();
        let clusters = stage.clusters();
        clusters
            .create(&PostParams::default(), &largest)
            .await
            .unwrap();
        let mut machine = worker(&name, &of, &"a".repeat(260));
        machine["spec"]["nodeName"] = json!("n".repeat(253));
        machine["spec"]["drain"] = drain;
        stage.create(machine).await;

        let message = stage
            .until_condition(&name, READY, ConditionStatus::False, "CredentialsInvalid")
            .await;
        assert!(message.contains(&secret), "{message}");
        // The machine was never reached, so there is nothing to clean up.
        stage.delete(&name).await;
        stage.gone(&name).await;
        stage
            .wait("the cluster to be guarded", async || {
                let found = clusters.get(&of).await.unwrap().metadata.finalizers;
                found.map(drop).ok_or_else(|| "no finalizer".to_owned())
            })
            .await;
        clusters
            .delete(&of, &DeleteParams::default())
            .await
            .unwrap();
        // The reset requires the missing kubeconfig, so deletion is blocked until the policy
        // changes.
        stage
            .wait("the cluster to say why it stays", async || {
                let status = clusters.get(&of).await.unwrap().status.unwrap_or_default();
                match find_condition(&status.conditions, READY) {
                    Some(c) if c.reason == "CredentialsInvalid" && c.message.contains(&secret) => {
                        Ok(())
                    }
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        let orphan = Patch::Merge(json!({"spec": {"deletionPolicy": "Orphan"}}));
        clusters
            .patch(&of, &PatchParams::default(), &orphan)
            .await
            .unwrap();
        stage
            .wait("the cluster to be gone", async || {
                match clusters.get_opt(&of).await.unwrap() {
                    None => Ok(()),
                    Some(cluster) => Err(format!("{:?}", cluster.status)),
                }
            })
            .await;
        assert_eq!(stage.changing_calls(), [""; 0]);
    });
}

#[test]
fn duplicate_address_is_denied() {
    on_stage(&BED, async |stage| {
        let taken = stage.machine_of("worker-1").address().to_string();
        let refused = denied(stage.try_create(worker("twin", "demo", &taken)).await);
        assert!(refused.contains("worker-1"), "{refused}");
    });
}

#[test]
#[ignore = "make proof: needs RBAC"]
fn forged_status_skips_no_removal_step() {
    on_stage(&BED, async |stage| {
        let editor: Api<TalosMachine> =
            Api::default_namespaced(stage.bed.client("editor").await.unwrap());
        let wild = Patch::Merge(json!({"status": {
            "removal": {"step": "Dance", "steps": [
                {"name": "Dance", "startedAt": "2001-01-01T00:00:00Z", "finishedAt": "2001-01-01T00:00:00Z"},
            ]},
            "drain": {"total": -5, "remaining": 99, "pods": []},
            "conditions": [{
                "type": "Removal", "status": "True", "reason": "Finish", "message": "done",
                "lastTransitionTime": "2001-01-01T00:00:00Z",
            }],
        }}));
        let params = PatchParams::default();
        denied(editor.patch_status("worker-1", &params, &wild).await);
        stage
            .machines()
            .patch_status("worker-1", &params, &wild)
            .await
            .unwrap();
        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        // No step was skipped.
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        assert_eq!(
            stage.machine_of("worker-1").now().stage,
            ichor_talos::Stage::Maintenance
        );
    });
}
