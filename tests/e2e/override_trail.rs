//! Every override leaves an Event and an entry in `override list`, with the shipped admission
//! policy, webhook configuration and RBAC.

use crate::beds::FLUX as BED;

use ichor_api::names;
use ichor_bed::bed::objects::NAMESPACE;
use k8s_openapi::api::events::v1::Event;
use kube::Api;
use kube::api::ListParams;
use serde_json::{Value, json};

use ichor_test_env::{Ran, TestEnv};

const TRACKING_ID: &str = "argocd.argoproj.io/tracking-id";

fn on_cluster(test: impl AsyncFnOnce(&TestEnv)) {
    BED.run(async |bed| test(&TestEnv::unrestored(bed).await).await);
}

async fn attempt(env: &TestEnv, line: &str) -> Ran {
    env.kubectl(&line.split(' ').collect::<Vec<_>>()).await
}

async fn run(env: &TestEnv, line: &str) -> Ran {
    let ran = attempt(env, line).await;
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran
}

/// Asserts that `rule` refuses the command.
async fn refused(env: &TestEnv, line: &str, rule: &str) {
    let ran = attempt(env, line).await;
    assert!(
        ran.code == 1 && ran.stderr.contains(&format!("[rule: {rule}]")),
        "{line}: {ran:?}"
    );
}

async fn create(env: &TestEnv, kind: &str, metadata: Value, mut spec: Value) {
    spec["clusterRef"] = json!({"name": "demo"});
    let object = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec});
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, object.to_string()).unwrap();
    run(env, &format!("create -f {}", file.path().display())).await;
}

async fn create_managed_patch(env: &TestEnv, name: &str) {
    let id = format!("infra:ichor.maesh.dev/TalosConfigPatch:default/{name}");
    let metadata = json!({"name": name, "annotations": {TRACKING_ID: id}});
    let spec = json!({"target": {"role": "worker"}, "patch": "machine: {}"});
    create(env, "TalosConfigPatch", metadata, spec).await;
}

/// Lets the user write every kind, without the verb `override`.
async fn allow_writes(env: &TestEnv, user: &str) {
    let resources = "talosclusters,talosmachines,talosconfigpatches";
    run(
        env,
        &format!("create role {user} --verb=get,patch,delete --resource={resources}"),
    )
    .await;
    run(
        env,
        &format!("create rolebinding {user} --role={user} --user={user}"),
    )
    .await;
    let is_allowed = async || {
        let ran = attempt(env, &format!("auth can-i patch talosclusters --as={user}")).await;
        (ran.code == 0).then_some(()).ok_or(ran.stdout)
    };
    env.wait("the RoleBinding to take effect", is_allowed).await;
}

/// Waits for `count` Warning Events that match the field selector and the predicate.
async fn warnings(
    env: &TestEnv,
    fields: &str,
    count: usize,
    matches: impl Fn(&Event) -> bool,
) -> Vec<Event> {
    let api: Api<Event> = Api::namespaced(env.admin.clone(), NAMESPACE);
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
    env.wait(fields, found).await
}

/// Waits for the entry of `override list` with this change, and checks that every entry for the
/// object has its Event.
async fn recorded(env: &TestEnv, name: &str, change: &str) -> Value {
    let has_change = |entry: &&Value| entry["changed"].to_string().contains(change);
    let listed = async || {
        let list = run(env, "ichor override list -o json").await.stdout;
        let mut entries: Vec<Value> = serde_json::from_str(&list).unwrap();
        entries.retain(|entry| entry["name"] == name);
        let entry = entries.iter().find(has_change).cloned().ok_or(list)?;
        Ok((entry, entries.len()))
    };
    let (entry, count) = env.wait(&format!("the entry for {change}"), listed).await;
    assert_eq!(entry["user"], "admin");
    warnings(
        env,
        &format!("reason=Override,regarding.name={name}"),
        count,
        |_| true,
    )
    .await;
    entry
}

#[test]
fn a_reboot_override_prints_an_audit_record_and_warns_on_the_machine() {
    on_cluster(async |env| {
        let ran = run(env, "ichor reboot cp-1 --override -o json").await;
        let record: Value = serde_json::from_str(&ran.stdout).unwrap();
        assert_eq!(record["action"], "reboot-override");
        assert_eq!(record["actor"], "admin");

        let uid = env.machine("cp-1").await.metadata.uid.unwrap();
        let is_reboot = |event: &Event| event.action.as_deref() == Some("reboot");
        let events = warnings(
            env,
            &format!("reason=Override,regarding.uid={uid}"),
            1,
            is_reboot,
        )
        .await;
        assert!(events[0].note.as_ref().unwrap().contains("admin"));
        let operation = events[0].related.clone().unwrap().name.unwrap();
        assert_eq!(
            recorded(env, &operation, "cp-1").await["kind"],
            "TalosOperation"
        );

        run(
            env,
            &format!("wait top/{operation} --for=condition=Complete --timeout=2m"),
        )
        .await;
        assert_eq!(env.changing_calls(), ["Reboot of cp-1"]);
        warnings(
            env,
            &format!("reason=OverrideUsed,regarding.name={operation}"),
            1,
            |_| true,
        )
        .await;
    });
}

