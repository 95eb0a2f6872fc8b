//! Tests Argo CD ownership and revert forecasts, including when its objects are unreadable.

use ichor_api::TalosMachine;
use ichor_bed::proxy::faults::{Fault, Matcher};
use k8s_openapi::api::rbac::v1::{ClusterRole, RoleBinding};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::json;

use super::reset::with_reset;
use crate::beds::ARGO_CD;
use ichor_test_env::TestEnv;
use ichor_test_env::overrides::json_of;

/// Asserts that while `argocd-cm` is unreadable for `cause`, only users with `override` and exempt
/// accounts can write.
async fn cannot_tell(env: &TestEnv, cause: &str) {
    let editor = env.bed.client("editor").await.unwrap();
    let refused = env.until_answered(&editor, 503).await;
    for part in ["TalosMachine m1", "ConfigMap argocd/argocd-cm", cause] {
        assert!(refused.contains(part), "{part}: {refused}");
    }
    let ran = env
        .kubectl_as("editor", &["label", "tm", "m1", "--overwrite", "x=y"])
        .await;
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.stderr.contains("(ServiceUnavailable)"), "{ran:?}");

    let controller = env.git().controller().await.unwrap();
    label(&controller, "exempt").await.unwrap();
    env.grant().await;
    let before = env.overrides().await.len();
    label(&editor, "holder").await.unwrap();
    assert_eq!(env.new_overrides(before, 1).await.len(), 1);
    let told = env.events("m1").await;
    assert!(
        told.iter()
            .any(|note| note.contains("ConfigMap argocd/argocd-cm") && note.contains(cause)),
        "{told:?}"
    );
}

async fn label(client: &Client, value: &str) -> kube::Result<TalosMachine> {
    let api: Api<TalosMachine> = Api::namespaced(client.clone(), "default");
    let patch = Patch::Merge(json!({"metadata": {"labels": {"x": value}}}));
    api.patch("m1", &PatchParams::default(), &patch).await
}

#[test]
fn forbidden_argocd_cm_returns_503_except_to_override_holders_and_exempt_accounts() {
    with_reset(&ARGO_CD, async |env| {
        let roles: Api<ClusterRole> = Api::all(env.admin.clone());
        let mut role = roles.get("ichor-agent").await.unwrap();
        let rules = role.rules.as_mut().unwrap();
        rules.retain(|rule| rule.resources != Some(vec!["configmaps".to_owned()]));
        roles
            .replace("ichor-agent", &PostParams::default(), &role)
            .await
            .unwrap();
        cannot_tell(env, "is forbidden").await;
    });
}

#[test]
fn argocd_cm_error_returns_503_except_to_override_holders_and_exempt_accounts() {
    with_reset(&ARGO_CD, async |env| {
        let matcher = Matcher::parse("GET /configmaps/argocd-cm").unwrap();
        let fault = Fault::Status {
            code: 500,
            after: false,
        };
        env.bed.proxy().faults().set(fault, matcher, None);
        cannot_tell(env, "500").await;
    });
}

