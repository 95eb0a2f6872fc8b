//! Tests that a refused removal sends nothing and leaves no cordon or lock.

use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_test_env::{denied, with_env};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;

use crate::beds;

#[test]
fn deletion_requires_the_allow_delete_annotation() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let name = env.voters[0].as_str();
        let editor: Api<TalosMachine> =
            Api::default_namespaced(env.bed.client("editor").await.unwrap());
        let refused = denied(editor.delete(name, &DeleteParams::default()).await);
        assert!(
            refused.contains(&format!(
                "kubectl annotate tm {name} -n default {}=true",
                names::ALLOW_DELETE
            )),
            "{refused}"
        );
        assert_eq!(env.refused_delete(name).await, refused.clone());
        assert!(!env.machine(name).await.is_being_deleted());
    });
}

#[test]
fn single_control_plane_cluster_denies_its_deletion_and_a_second_approval() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let namespace = "single";
        let namespaces: Api<Namespace> = Api::all(env.admin.clone());
        let made = serde_json::from_value(json!({"metadata": {"name": namespace}})).unwrap();
        namespaces
            .create(&PostParams::default(), &made)
            .await
            .unwrap();
        let clusters: Api<TalosCluster> = Api::namespaced(env.admin.clone(), namespace);
        let machines: Api<TalosMachine> = Api::namespaced(env.admin.clone(), namespace);
        let cluster = json!({
            "metadata": {"name": "one"},
            "spec": {
                "controlPlane": {"count": 1},
                "talos": {"credentialsSecretRef": {"name": "none"}},
            },
        });
        clusters
            .create(
                &PostParams::default(),
                &serde_json::from_value(cluster).unwrap(),
            )
            .await
            .unwrap();
        let machine = |name: &str, host: u8, approved: bool| -> TalosMachine {
            serde_json::from_value(json!({
                "metadata": {"name": name, "annotations": {names::ALLOW_DELETE: "true"}},
                "spec": {
                    "clusterRef": {"name": "one"},
                    "role": "controlplane",
                    "approved": approved,
                    "address": format!("127.0.2.{host}"),
                },
            }))
            .unwrap()
        };
        let post = PostParams::default();
        machines
            .create(&post, &machine("first", 1, true))
            .await
            .unwrap();
        let refused = denied(machines.create(&post, &machine("second", 2, true)).await);
        assert!(refused.contains("count is 1"), "{refused}");
        machines
            .create(&post, &machine("second", 2, false))
            .await
            .unwrap();
        let approve = Patch::Merge(json!({"spec": {"approved": true}}));
        let refused = denied(
            machines
                .patch("second", &PatchParams::default(), &approve)
                .await,
        );
        assert!(refused.contains("first"), "{refused}");

        env.wait("the first one to be adopted", async || {
            let first = machines.get("first").await.map_err(|e| e.to_string())?;
            if first.has_finalizer() {
                Ok(())
            } else {
                Err("no finalizer".to_owned())
            }
        })
        .await;
        let refused = denied(machines.delete("first", &DeleteParams::default()).await);
        assert!(refused.contains("1 now, 0 after"), "{refused}");

        // The cluster itself can be deleted, because none of its machines was ever reached.
        let allow =
            Patch::Merge(json!({"metadata": {"annotations": {names::ALLOW_DELETE: "true"}}}));
        clusters
            .patch("one", &PatchParams::default(), &allow)
            .await
            .unwrap();
        clusters
            .delete("one", &DeleteParams::default())
            .await
            .unwrap();
        env.wait("the cluster to be gone", async || {
            match clusters.get_opt("one").await {
                Ok(None) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        namespaces
            .delete(namespace, &DeleteParams::default())
            .await
            .unwrap();
    });
}

#[test]
fn reducing_the_count_to_one_and_revoking_approval_are_denied() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let count = Patch::Merge(json!({"spec": {"controlPlane": {"count": 1}}}));
        let answer = env
            .clusters()
            .patch("demo", &PatchParams::default(), &count)
            .await;
        let refused = answer.expect_err("three to one").to_string();
        assert!(refused.contains("spec.controlPlane.count"), "{refused}");
        let answer = env
            .try_patch(&env.voters[0], json!({"spec": {"approved": false}}))
            .await;
        let refused = answer.expect_err("un-approved").to_string();
        assert!(refused.contains("kubectl ichor remove"), "{refused}");
        let answer = env
            .try_patch(&env.voters[0], json!({"spec": {"role": "worker"}}))
            .await;
        assert!(answer.is_err(), "{answer:?}");
    });
}
