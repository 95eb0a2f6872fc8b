//! Helpers for the tests of objects that earlier releases stored.

pub mod fixture;
pub mod previous;
pub mod stored_files;
pub mod stored_work;

use std::fs;

use ichor_api::conditions::NODE_READY;
use ichor_api::operation::OperationPhase;
use ichor_api::{ConditionStatus, TalosMachine, TalosOperation};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{Ran, TestEnv};

pub const LOCK: (&str, &str) = ("Lease", "ichor-demo");

pub async fn kubectl(env: &TestEnv, args: &[&str]) -> Ran {
    let ran = env.kubectl(args).await;
    assert_eq!(ran.code, 0, "{args:?}: {ran:?}");
    ran
}

pub async fn create(env: &TestEnv, objects: &[Value], flags: &[&str]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    fs::write(&file, list.to_string()).unwrap();
    let args = [
        "create",
        "--validate=strict",
        "-n",
        NAMESPACE,
        "-f",
        file.path().to_str().unwrap(),
    ];
    kubectl(env, &[&args, flags].concat()).await;
}

pub fn object(kind: &str, name: &str, mut spec: Value) -> Value {
    spec["clusterRef"] = json!({"name": CLUSTER});
    json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

pub fn patch(name: &str, machine: &str, text: &str) -> Value {
    object(
        "TalosConfigPatch",
        name,
        json!({"target": {"machines": [machine]}, "patch": text}),
    )
}

pub async fn until_phase(env: &TestEnv, name: &str, phase: OperationPhase) {
    let reached = |o: &TalosOperation| {
        (o.phase() == phase)
            .then_some(())
            .ok_or(format!("{:?}", o.status))
    };
    env.history
        .operations
        .until(env, name, phase.as_str(), reached)
        .await;
}

/// Waits for the new agent to reconcile the machine: neither release wrote `NodeReady`.
pub async fn until_reconciled(env: &TestEnv, name: &str) {
    env.until_condition(name, NODE_READY, ConditionStatus::True, "KubeletReady")
        .await;
    env.observed_after(Timestamp::now()).await;
}

pub async fn until_unpatched(env: &TestEnv, name: &str) {
    let reverted = |m: &TalosMachine| {
        let entries = &m.status.as_ref().unwrap().configuration;
        entries
            .is_empty()
            .then_some(())
            .ok_or(format!("{entries:?}"))
    };
    env.until_machine(name, "have no patched entry", reverted)
        .await;
}
