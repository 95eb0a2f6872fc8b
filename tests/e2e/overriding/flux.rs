//! Tests Flux ownership and revert forecasts, including when its objects are unreadable.

use ichor_bed::proxy::faults::{Fault, Matcher};
use ichor_bed::wait::until;
use serde_json::json;

use super::hands::json_of;
use super::stage::on_stage;
use ichor_test_env::SOON;

#[test]
fn kustomization_error_returns_503_except_to_override_holders_and_exempt_accounts() {
    on_stage(async |stage| {
        let matcher = Matcher::parse("GET /kustomizations/infra").unwrap();
        let fault = Fault::Status {
            code: 500,
            after: false,
        };
        stage.bed.proxy().faults().set(fault, matcher, None);
        let editor = stage.bed.client("editor").await.unwrap();
        let refused = stage.until_answered(&editor, 503).await;
        for part in ["TalosMachine m1", "Kustomization flux-system/infra", "500"] {
            assert!(refused.contains(part), "{part}: {refused}");
        }
        // The controller is admitted without any read.
        stage.git().sync().await.unwrap();
        stage.grant().await;
        let before = stage.overrides().await.len();
        let ran = stage
            .kubectl("editor", &["label", "tm", "m1", "--overwrite", "x=y"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        stage.new_overrides(before, 1).await;
    });
}

#[test]
fn notice_reflects_the_kustomization_spec() {
    on_stage(async |stage| {
        stage.grant().await;
        for (suspend, field, expected) in [
            (true, "/revert/hold/cause", "suspended"),
            (false, "/revert/within", "10m"),
        ] {
            let patch = format!(r#"{{"spec":{{"suspend":{suspend}}}}}"#);
            let args = [
                "-n",
                "flux-system",
                "patch",
                "kustomizations.kustomize.toolkit.fluxcd.io/infra",
                "--type=merge",
                "-p",
                &patch,
            ];
            assert_eq!(stage.kubectl("admin", &args).await.code, 0);
            let ran = stage
                .ichor("editor", &["override", "check", "tm/m2", "-o", "json"])
                .await;
            assert_eq!(ran.code, 0, "{ran:?}");
            assert_eq!(
                json_of(&ran).pointer(field),
                Some(&json!(expected)),
                "{ran:?}"
            );
        }
    });
}

#[test]
fn owner_labels_without_an_inventory_entry_do_not_imply_ownership() {
    on_stage(async |stage| {
        let labels = [
            "kustomize.toolkit.fluxcd.io/name=infra",
            "kustomize.toolkit.fluxcd.io/namespace=flux-system",
        ];
        let off = [
            "kustomize.toolkit.fluxcd.io/name-",
            "kustomize.toolkit.fluxcd.io/namespace-",
        ];
        for (user, pair, code) in [
            ("editor", labels, 1),
            ("admin", labels, 0),
            ("editor", ["x=y", "y=z"], 0),
            ("editor", off, 0),
        ] {
            let ran = stage
                .kubectl(user, &["label", "tm", "worker-1", pair[0], pair[1]])
                .await;
            assert_eq!(ran.code, code, "{user}: {ran:?}");
        }
    });
}

#[test]
fn a_resource_set_owns_its_objects_and_the_suggested_command_pauses_it() {
    on_stage(async |stage| {
        let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "resourcesets.fluxcd.controlplane.io"},
            "spec": {"group": "fluxcd.controlplane.io", "scope": "Namespaced",
                "names": {"kind": "ResourceSet", "plural": "resourcesets"},
                "versions": [{"name": "v1", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}});
        let set = json!({"apiVersion": "fluxcd.controlplane.io/v1", "kind": "ResourceSet",
            "metadata": {"name": "fleet", "namespace": "flux-system"},
            "status": {"inventory": {"entries": [{"id": "default_worker-1_ichor.maesh.dev_TalosMachine", "v": "v1alpha1"}]}}});
        for object in [crd, set] {
            until(SOON, "the kind to be served", async || {
                let ran = stage
                    .kubectl_with("admin", &["create", "-f", "-"], &object.to_string())
                    .await;
                if ran.code == 0 {
                    Ok(())
                } else {
                    Err(ran.stderr)
                }
            })
            .await
            .unwrap();
        }
        let admin = async |command: &str| {
            let args: Vec<_> = command.split_whitespace().collect();
            stage.kubectl("admin", &args).await
        };

        // The operator's account lacks the verb `override`, so only its exemption admits it.
        let operator = "system:serviceaccount:flux-system:flux-operator";
        stage
            .bind(
                "ichor-editor",
                &format!("--user={operator}"),
                Some("default"),
            )
            .await;
        until(SOON, "the binding to take effect", async || {
            let ran = admin(&format!("auth can-i patch tm --as={operator}")).await;
            if ran.code == 0 {
                Ok(())
            } else {
                Err(ran.stdout)
            }
        })
        .await
        .unwrap();
        let label = format!("label tm worker-1 --as={operator}");
        let prefix = "resourceset.fluxcd.controlplane.io";
        let ran = admin(&format!(
            "{label} {prefix}/name=fleet {prefix}/namespace=flux-system"
        ))
        .await;
        assert_eq!(ran.code, 0, "{ran:?}");

        let ran = stage
            .kubectl("editor", &["label", "tm", "worker-1", "rack=7"])
            .await;
        for part in ["[rule: tracked]", "Flux (ResourceSet flux-system/fleet)"] {
            assert!(ran.stderr.contains(part), "{part}: {ran:?}");
        }
        let check = async |user| {
            json_of(
                &stage
                    .ichor(user, &["override", "check", "worker-1", "-o", "json"])
                    .await,
            )
        };
        let checked = check("admin").await;
        assert_eq!(checked["revert"]["within"], "1h");
        let (_, pause) = checked["forecast"]
            .as_str()
            .unwrap()
            .split_once("  kubectl")
            .unwrap();
        let ran = admin(pause).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(check("editor").await["revert"]["when"], "held");

        let ran = admin(&format!("{label} {prefix}/name- {prefix}/namespace-")).await;
        assert_eq!(ran.code, 0, "{ran:?}");
    });
}
