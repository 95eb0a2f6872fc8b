//! Tests the ways to grant the verb `override`: wildcards, groups and namespaced bindings.

use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use serde_json::json;

use super::hands::assert_needs_override;
use super::stage::{Stage, on_stage};
use ichor_test_env::SOON;

async fn label(stage: &Stage, user: &str, namespace: &str) -> ichor_test_env::Ran {
    let value = format!("x={user}");
    stage
        .as_user(
            user,
            &["-n", namespace, "label", "tm", "m1", "--overwrite", &value],
        )
        .await
}

#[test]
fn wildcard_cluster_role_grants_override() {
    on_stage(async |stage| {
        stage
            .bind("ichor-editor", "--user=root", Some("default"))
            .await;
        let refused = label(stage, "root", "default").await;
        assert_eq!(refused.code, 1, "{refused:?}");
        stage.bind("cluster-admin", "--user=root", None).await;
        stage.until_holds("root", &[], "default", true).await;
        let before = stage.overrides().await.len();
        let ran = label(stage, "root", "default").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(stage.new_overrides(before, 1).await[0].user, "root");
    });
}

#[test]
fn group_binding_grants_override_to_members() {
    on_stage(async |stage| {
        for role in ["ichor-editor", "ichor-override-role"] {
            stage.bind(role, "--group=oncall", Some("default")).await;
        }
        stage
            .bind("ichor-editor", "--user=local", Some("default"))
            .await;
        stage.until_holds("sre", &["oncall"], "default", true).await;
        let before = stage.overrides().await.len();
        let ran = label(stage, "sre", "default").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(stage.new_overrides(before, 1).await[0].user, "sre");
        let refused = label(stage, "local", "default").await;
        assert_needs_override(&refused, "local", "m1");
    });
}

#[test]
fn account_with_a_similar_name_is_not_exempt() {
    on_stage(async |stage| {
        let group = "--group=system:serviceaccounts";
        stage.bind("ichor-editor", group, Some("default")).await;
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
                let ran = stage.kubectl("admin", &args).await;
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
            assert_needs_override(&refused, name, "m1");
        }
    });
}

#[test]
fn role_binding_grants_override_only_in_its_namespace() {
    on_stage(async |stage| {
        let namespaces: Api<Namespace> = Api::all(stage.admin.clone());
        let other: Namespace =
            serde_json::from_value(json!({"metadata": {"name": "other"}})).unwrap();
        namespaces
            .create(&PostParams::default(), &other)
            .await
            .unwrap();
        // Deploy the same machine to that namespace from the same repository.
        let git = stage.git();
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
            stage
                .bind("ichor-editor", "--user=local", Some(namespace))
                .await;
        }
        stage
            .bind("ichor-override-role", "--user=local", Some("default"))
            .await;
        stage.until_holds("local", &[], "default", true).await;
        let before = stage.overrides().await.len();
        let ran = label(stage, "local", "default").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        stage.new_overrides(before, 1).await;
        let refused = label(stage, "local", "other").await;
        assert_needs_override(&refused, "local", "m1");
        assert!(refused.stderr.contains("-n other"), "{refused:?}");

        let machines: Api<ichor_api::TalosMachine> = Api::namespaced(stage.admin.clone(), "other");
        git.host().repository(|r| r.write("main", file, None));
        git.sync().await.unwrap();
        assert!(machines.get_opt("m1").await.unwrap().is_none());
        namespaces
            .delete("other", &DeleteParams::default())
            .await
            .unwrap();
    });
}
