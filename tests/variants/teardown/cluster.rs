//! Tests of TalosCluster deletion.
//!
//! Needs kube-controller-manager: it collects garbage, and kube-apiserver enforces the CRD's rules.

use ichor_api::common::find_condition;
use ichor_api::conditions::READY;
use ichor_api::{ConditionStatus, names};
use ichor_bed::controlplane::users::Context;
use ichor_bed::secrets::MARK;
use ichor_test_env::{BED, TestEnv, with_env};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Resource as _};
use serde_json::json;

/// Sets allow-delete and deletes the cluster.
async fn delete_cluster(env: &TestEnv) {
    env.patch_cluster(json!({"metadata": {"annotations": {names::ALLOW_DELETE: "true"}}}))
        .await;
    env.clusters()
        .delete("demo", &DeleteParams::default())
        .await
        .unwrap();
}

/// Waits until the cluster and every machine of it are gone.
async fn all_gone(env: &TestEnv) {
    env.wait("the cluster and its machines to be gone", async || {
        let cluster = env.clusters().get_opt("demo").await.unwrap();
        let machines = env.machines().list(&ListParams::default()).await.unwrap();
        let left: Vec<_> = machines.iter().map(|m| m.metadata.name.clone()).collect();
        if cluster.is_none() && left.is_empty() {
            Ok(())
        } else {
            Err(format!("{:?}, {left:?}", cluster.map(|c| c.status)))
        }
    })
    .await;
}

/// Waits until the cluster is blocked for `reason`, and returns the command that `why` prints.
async fn advised(env: &TestEnv, reason: &str) -> String {
    env.until_cluster(READY, ConditionStatus::False, reason)
        .await;
    let why = env.kubectl(&["ichor", "why"]).await.stdout;
    assert!(why.starts_with(&format!("demo: {reason}")), "{why}");
    let command = why.lines().find_map(|line| line.strip_prefix("  "));
    command.expect(&why).to_owned()
}

async fn resolve(env: &TestEnv, reason: &str) {
    let ran = env.types(&advised(env, reason).await, "", "false").await;
    assert_eq!(ran.code, 0, "{ran:?}");
}

async fn put(secrets: &Api<Secret>, key: &str, text: &str) {
    let data = Patch::Merge(json!({"stringData": {key: text}}));
    let params = PatchParams::default();
    secrets.patch("own-cluster", &params, &data).await.unwrap();
}

#[test]
fn own_cluster_is_never_reset_and_kubeconfigs_cannot_use_agent_resources() {
    with_env(&BED, async |env| {
        // The Reset policy is rejected without a kubeconfig Secret.
        let reset = kube::api::Patch::Merge(json!({"spec": {"deletionPolicy": "Reset"}}));
        let params = kube::api::PatchParams::default();
        let answer = env.clusters().patch("demo", &params, &reset).await;
        let refused = answer.expect_err("no kubeconfig").to_string();
        assert!(refused.contains("credentialsSecretRef"), "{refused}");

        let secrets: Api<Secret> = Api::default_namespaced(env.admin.clone());
        let secret = json!({"metadata": {
            "name": "own-cluster", "labels": {names::CREDENTIALS: "kubernetes"},
        }});
        secrets
            .create(
                &PostParams::default(),
                &serde_json::from_value(secret).unwrap(),
            )
            .await
            .unwrap();
        env.patch_cluster(json!({"spec": {
            "deletionPolicy": "Reset",
            "kubernetes": {"credentialsSecretRef": {"name": "own-cluster"}},
        }}))
        .await;
        delete_cluster(env).await;
        // The Secret must not make the agent run a program, send a file or quote its contents.
        let plane = env.bed.control_plane();
        let good = plane
            .kubeconfig(&[Context::new(MARK, "admin", plane.url())])
            .unwrap();
        let ran = env.bed.state().join("ran");
        let exec = format!(
            "exec: {{apiVersion: client.authentication.k8s.io/v1, command: touch, args: [{}]}}",
            ran.display()
        );
        let file = "tokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token";
        let token = good.lines().find(|line| line.contains("token:")).unwrap();
        let with = |other: &str| good.replace(token.trim(), other);
        for (key, text, cause) in [
            ("value", MARK.to_owned(), "current-context"),
            ("kubeconfig", with(&exec), "`exec`"),
            ("kubeconfig", with(file), "`tokenFile`"),
            ("kubeconfig", with("token: wrong"), "cannot verify"),
        ] {
            put(&secrets, key, &text).await;
            env.wait(cause, async || {
                let status = env.cluster().await.status.unwrap_or_default();
                match find_condition(&status.conditions, READY) {
                    Some(ready) if ready.message.contains(cause) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        }
        assert!(!ran.exists());
        advised(env, "KubernetesUnreachable").await;
        put(&secrets, "kubeconfig", &good).await;
        let message = env
            .until_cluster(READY, ConditionStatus::False, "OwnCluster")
            .await;
        assert!(message.contains("Orphan"), "{message}");
        env.stays("nothing is reset", async || {
            let machines = env.machines().list(&ListParams::default()).await.unwrap();
            if machines
                .iter()
                .any(ichor_api::TalosMachine::is_being_deleted)
            {
                return Err("a machine is being deleted".to_owned());
            }
            match env.changing_calls().as_slice() {
                [] => Ok(()),
                calls => Err(format!("{calls:?}")),
            }
        })
        .await;
        resolve(env, "OwnCluster").await;
        all_gone(env).await;
        assert_eq!(env.changing_calls(), [""; 0]);
        secrets
            .delete("own-cluster", &DeleteParams::default())
            .await
            .unwrap();
    });
}

#[test]
fn why_resolves_a_cascading_deletion_without_allow_delete() {
    with_env(&BED, async |env| {
        let owners: Api<ConfigMap> = Api::default_namespaced(env.admin.clone());
        let owner = serde_json::from_value(json!({"metadata": {"name": "owner"}})).unwrap();
        let owner = owners.create(&PostParams::default(), &owner).await.unwrap();
        let owner = owner.controller_owner_ref(&()).unwrap();
        // Adding an owner reference requires allow-delete.
        for metadata in [
            json!({"annotations": {names::ALLOW_DELETE: "true"}}),
            json!({"ownerReferences": [owner]}),
            json!({"annotations": {names::ALLOW_DELETE: null}}),
        ] {
            env.patch_cluster(json!({"metadata": metadata})).await;
        }
        owners
            .delete("owner", &DeleteParams::default())
            .await
            .unwrap();
        resolve(env, "Held").await;
        all_gone(env).await;
    });
}
