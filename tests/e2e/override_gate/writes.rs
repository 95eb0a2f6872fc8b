//! Tests every way to write with plain kubectl, with and without the verb `override`.

use ichor_api::TalosMachine;
use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;

use ichor_test_env::Ran;
use ichor_test_env::TestEnv;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A manifest of `m1` with one label set, as a user might have it in a local file.
pub async fn document(env: &TestEnv, key: &str, value: &str) -> String {
    let machine = env.machines().get("m1").await.unwrap();
    let mut labels = machine.metadata.labels.unwrap_or_default();
    labels.insert(key.to_owned(), value.to_owned());
    let mut annotations = machine.metadata.annotations.unwrap_or_default();
    annotations.remove(LAST_APPLIED);
    json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
        "metadata": {"name": "m1", "namespace": "default", "labels": labels,
            "annotations": annotations, "finalizers": machine.metadata.finalizers},
        "spec": machine.spec,
    })
    .to_string()
}

/// The kubectl commands that write an object. Each sets a different value.
pub const WAYS: [(&str, &[&str]); 7] = [
    ("label", &["label", "tm", "m1", "--overwrite", "x=label"]),
    (
        "annotate",
        &["annotate", "tm", "m1", "--overwrite", "x=annotate"],
    ),
    (
        "patch",
        &[
            "patch",
            "tm",
            "m1",
            "--type=merge",
            "-p",
            r#"{"metadata":{"labels":{"x":"patch"}}}"#,
        ],
    ),
    ("apply", &["apply", "-f", "-"]),
    ("server-side apply", &["apply", "--server-side", "-f", "-"]),
    (
        "server-side apply by force",
        &[
            "apply",
            "--server-side",
            "--force-conflicts",
            "--field-manager=person",
            "-f",
            "-",
        ],
    ),
    ("replace", &["replace", "-f", "-"]),
];

pub async fn write(env: &TestEnv, way: &str, args: &[&str], more: &[&str]) -> Ran {
    let mut all = args.to_vec();
    all.extend(more);
    // Without force, server-side apply can set only fields that no other manager owns.
    let key = if way == "server-side apply" {
        "own"
    } else {
        "x"
    };
    let input = document(env, key, &value_of(way)).await;
    env.kubectl_with("editor", &all, &input).await
}

pub fn value_of(way: &str) -> String {
    way.replace(' ', "-")
}

test_both_managers!(every_write_without_override_is_denied_and_names_the_manager_and_verb);
async fn every_write_without_override_is_denied_and_names_the_manager_and_verb(env: &TestEnv) {
    let before = env.written("m1").await;
    let recorded = env.overrides().await.len();
    for (way, args) in WAYS {
        for dry in [&[][..], &["--dry-run=server"]] {
            let ran = write(env, way, args, dry).await;
            assert!(ran.stderr.contains("(Forbidden)"), "{way} {dry:?}: {ran:?}");
            env.assert_needs_override(&ran, "editor", "m1");
        }
    }
    // The finalizer rule, which applies to all machines, denies this file first.
    let bare = document(env, "x", "bare").await;
    let mut bare: serde_json::Value = serde_json::from_str(&bare).unwrap();
    bare["metadata"]["finalizers"] = json!([]);
    let ran = env
        .kubectl_with("editor", &["replace", "-f", "-"], &bare.to_string())
        .await;
    assert!(
        ran.code == 1 && ran.stderr.contains("finalizer-removal"),
        "{ran:?}"
    );
    assert_eq!(env.written("m1").await, before);
    // Any editor can change an object that is not in Git.
    let ran = env
        .kubectl_as("editor", &["label", "tm", "worker-1", "--overwrite", "x=y"])
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(env.overrides().await.len(), recorded);
}

