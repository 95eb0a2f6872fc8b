//! Every override leaves an Event and an entry in `override list`, with the shipped admission
//! policy, webhook configuration and RBAC.

use crate::beds::FLUX as BED;

use ichor_api::names;
use ichor_bed::bed::objects::NAMESPACE;
use k8s_openapi::api::events::v1::Event;
use kube::Api;
use kube::api::ListParams;
use serde_json::{Value, json};

use ichor_test_env::{Ran, Stage};

const TRACKING_ID: &str = "argocd.argoproj.io/tracking-id";

fn on_cluster(test: impl AsyncFnOnce(&Stage)) {
    BED.run(async |bed| test(&Stage::unrestored(bed).await).await);
}

async fn attempt(stage: &Stage, line: &str) -> Ran {
    stage.kubectl(&line.split(' ').collect::<Vec<_>>()).await
}

async fn run(stage: &Stage, line: &str) -> Ran {
    let ran = attempt(stage, line).await;
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran
}

/// Asserts that `rule` refuses the command.
async fn refused(stage: &Stage, line: &str, rule: &str) {
    let ran = attempt(stage, line).await;
    assert!(
        ran.code == 1 && ran.stderr.contains(&format!("[rule: {rule}]")),
        "{line}: {ran:?}"
    );
}

async fn create(stage: &Stage, kind: &str, metadata: Value, mut spec: Value) {
    spec["clusterRef"] = json!({"name": "demo"});
    let object = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec});
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, object.to_string()).unwrap();
    run(stage, &format!("create -f {}", file.path().display())).await;
}

async fn create_managed_patch(stage: &Stage, name: &str) {
    let id = format!("infra:ichor.maesh.dev/TalosConfigPatch:default/{name}");
    let metadata = json!({"name": name, "annotations": {TRACKING_ID: id}});
    let spec = json!({"target": {"role": "worker"}, "patch": "machine: {}"});
    create(stage, "TalosConfigPatch", metadata, spec).await;
}

/// Lets the user write every kind, without the verb `override`.
async fn allow_writes(stage: &Stage, user: &str) {
    let resources = "talosclusters,talosmachines,talosconfigpatches";
    run(
        stage,
        &format!("create role {user} --verb=get,patch,delete --resource={resources}"),
    )
    .await;
    run(
        stage,
        &format!("create rolebinding {user} --role={user} --user={user}"),
    )
    .await;
    let is_allowed = async || {
        let ran = attempt(
            stage,
            &format!("auth can-i patch talosclusters --as={user}"),
        )
        .await;
        (ran.code == 0).then_some(()).ok_or(ran.stdout)
    };
    stage
        .wait("the RoleBinding to take effect", is_allowed)
        .await;
}

/// Waits for `count` Warning Events that match the field selector and the predicate.
async fn warnings(
    stage: &Stage,
    fields: &str,
    count: usize,
    matches: impl Fn(&Event) -> bool,
) -> Vec<Event> {
    let api: Api<Event> = Api::namespaced(stage.admin.clone(), NAMESPACE);
    let params = ListParams::default().fields(&format!("type=Warning,{fields}"));
    let found = async || {
        let mut events = api.list(&params).await.unwrap().items;
        events.retain(&matches);
        if events.len() == count {
            Ok(events)
        } else {
            Err(format!("{events:?}"))
        }
    };
    stage.wait(fields, found).await
}

/// Waits for the entry of `override list` with this change, and checks that every entry for the
/// object has its Event.
async fn recorded(stage: &Stage, name: &str, change: &str) -> Value {
    let has_change = |entry: &&Value| entry["changed"].to_string().contains(change);
    let listed = async || {
        let list = run(stage, "ichor override list -o json").await.stdout;
        let mut entries: Vec<Value> = serde_json::from_str(&list).unwrap();
        entries.retain(|entry| entry["name"] == name);
        let entry = entries.iter().find(has_change).cloned().ok_or(list)?;
        Ok((entry, entries.len()))
    };
    let (entry, count) = stage.wait(&format!("the entry for {change}"), listed).await;
    assert_eq!(entry["user"], "admin");
    warnings(
        stage,
        &format!("reason=Override,regarding.name={name}"),
        count,
        |_| true,
    )
    .await;
    entry
}

#[test]
fn a_reboot_override_prints_an_audit_record_and_warns_on_the_machine() {
    on_cluster(async |stage| {
        let ran = run(stage, "ichor reboot cp-1 --override -o json").await;
        let record: Value = serde_json::from_str(&ran.stdout).unwrap();
        assert_eq!(record["action"], "reboot-override");
        assert_eq!(record["actor"], "admin");

        let uid = stage.machine("cp-1").await.metadata.uid.unwrap();
        let is_reboot = |event: &Event| event.action.as_deref() == Some("reboot");
        let events = warnings(
            stage,
            &format!("reason=Override,regarding.uid={uid}"),
            1,
            is_reboot,
        )
        .await;
        assert!(events[0].note.as_ref().unwrap().contains("admin"));
        let operation = events[0].related.clone().unwrap().name.unwrap();
        assert_eq!(
            recorded(stage, &operation, "cp-1").await["kind"],
            "TalosOperation"
        );

        run(
            stage,
            &format!("wait top/{operation} --for=condition=Complete --timeout=2m"),
        )
        .await;
        assert_eq!(stage.changing_calls(), ["Reboot of cp-1"]);
        warnings(
            stage,
            &format!("reason=OverrideUsed,regarding.name={operation}"),
            1,
            |_| true,
        )
        .await;
    });
}

