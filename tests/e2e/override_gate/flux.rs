//! Tests Flux ownership and revert forecasts, including when its objects are unreadable.

use ichor_bed::proxy::faults::{Fault, Matcher};
use ichor_bed::wait::until;
use serde_json::json;

use super::reset::with_reset;
use crate::beds::FLUX;
use ichor_test_env::SOON;
use ichor_test_env::overrides::json_of;

#[test]
fn kustomization_error_returns_503_except_to_override_holders_and_exempt_accounts() {
    with_reset(&FLUX, async |env| {
        let matcher = Matcher::parse("GET /kustomizations/infra").unwrap();
        let fault = Fault::Status {
            code: 500,
            after: false,
        };
        env.bed.proxy().faults().set(fault, matcher, None);
        let editor = env.bed.client("editor").await.unwrap();
        let refused = env.until_answered(&editor, 503).await;
        for part in ["TalosMachine m1", "Kustomization flux-system/infra", "500"] {
            assert!(refused.contains(part), "{part}: {refused}");
        }
        // The controller is admitted without any read.
        env.git().sync().await.unwrap();
        env.grant().await;
        let before = env.overrides().await.len();
        let ran = env
            .kubectl_as("editor", &["label", "tm", "m1", "--overwrite", "x=y"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        env.new_overrides(before, 1).await;
    });
}

#[test]
fn notice_reflects_the_kustomization_spec() {
    with_reset(&FLUX, async |env| {
        env.grant().await;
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
            assert_eq!(env.kubectl_as("admin", &args).await.code, 0);
            let ran = env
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
    with_reset(&FLUX, async |env| {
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
            let ran = env
                .kubectl_as(user, &["label", "tm", "worker-1", pair[0], pair[1]])
                .await;
            assert_eq!(ran.code, code, "{user}: {ran:?}");
        }
    });
}

#[test]
fn a_resource_set_owns_its_objects_and_the_suggested_command_pauses_it() {
    with_reset(&FLUX, async |env| {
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
                let ran = env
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
            env.kubectl_as("admin", &args).await
        };

        // The operator's account lacks the verb `override`, so only its exemption admits it.
        let operator = "system:serviceaccount:flux-system:flux-operator";
        env.bind(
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

        let ran = env
            .kubectl_as("editor", &["label", "tm", "worker-1", "rack=7"])
            .await;
        for part in ["[rule: tracked]", "Flux (ResourceSet flux-system/fleet)"] {
            assert!(ran.stderr.contains(part), "{part}: {ran:?}");
        }
        let check = async |user| {
            json_of(
                &env.ichor(user, &["override", "check", "worker-1", "-o", "json"])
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
        let ran = admin(pause.lines().next().unwrap()).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(check("editor").await["revert"]["when"], "held");

        let ran = admin(&format!("{label} {prefix}/name- {prefix}/namespace-")).await;
        assert_eq!(ran.code, 0, "{ran:?}");
    });
}
