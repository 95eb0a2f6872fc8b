//! Tests the ways to grant the verb `override`: wildcards, groups and namespaced bindings.

use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use serde_json::json;

use ichor_test_env::SOON;
use ichor_test_env::TestEnv;

async fn label(env: &TestEnv, user: &str, namespace: &str) -> ichor_test_env::Ran {
    let value = format!("x={user}");
    env.as_user(
        user,
        &["-n", namespace, "label", "tm", "m1", "--overwrite", &value],
    )
    .await
}

test_both_managers!(wildcard_cluster_role_grants_override);
async fn wildcard_cluster_role_grants_override(env: &TestEnv) {
    env.bind("ichor-editor", "--user=root", Some("default"))
        .await;
    let refused = label(env, "root", "default").await;
    assert_eq!(refused.code, 1, "{refused:?}");
    env.bind("cluster-admin", "--user=root", None).await;
    env.until_holds("root", &[], "default", true).await;
    let before = env.overrides().await.len();
    let ran = label(env, "root", "default").await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(env.new_overrides(before, 1).await[0].user, "root");
}

test_both_managers!(group_binding_grants_override_to_members);
async fn group_binding_grants_override_to_members(env: &TestEnv) {
    for role in ["ichor-editor", "ichor-override-role"] {
        env.bind(role, "--group=oncall", Some("default")).await;
    }
    env.bind("ichor-editor", "--user=local", Some("default"))
        .await;
    env.until_holds("sre", &["oncall"], "default", true).await;
    let before = env.overrides().await.len();
    let ran = label(env, "sre", "default").await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(env.new_overrides(before, 1).await[0].user, "sre");
    let refused = label(env, "local", "default").await;
    env.assert_needs_override(&refused, "local", "m1");
}

test_both_managers!(account_with_a_similar_name_is_not_exempt);
async fn account_with_a_similar_name_is_not_exempt(env: &TestEnv) {
    let group = "--group=system:serviceaccounts";
    env.bind("ichor-editor", group, Some("default")).await;
    for name in [
        "argocd:argocd-server",
        "default:argocd-application-controller",
        "argocd:kustomize-controller",
        "flux-system:source-controller",
        "default:ichor-agent",
    ] {
        let whom = format!("--as=system:serviceaccount:{name}");
        let args = ["label", "tm", "m1", "--overwrite", "x=near", &whom];
        // RBAC denies the request until the new binding takes effect.
        let refused = ichor_bed::wait::until(SOON, "the binding to hold", async || {
            let ran = env.kubectl_as("admin", &args).await;
            if ran.stderr.contains("cannot patch resource")
                || ran.stderr.contains("cannot get resource")
            {
                Err(ran.stderr)
            } else {
                Ok(ran)
            }
        })
        .await
        .unwrap();
        env.assert_needs_override(&refused, name, "m1");
    }
}

test_both_managers!(role_binding_grants_override_only_in_its_namespace);
async fn role_binding_grants_override_only_in_its_namespace(env: &TestEnv) {
    let namespaces: Api<Namespace> = Api::all(env.admin.clone());
    let other: Namespace = serde_json::from_value(json!({"metadata": {"name": "other"}})).unwrap();
    namespaces
        .create(&PostParams::default(), &other)
        .await
        .unwrap();
    // Deploy the same machine to that namespace from the same repository.
    let git = env.git();
    let text = git
        .host()
        .repository(|r| r.text("main", ichor_bed::gitops::FILE));
    let first = text.split("---\n").next().unwrap();
    let there = first
        .replace("namespace: default", "namespace: other")
        .replace("approved: true", "approved: false")
        .replace(
            "  name: m1",
            "  annotations: {ichor.maesh.dev/allow-delete: \"true\"}\n  name: m1",
        );
    let file = "clusters/demo/other.yaml";
    git.host()
        .repository(|r| r.write("main", file, Some(there.as_bytes())));
    git.sync().await.unwrap();

    for namespace in ["default", "other"] {
        env.bind("ichor-editor", "--user=local", Some(namespace))
            .await;
    }
    env.bind("ichor-override-role", "--user=local", Some("default"))
        .await;
    env.until_holds("local", &[], "default", true).await;
    let before = env.overrides().await.len();
    let ran = label(env, "local", "default").await;
    assert_eq!(ran.code, 0, "{ran:?}");
    env.new_overrides(before, 1).await;
    let refused = label(env, "local", "other").await;
    env.assert_needs_override(&refused, "local", "m1");
    assert!(refused.stderr.contains("-n other"), "{refused:?}");

    let machines: Api<ichor_api::TalosMachine> = Api::namespaced(env.admin.clone(), "other");
    git.host().repository(|r| r.write("main", file, None));
    git.sync().await.unwrap();
    assert!(machines.get_opt("m1").await.unwrap().is_none());
    namespaces
        .delete("other", &DeleteParams::default())
        .await
        .unwrap();
}
