//! A closed gate holds a rollout without the cluster lock, and `why` explains it.

mod admission;
mod health;

use ichor_api::TalosOperation;
use ichor_test_env::{Ran, TestEnv};
use serde_json::{Value, json};

/// Runs kubectl with the words of `line`, followed by `more`.
async fn kubectl(env: &TestEnv, line: &str, more: &[&str]) -> Ran {
    let arguments: Vec<_> = line.split(' ').chain(more.iter().copied()).collect();
    env.kubectl(&arguments).await
}

async fn succeeds(env: &TestEnv, line: &str, more: &[&str]) -> String {
    let ran = kubectl(env, line, more).await;
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.stdout
}

async fn merge(env: &TestEnv, object: &str, patch: Value) {
    succeeds(
        env,
        &format!("patch {object} --type=merge -p"),
        &[&patch.to_string()],
    )
    .await;
}

async fn try_apply(env: &TestEnv, object: Value) -> Ran {
    let file = tempfile::NamedTempFile::new().unwrap();
    serde_json::to_writer(&file, &object).unwrap();
    kubectl(
        env,
        "apply --validate=false -f",
        &[file.path().to_str().unwrap()],
    )
    .await
}

async fn apply(env: &TestEnv, object: Value) {
    let ran = try_apply(env, object).await;
    assert_eq!(ran.code, 0, "{ran:?}");
}

async fn configure(env: &TestEnv, rollout: Value) {
    env.patch_cluster(json!({"spec": {"rollout": rollout}}))
        .await;
}

fn reboot_of_workers(name: &str) -> Value {
    json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
        "metadata": {"name": name},
        "spec": {"clusterRef": {"name": "demo"}, "reboot": {"target": {"role": "worker"}}}})
}

fn rebooted(env: &TestEnv) -> Vec<String> {
    env.calls_of("Reboot")
        .into_iter()
        .map(|call| call.node)
        .collect()
}

/// Waits until the operation has a condition with this reason that names `subject`.
async fn until(env: &TestEnv, name: &str, reason: &str, subject: &str) {
    let check = |operation: &TalosOperation| {
        let mut conditions = operation.status.iter().flat_map(|s| &s.conditions);
        if conditions.any(|c| c.reason.as_str() == reason && c.message.contains(subject))
            || operation.phase().is_over()
        {
            return Ok(operation.clone());
        }
        Err(format!("{:?}", operation.status))
    };
    let found = env.history.operations.until(env, name, reason, check).await;
    let conditions = &found.status.as_ref().unwrap().conditions;
    assert!(
        conditions.iter().any(|c| c.reason.as_str() == reason),
        "{name} ended without {reason}: {conditions:?}"
    );
}

/// Asserts that the rollout waits after rebooting `done`, with no lock and no cordon, and that
/// `why` names `subject`.
async fn is_held(env: &TestEnv, name: &str, reason: &str, subject: &str, done: &[&str]) {
    until(env, name, reason, subject).await;
    env.until_unlocked().await;
    let why = kubectl(env, "ichor why", &[]).await.stdout;
    assert!(
        why.split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
            .contains(subject),
        "{subject}: {why}"
    );
    for worker in ["worker-1", "worker-2"] {
        let node = env.nodes().get(worker).await.unwrap();
        assert_ne!(node.spec.unwrap().unschedulable, Some(true), "{worker}");
    }
    assert_eq!(rebooted(env), done);
}

async fn completes(env: &TestEnv, name: &str) {
    until(env, name, "Complete", "").await;
    assert_eq!(rebooted(env), ["worker-1", "worker-2"]);
    succeeds(env, "delete top", &[name]).await;
}