#[test]
fn a_strict_approval_of_an_unmanaged_machine_is_recorded() {
    on_cluster(async |env| {
        let spare = &env.bed.spare().unwrap().name;
        // A closed port of a simulated machine.
        let address = format!("{}:1", env.machine_of(spare).address());
        let spec = json!({"role": "worker", "address": address});
        create(env, "TalosMachine", json!({"name": "new"}), spec).await;
        env.patch_cluster(json!({"spec": {"approval": "strict"}}))
            .await;
        // Without a repository, the plugin saves the change in its working directory.
        let directory = tempfile::tempdir().unwrap();
        let line = format!(
            "cd {} && kubectl ichor approve new --override </dev/null",
            directory.path().display()
        );
        let ran = env.types(&line, "", "").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(
            recorded(env, "new", "spec.approved: true").await["verb"],
            "approve"
        );

        env.patch_cluster(json!({"spec": {"approval": null}})).await;
        env.annotate("new", names::ALLOW_DELETE, Some("true")).await;
        run(env, "delete tm/new --timeout=1m").await;
    });
}

#[test]
fn overrides_of_rules_in_the_admission_policy_are_recorded() {
    on_cluster(async |env| {
        env.patch(
            "worker-1",
            json!({"spec": {"drain": {"skipSelector": "a=b"}}}),
        )
        .await;
        recorded(env, "worker-1", "spec.drain.skipSelector").await;

        // The agent restores this finalizer immediately.
        let strip = json!({"metadata": {"finalizers": null}});
        env.patch("worker-1", strip.clone()).await;
        recorded(env, "worker-1", "metadata.finalizers").await;

        // Without override, the reboot of a sole control plane stays blocked.
        let metadata = json!({"name": "blocked", "finalizers": [names::OPERATION_FINALIZER]});
        let spec = json!({"node": {"machineRef": {"name": "cp-1"}, "action": "Reboot"}});
        create(env, "TalosOperation", metadata, spec).await;
        run(env, &format!("patch top/blocked --type=merge -p {strip}")).await;
        recorded(env, "blocked", "metadata.finalizers").await;
        run(env, "delete top/blocked").await;
    });
}

#[test]
fn resuming_a_cluster_requires_override_and_is_recorded_even_if_git_manages_it() {
    on_cluster(async |env| {
        allow_writes(env, "sam").await;
        let resume = format!("annotate --overwrite tcl/demo {}", names::RESUME);
        refused(env, &format!("{resume}=1 --as=sam"), "needs-override").await;
        run(env, &format!("{resume}=1")).await;
        assert_eq!(recorded(env, "demo", names::RESUME).await["settled"], true);
        refused(env, &format!("{resume}=2 --as=sam"), "needs-override").await;
        run(env, "label tcl/demo a=b --as=sam").await;

        run(
            env,
            &format!(
                "annotate tcl/demo {TRACKING_ID}=infra:ichor.maesh.dev/TalosCluster:default/demo"
            ),
        )
        .await;
        refused(env, "label tcl/demo c=d --as=sam", "tracked").await;
        assert_eq!(
            run(env, &format!("{resume}=2")).await.stderr,
            "",
            "no revert warning"
        );
        run(env, &format!("annotate tcl/demo {TRACKING_ID}-")).await;
        // Both resumes, and both changes of the tracking annotation.
        warnings(env, "reason=Override,regarding.name=demo", 4, |_| true).await;
    });
}

#[test]
fn the_agents_flags_add_gitops_accounts_to_the_shipped_ones() {
    on_cluster(async |env| {
        create_managed_patch(env, "pruned").await;
        let prune = |user| format!("delete tcp/pruned --dry-run=server --as={user}");
        for user in [
            "pipeline",
            "system:serviceaccount:flux-system:kustomize-controller",
            "system:serviceaccount:gitops:argocd-application-controller",
        ] {
            allow_writes(env, user).await;
            run(env, &prune(user)).await;
        }
        let server = "system:serviceaccount:gitops:argocd-server";
        allow_writes(env, server).await;
        refused(env, &prune(server), "tracked").await;
        run(env, "delete tcp/pruned").await;
    });
}