test_both_managers!(deleting_a_git_managed_machine_requires_override);
async fn deleting_a_git_managed_machine_requires_override(env: &TestEnv) {
    // The machine was never approved, so it is not drained or wiped.
    let git = env.git();
    let text = git
        .host()
        .repository(|r| r.text("main", ichor_bed::gitops::FILE));
    let third = text.split("---\n").nth(1).unwrap().replace(
        "  name: m2",
        "  annotations: {ichor.maesh.dev/allow-delete: \"true\"}\n  name: m3",
    );
    let address = env.bed.pending().unwrap().address.clone();
    let third = third.replace(&address, &env.bed.sim().spare_address().to_string());
    let file = "clusters/demo/m3.yaml";
    git.host()
        .repository(|r| r.write("main", file, Some(third.as_bytes())));
    git.sync().await.unwrap();

    let delete = ["delete", "tm", "m3", "--timeout=60s"];
    let dry = ["delete", "tm", "m3", "--dry-run=server"];
    for args in [&delete[..], &dry] {
        let refused = env.kubectl_as("editor", args).await;
        env.assert_needs_override(&refused, "editor", "m3");
    }
    env.grant().await;
    let before = env.overrides().await.len();
    let ran = env.kubectl_as("editor", &dry).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(env.machines().get_opt("m3").await.unwrap().is_some());
    let ran = env.kubectl_as("editor", &delete).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    let told = env.new_overrides(before, 1).await;
    assert_eq!(told.len(), 1, "{told:?}");
    assert_eq!(
        (told[0].verb.as_str(), told[0].name.as_str()),
        ("delete", "m3")
    );
    assert!(env.machines().get_opt("m3").await.unwrap().is_none());

    // The controller recreates the object while it is in Git, and prunes it afterwards.
    git.sync().await.unwrap();
    assert!(env.machines().get_opt("m3").await.unwrap().is_some());
    git.host().repository(|r| r.write("main", file, None));
    git.sync().await.unwrap();
    let gone = env
        .kubectl_as("admin", &["wait", "--for=delete", "tm/m3", "--timeout=60s"])
        .await;
    assert_eq!(gone.code, 0, "{gone:?}");
}

test_both_managers!(status_writes_need_only_rbac_and_cannot_bypass_the_gate);
async fn status_writes_need_only_rbac_and_cannot_bypass_the_gate(env: &TestEnv) {
    let editor = env.bed.client("editor").await.unwrap();
    let api: Api<TalosMachine> = Api::namespaced(editor, "default");
    let patch = Patch::Merge(json!({
        "metadata": {"labels": {"x": "by-status"}}, "spec": {"approved": false},
        "status": {"nodeName": "m1"},
    }));
    let refused = api
        .patch_status("m1", &PatchParams::default(), &patch)
        .await;
    let Err(kube::Error::Api(status)) = refused else {
        panic!("{refused:?}");
    };
    assert_eq!(status.code, 403);
    assert!(!status.message.contains("webhook"), "{}", status.message);

    // The webhook is not called for status writes that RBAC allows.
    let roles: Api<ClusterRole> = Api::all(env.admin.clone());
    let rule = PolicyRule {
        api_groups: Some(vec!["ichor.maesh.dev".to_owned()]),
        resources: Some(vec!["talosmachines/status".to_owned()]),
        verbs: vec!["patch".to_owned()],
        ..PolicyRule::default()
    };
    let role = ClusterRole {
        metadata: kube::api::ObjectMeta {
            name: Some("status-writer".to_owned()),
            ..kube::api::ObjectMeta::default()
        },
        rules: Some(vec![rule]),
        ..ClusterRole::default()
    };
    roles.create(&PostParams::default(), &role).await.unwrap();
    env.bind("status-writer", "--user=editor", Some("default"))
        .await;
    let before = env.written("m1").await;
    let recorded = env.overrides().await.len();
    ichor_bed::wait::until(
        ichor_test_env::SOON,
        "the status to be writable",
        async || {
            let written = api
                .patch_status("m1", &PatchParams::default(), &patch)
                .await;
            written.map(drop).map_err(|e| e.to_string())
        },
    )
    .await
    .unwrap();
    // The status subresource changed nothing but the status.
    assert_eq!(env.written("m1").await, before);
    assert_eq!(env.overrides().await.len(), recorded);
    roles
        .delete("status-writer", &DeleteParams::default())
        .await
        .unwrap();
}