#[test]
fn a_strict_approval_of_an_unmanaged_machine_is_recorded() {
    on_cluster(async |stage| {
        let spare = &stage.bed.spare().unwrap().name;
        // A closed port of a simulated machine.
        let address = format!("{}:1", stage.machine_of(spare).address());
        let spec = json!({"role": "worker", "address": address});
        create(stage, "TalosMachine", json!({"name": "new"}), spec).await;
        stage
            .patch_cluster(json!({"spec": {"approval": "strict"}}))
            .await;
        // Without a repository, the plugin saves the change in its working directory.
        let directory = tempfile::tempdir().unwrap();
        let line = format!(
            "cd {} && kubectl ichor approve new --override </dev/null",
            directory.path().display()
        );
        let ran = stage.types(&line, "", "").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(
            recorded(stage, "new", "spec.approved: true").await["verb"],
            "approve"
        );

        stage
            .patch_cluster(json!({"spec": {"approval": null}}))
            .await;
        stage
            .annotate("new", names::ALLOW_DELETE, Some("true"))
            .await;
        run(stage, "delete tm/new --timeout=1m").await;
    });
}

#[test]
fn overrides_of_rules_in_the_admission_policy_are_recorded() {
    on_cluster(async |stage| {
        stage
            .patch(
                "worker-1",
                json!({"spec": {"drain": {"skipSelector": "a=b"}}}),
            )
            .await;
        recorded(stage, "worker-1", "spec.drain.skipSelector").await;

        // The agent restores this finalizer immediately.
        let strip = json!({"metadata": {"finalizers": null}});
        stage.patch("worker-1", strip.clone()).await;
        recorded(stage, "worker-1", "metadata.finalizers").await;

        // Without override, the reboot of a sole control plane stays blocked.
        let metadata = json!({"name": "blocked", "finalizers": [names::OPERATION_FINALIZER]});
        let spec = json!({"node": {"machineRef": {"name": "cp-1"}, "action": "Reboot"}});
        create(stage, "TalosOperation", metadata, spec).await;
        run(stage, &format!("patch top/blocked --type=merge -p {strip}")).await;
        recorded(stage, "blocked", "metadata.finalizers").await;
        run(stage, "delete top/blocked").await;
    });
}

#[test]
fn resuming_a_cluster_requires_override_and_is_recorded_even_if_git_manages_it() {
    on_cluster(async |stage| {
        allow_writes(stage, "sam").await;
        let resume = format!("annotate --overwrite tcl/demo {}", names::RESUME);
        refused(stage, &format!("{resume}=1 --as=sam"), "needs-override").await;
        run(stage, &format!("{resume}=1")).await;
        assert_eq!(
            recorded(stage, "demo", names::RESUME).await["settled"],
            true
        );
        refused(stage, &format!("{resume}=2 --as=sam"), "needs-override").await;
        run(stage, "label tcl/demo a=b --as=sam").await;

        run(
            stage,
            &format!(
                "annotate tcl/demo {TRACKING_ID}=infra:ichor.maesh.dev/TalosCluster:default/demo"
            ),
        )
        .await;
        refused(stage, "label tcl/demo c=d --as=sam", "tracked").await;
        assert_eq!(
            run(stage, &format!("{resume}=2")).await.stderr,
            "",
            "no revert warning"
        );
        run(stage, &format!("annotate tcl/demo {TRACKING_ID}-")).await;
        // Both resumes, and both changes of the tracking annotation.
        warnings(stage, "reason=Override,regarding.name=demo", 4, |_| true).await;
    });
}

#[test]
fn the_agents_flags_add_gitops_accounts_to_the_shipped_ones() {
    on_cluster(async |stage| {
        create_managed_patch(stage, "pruned").await;
        let prune = |user| format!("delete tcp/pruned --dry-run=server --as={user}");
        for user in [
            "pipeline",
            "system:serviceaccount:flux-system:kustomize-controller",
            "system:serviceaccount:gitops:argocd-application-controller",
        ] {
            allow_writes(stage, user).await;
            run(stage, &prune(user)).await;
        }
        let server = "system:serviceaccount:gitops:argocd-server";
        allow_writes(stage, server).await;
        refused(stage, &prune(server), "tracked").await;
        run(stage, "delete tcp/pruned").await;
    });
}

#[test]
fn the_agent_serves_a_webhook_configuration_with_a_former_path() {
    on_cluster(async |stage| {
        create_managed_patch(stage, "former").await;
        allow_writes(stage, "kim").await;
        let delete = "delete tcp/former --dry-run=server --as=kim";
        let mut refusals = Vec::new();
        for (name, path) in [
            (
                "override.ichor.maesh.dev",
                "/validate-ichor-maesh-dev-v1alpha1-override",
            ),
            ("gate.ichor.maesh.dev", "/validate"),
        ] {
            let patch = json!([
                {"op": "replace", "path": "/webhooks/0/name", "value": name},
                {"op": "replace", "path": "/webhooks/0/clientConfig/service/path", "value": path},
            ]);
            run(
                stage,
                &format!("patch validatingwebhookconfiguration/ichor --type=json -p {patch}"),
            )
            .await;
            let is_called = async || {
                let error = attempt(stage, delete).await.stderr;
                if error.contains(name) {
                    Ok(error)
                } else {
                    Err(error)
                }
            };
            refusals.push(
                stage
                    .wait("the configuration to take effect", is_called)
                    .await,
            );
        }
        assert!(
            refusals
                .iter()
                .all(|error| error.contains("[rule: tracked]")),
            "{refusals:?}"
        );
        run(stage, "delete tcp/former").await;
    });
}