#[test]
fn override_works_without_a_forecast_if_the_application_is_unreadable() {
    with_reset(&ARGO_CD, async |env| {
        let bindings: Api<RoleBinding> = Api::namespaced(env.admin.clone(), "argocd");
        let shipped = bindings.get("ichor-gitops-reader").await.unwrap();
        bindings
            .delete("ichor-gitops-reader", &DeleteParams::default())
            .await
            .unwrap();
        // Keep the ConfigMap readable, so that ownership is still known.
        let make = [
            "-n",
            "argocd",
            "create",
            "role",
            "cm",
            "--verb=get",
            "--resource=configmaps",
        ];
        let ran = env.kubectl_as("admin", &make).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        let bind = [
            "-n",
            "argocd",
            "create",
            "rolebinding",
            "cm",
            "--role=cm",
            "--user=editor",
        ];
        let ran = env.kubectl_as("admin", &bind).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        env.grant().await;
        let before = env.overrides().await.len();
        let can = [
            "-n",
            "argocd",
            "auth",
            "can-i",
            "get",
            "applications.argoproj.io/infra",
        ];
        ichor_bed::wait::until(
            ichor_test_env::SOON,
            "the Application to be unreadable",
            async || {
                let ran = env.kubectl_as("editor", &can).await;
                if ran.stdout.trim() == "no" {
                    Ok(())
                } else {
                    Err(format!("{ran:?}"))
                }
            },
        )
        .await
        .unwrap();

        let ran = env
            .ichor("editor", &["approve", "m2", "--override", "-o", "json"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        let record = json_of(&ran);
        assert_eq!(record["action"], "approve-override");
        assert_eq!(record["revert"]["when"], "cannotTell");
        let notice = record["notice"].as_str().unwrap();
        assert!(notice.contains(env.manager_name()), "{notice}");
        assert_eq!(env.written("m2").await["spec"]["approved"], true);
        env.new_overrides(before, 1).await;
        // `spec.gitops` supplies the repository instead of the Application.
        assert_eq!(
            record["pullRequest"]["url"],
            json!(env.git().pulls()[0].url)
        );

        for kind in ["rolebinding", "role"] {
            let ran = env
                .kubectl_as("admin", &["-n", "argocd", "delete", kind, "cm"])
                .await;
            assert_eq!(ran.code, 0, "{ran:?}");
        }
        let mut back = shipped;
        back.metadata.resource_version = None;
        back.metadata.uid = None;
        bindings
            .create(&PostParams::default(), &back)
            .await
            .unwrap();
    });
}

#[test]
fn notice_reflects_the_application_sync_policy() {
    with_reset(&ARGO_CD, async |env| {
        env.grant().await;
        let cases = [
            (json!({"selfHeal": true}), "revertedNow"),
            (json!({"selfHeal": false}), "atNextCommit"),
            (json!({"enabled": false}), "held"),
            (json!(null), "stays"),
        ];
        for (n, (automated, when)) in cases.into_iter().enumerate() {
            let patch = json!({"spec": {"syncPolicy": {"automated": automated}}}).to_string();
            let args = [
                "-n",
                "argocd",
                "patch",
                "applications.argoproj.io/infra",
                "--type=merge",
                "-p",
                &patch,
            ];
            assert_eq!(env.kubectl_as("admin", &args).await.code, 0);
            let ran = env
                .ichor("editor", &["override", "check", "tm/m2", "-o", "json"])
                .await;
            assert_eq!(ran.code, 0, "{ran:?}");
            let checked = json_of(&ran);
            assert_eq!(checked["revert"]["when"], when, "{ran:?}");
            let told = checked["forecast"]
                .as_str()
                .unwrap()
                .lines()
                .next()
                .unwrap();
            // A plain kubectl write gets the same notice.
            let label = format!("x=told-{n}");
            let write = ["label", "tm", "m2", "--overwrite", &label];
            let ran = env.kubectl_as("editor", &write).await;
            assert!(ran.stderr.contains(told), "{told}: {ran:?}");
        }
        let before = json!({"spec": {"syncPolicy": {"automated": {"prune": true, "enabled": null, "selfHeal": null}}}}).to_string();
        let args = [
            "-n",
            "argocd",
            "patch",
            "applications.argoproj.io/infra",
            "--type=merge",
            "-p",
            &before,
        ];
        assert_eq!(env.kubectl_as("admin", &args).await.code, 0);
    });
}

#[test]
fn copied_tracking_id_does_not_imply_ownership() {
    with_reset(&ARGO_CD, async |env| {
        let id = "argocd.argoproj.io/tracking-id=infra:ichor.maesh.dev/TalosMachine:default/m1";
        for copied in [true, false] {
            let mark = if copied {
                id
            } else {
                "argocd.argoproj.io/tracking-id-"
            };
            let ran = env
                .kubectl_as("editor", &["annotate", "tm", "worker-1", mark])
                .await;
            assert_eq!(ran.code, 0, "{ran:?}");
        }
    });
}
