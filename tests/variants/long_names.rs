//! Tests objects whose names and fields have the maximum length.
//!
//! Needs kube-apiserver: it enforces the limits of the CRDs' schemas on every status that the agent writes.

use ichor_api::common::find_condition;
use ichor_api::conditions::READY;
use ichor_api::{ConditionStatus, TalosCluster, names};
use ichor_test_env::identity::objects::{cluster, worker};
use ichor_test_env::{BED, with_env};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;

#[test]
fn removal_without_a_cluster_is_blocked_until_canceled() {
    with_env(&BED, async |env| {
        // Both names have the maximum length.
        let (name, cluster) = ("m".repeat(253), "c".repeat(253));
        env.create(worker(&name, &cluster, "127.0.2.1")).await;
        let message = env
            .until_condition(&name, READY, ConditionStatus::False, "ClusterMissing")
            .await;
        assert!(message.contains(&cluster), "{message}");
        env.delete(&name).await;
        env.stands(&name, "ClusterMissing").await;
        let why = env.kubectl(&["ichor", "why"]).await.stdout;
        assert!(why.contains(&format!("ichor cancel {name}")), "{why}");
        env.annotate(&name, names::CANCEL_REMOVAL, Some("true"))
            .await;
        env.gone(&name).await;
        assert_eq!(env.changing_calls(), [""; 0]);
    });
}

#[test]
fn objects_with_maximum_field_values_report_errors_and_can_be_deleted() {
    with_env(&BED, async |env| {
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
        let clusters = env.clusters();
        clusters
            .create(&PostParams::default(), &largest)
            .await
            .unwrap();
        let mut machine = worker(&name, &of, &"a".repeat(260));
        machine["spec"]["nodeName"] = json!("n".repeat(253));
        machine["spec"]["drain"] = drain;
        env.create(machine).await;

        let message = env
            .until_condition(&name, READY, ConditionStatus::False, "CredentialsInvalid")
            .await;
        assert!(message.contains(&secret), "{message}");
        // The machine was never reached, so there is nothing to clean up.
        env.delete(&name).await;
        env.gone(&name).await;
        env.wait("the cluster to be guarded", async || {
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
        env.wait("the cluster to say why it stays", async || {
            let status = clusters.get(&of).await.unwrap().status.unwrap_or_default();
            match find_condition(&status.conditions, READY) {
                Some(c)
                    if c.reason.as_str() == "CredentialsInvalid" && c.message.contains(&secret) =>
                {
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
        env.wait("the cluster to be gone", async || {
            match clusters.get_opt(&of).await.unwrap() {
                None => Ok(()),
                Some(cluster) => Err(format!("{:?}", cluster.status)),
            }
        })
        .await;
        assert_eq!(env.changing_calls(), [""; 0]);
    });
}
