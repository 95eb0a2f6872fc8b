//! Tests the shipped ValidatingAdmissionPolicy against a real API server.

use ichor_api::TalosConfigPatch;
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::reset::with_reset;
use crate::beds::ARGO_CD;
use ichor_test_env::TestEnv;

/// Allows the user `local` to write clusters, patches and machines, without `override`.
async fn writer(env: &TestEnv) {
    let make = [
        "create",
        "clusterrole",
        "writer",
        "--verb=get,list,create,update,patch,delete",
        "--resource=talosclusters.ichor.maesh.dev,talosconfigpatches.ichor.maesh.dev,talosmachines.ichor.maesh.dev",
    ];
    assert_eq!(env.kubectl_as("admin", &make).await.code, 0);
    env.bind("writer", "--user=local", Some("default")).await;
    let can = ["auth", "can-i", "patch", "talosclusters.ichor.maesh.dev"];
    ichor_bed::wait::until(
        ichor_test_env::SOON,
        "the binding to be known",
        async || {
            let ran = env.as_user("local", &can).await;
            if ran.code == 0 {
                Ok(())
            } else {
                Err(ran.stdout)
            }
        },
    )
    .await
    .unwrap();
}

#[test]
fn api_server_enforces_single_object_rules() {
    with_reset(&ARGO_CD, async |env| {
        writer(env).await;
        let patch = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
            "metadata": {"name": "held", "finalizers": ["ichor.maesh.dev/x", "example.org/y"]},
            "spec": {"clusterRef": {"name": "demo"}, "target": {"role": "worker"}, "patch": "machine: {}"}});
        let upgrade = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
            "metadata": {"name": "kept"},
            "spec": {"clusterRef": {"name": "demo"}, "upgrade": {"image": "a:1"}}});
        let cluster = |policy: &str| {
            json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosCluster",
                "metadata": {"name": "other", "annotations": {"ichor.maesh.dev/allow-delete": "true"}},
                "spec": {"controlPlane": {"count": 1}, "deletionPolicy": policy,
                    "talos": {"credentialsSecretRef": {"name": "none"}},
                    "kubernetes": {"credentialsSecretRef": {"name": "none"}}}})
            .to_string()
        };
        for object in [patch.to_string(), upgrade.to_string(), cluster("Reset")] {
            let ran = env
                .kubectl_with("admin", &["create", "-f", "-"], &object)
                .await;
            assert_eq!(ran.code, 0, "{ran:?}");
        }
        let merge = |what: &'static str, patch: &'static str| {
            [
                "patch",
                what,
                "--type=merge",
                "-p",
                patch,
                "--dry-run=server",
            ]
            .to_vec()
        };
        let owner = r#"{"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"ConfigMap","name":"a","uid":"b"}]}}"#;
        let skips = r#"{"spec":{"drain":{"skipSelector":"!x"}}}"#;
        let own_nodes = r#"{"spec":{"kubernetes":null,"deletionPolicy":"Orphan"}}"#;
        let delete = |what| vec!["delete", what, "--dry-run=server"];
        let collector = "system:serviceaccount:kube-system:generic-garbage-collector";
        let mut collects = delete("tm/worker-1");
        collects.extend(["--as", collector]);
        // The user, the command and the expected parts of the denial. An empty list means admitted.
        let cases: [(&str, Vec<&str>, &[&str]); 24] = [
            (
                "admin",
                merge("top/kept", r#"{"spec":{"upgrade":{"image":"b:1"}}}"#),
                &["spec", "immutable"],
            ),
            (
                "admin",
                merge("top/kept", r#"{"metadata":{"labels":{"x":"y"}}}"#),
                &[],
            ),
            (
                "local",
                merge(
                    "tcp/held",
                    r#"{"metadata":{"finalizers":["example.org/y"]}}"#,
                ),
                &[
                    "override on talosconfigpatches held",
                    "[rule: finalizer-removal]",
                ],
            ),
            (
                "local",
                merge(
                    "tcp/held",
                    r#"{"metadata":{"finalizers":["ichor.maesh.dev/x"]}}"#,
                ),
                &[],
            ),
            (
                "local",
                merge(
                    "tm/worker-1",
                    r#"{"metadata":{"finalizers":null},"spec":{"approved":false}}"#,
                ),
                &[
                    "kubectl ichor remove worker-1 -n default",
                    "[rule: finalizer-removal]",
                ],
            ),
            (
                "admin",
                merge(
                    "tm/worker-1",
                    r#"{"metadata":{"finalizers":["ichor.maesh.dev/machine-removal","ichor.maesh.dev/operation"]}}"#,
                ),
                &["[rule: finalizer]"],
            ),
            (
                "admin",
                merge("tcp/held", r#"{"metadata":{"finalizers":null}}"#),
                &[],
            ),
            (
                "local",
                merge(
                    "tm/worker-1",
                    r#"{"metadata":{"annotations":{"ichor.maesh.dev/allow-last-worker":"true"}}}"#,
                ),
                &["[rule: needs-override]"],
            ),
            (
                "local",
                merge(
                    "tm/worker-1",
                    r#"{"metadata":{"annotations":{"ichor.maesh.dev/skip-reset":"true"}}}"#,
                ),
                &[],
            ),
            (
                "local",
                merge(
                    "tm/worker-1",
                    r#"{"metadata":{"annotations":{"ichor.maesh.dev/etcd-member-id":"aa"}}}"#,
                ),
                &["[rule: needs-override]"],
            ),
            (
                "local",
                merge("tm/worker-1", skips),
                &["spec.drain.skipSelector", "[rule: needs-override]"],
            ),
            ("admin", merge("tm/worker-1", skips), &[]),
            (
                "local",
                merge("tcl/other", own_nodes),
                &["[rule: needs-nodes]"],
            ),
            ("admin", merge("tcl/other", own_nodes), &[]),
            (
                "admin",
                merge(
                    "tm/worker-1",
                    r#"{"metadata":{"annotations":{"ichor.maesh.dev/adopt-cluster":"x"}}}"#,
                ),
                &[],
            ),
            (
                "local",
                merge(
                    "tcl/demo",
                    r#"{"spec":{"deletionPolicy":"Reset","kubernetes":{"credentialsSecretRef":{"name":"x"}}}}"#,
                ),
                &["deletionPolicy", "[rule: needs-override]"],
            ),
            (
                "local",
                merge("tcl/other", r#"{"metadata":{"labels":{"x":"y"}}}"#),
                &[],
            ),
            (
                "local",
                delete("tcl/other"),
                &["deletionPolicy", "other", "[rule: needs-override]"],
            ),
            ("admin", delete("tcl/other"), &[]),
            (
                "admin",
                delete("tcl/demo"),
                &[
                    "kubectl annotate tcl demo -n default ichor.maesh.dev/allow-delete=true",
                    "[rule: allow-delete]",
                ],
            ),
            (
                "admin",
                delete("tm/worker-1"),
                &[
                    "kubectl ichor remove worker-1 -n default",
                    "kubectl annotate tm worker-1",
                    "[rule: allow-delete]",
                ],
            ),
            (
                "admin",
                merge("tm/worker-1", owner),
                &["ownerReference", "[rule: allow-delete]"],
            ),
            ("admin", collects, &[]),
            (
                "local",
                merge("tcl/demo", r#"{"metadata":{"labels":{"x":"y"}}}"#),
                &[],
            ),
        ];
        for (user, args, refused) in cases {
            let ran = match user {
                "local" => env.as_user(user, &args).await,
                _ => env.kubectl_as(user, &args).await,
            };
            assert_eq!(
                ran.code == 0,
                refused.is_empty(),
                "{user} {args:?}: {ran:?}"
            );
            for part in refused {
                assert!(
                    ran.stderr.contains(part),
                    "{user} {args:?}: {part}: {ran:?}"
                );
            }
        }
        let create = ["create", "-f", "-", "--dry-run=server"];
        let mut new = cluster("Reset").replace("other", "third");
        for policy in ["Reset", "Orphan"] {
            new = new.replace("Reset", policy);
            let token = env.token("local");
            let args = [&create[..], &["--token", &token]].concat();
            let ran = env.kubectl_with("editor", &args, &new).await;
            assert_eq!(ran.code == 0, policy == "Orphan", "{ran:?}");
        }
        // Deleting a Git-managed object always gives the same actionable denial.
        for _ in 0..10 {
            let ran = env.kubectl_as("editor", &["delete", "tm", "m1"]).await;
            assert!(
                ran.stderr
                    .contains("kubectl ichor remove m1 -n default [rule"),
                "{ran:?}"
            );
        }
        let policies: Api<ValidatingAdmissionPolicy> = Api::all(env.admin.clone());
        let status = policies
            .get("ichor")
            .await
            .unwrap()
            .status
            .unwrap_or_default();
        let checked = status.type_checking.unwrap_or_default();
        assert_eq!(checked.expression_warnings.unwrap_or_default(), []);

        let patches: Api<TalosConfigPatch> = Api::namespaced(env.admin.clone(), "default");
        let free = Patch::Merge(json!({"metadata": {"finalizers": null}}));
        patches
            .patch("held", &PatchParams::default(), &free)
            .await
            .unwrap();
        let orphan = [
            "patch",
            "tcl",
            "other",
            "--type=merge",
            "-p",
            r#"{"spec":{"deletionPolicy":"Orphan"}}"#,
        ];
        for args in [
            &orphan[..],
            &[
                "delete",
                "tcl/other",
                "tcp/held",
                "top/kept",
                "clusterrole/writer",
            ],
        ] {
            let ran = env.kubectl_as("admin", args).await;
            assert_eq!(ran.code, 0, "{ran:?}");
        }
    });
}

/// Uncomments and builds the example in the overlay.
#[test]
fn exempt_accounts_are_configured_in_one_place() {
    with_reset(&ARGO_CD, async |env| {
        let folder = tempfile::tempdir().unwrap();
        let copy = ["-r", "deploy", folder.path().to_str().unwrap()];
        let root = ichor_bed::assets::workspace_root();
        let copied = std::process::Command::new("cp")
            .args(copy)
            .current_dir(root)
            .status();
        assert!(copied.unwrap().success());
        let overlay = folder.path().join("deploy/overlays/default-namespace");
        let file = overlay.join("kustomization.yaml");
        let text = std::fs::read_to_string(&file).unwrap();
        let (before, example) = text.split_once("# patches:").unwrap();
        let example = format!("patches:{}", example.replace("\n# ", "\n"));
        std::fs::write(&file, format!("{before}{example}")).unwrap();
        let ran = env
            .kubectl_as("admin", &["kustomize", overlay.to_str().unwrap()])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        let named = "openshift-gitops-argocd-application-controller";
        // The agent's environment variable and both webhook entries.
        assert_eq!(ran.stdout.matches(named).count(), 3);
        assert!(!ran.stdout.contains("kustomize-controller"));
    });
}
