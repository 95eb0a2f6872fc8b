//! Tests that an operation removes only its own cordon.

use std::time::Duration;

use http::Method;
use ichor_fake_kubernetes::resources::{NODE, POD};
use ichor_fake_kubernetes::{RequestFault, merge};
use serde_json::{Value, json};

use super::fake::{Fake, budget, pod};
use super::{Ask, blocked, run};
use crate::drain::cordon::uncordon;
use crate::drain::{DrainError, DrainOutcome};

const PATH: &str = "/api/v1/nodes/worker-1";
const MARK: &str = "/metadata/annotations/ichor.maesh.dev~1cordoned-by";
const LIMIT: Duration = Duration::from_secs(10);

fn node(fake: &Fake) -> Value {
    Value::clone(&fake.get(NODE, "", "worker-1").unwrap())
}

fn edit(fake: &Fake, patch: Value) {
    fake.edit(NODE, "", "worker-1", |node| merge(node, &patch));
}

/// Refuses the next `count` patches with a conflict.
fn conflict(fake: &Fake, count: usize) {
    let mut faults = std::iter::repeat_n(RequestFault::Status(409), count);
    fake.intercept(move |request| (request.method() == Method::PATCH).then(|| faults.next())?);
}

async fn undo(fake: &Fake, operation: &str) {
    uncordon(&fake.client(), "worker-1", operation, LIMIT)
        .await
        .unwrap();
}

#[tokio::test]
async fn cordon_records_the_operation_and_is_written_once() {
    let fake = Fake::with([]);
    let pass = run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Drained);
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
    assert_eq!(node(&fake).pointer(MARK), Some(&json!("op-1")));
    run(&fake).await;
    assert_eq!(fake.count(&Method::PATCH, PATH), 1);
}

#[tokio::test]
async fn blocked_drain_keeps_and_restores_its_cordon() {
    let fake = Fake::with([pod("web", "web")]).budgets([budget("web", "web", 0, 1, 1)]);
    let mut pass = run(&fake).await;
    for _ in 0..4 {
        blocked(&pass);
        assert_eq!(node(&fake)["spec"]["unschedulable"], true);
        pass = Ask::after(&pass).run(&fake).await;
    }
    assert_eq!(fake.count(&Method::PATCH, PATH), 1);
    edit(&fake, json!({ "spec": { "unschedulable": null } }));
    Ask::after(&pass).run(&fake).await;
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
}

#[tokio::test]
async fn foreign_cordon_is_neither_claimed_nor_removed() {
    let fake = Fake::with([]);
    edit(&fake, json!({ "spec": { "unschedulable": true } }));
    assert_eq!(run(&fake).await.outcome, DrainOutcome::Drained);
    assert_eq!(fake.count(&Method::PATCH, PATH), 0);
    undo(&fake, "op-1").await;
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
}

#[tokio::test]
async fn cordon_of_another_operation_is_not_removed() {
    let fake = Fake::with([]);
    run(&fake).await;
    undo(&fake, "op-2").await;
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
}

#[tokio::test]
async fn repeated_uncordon_leaves_a_later_cordon_in_place() {
    let fake = Fake::with([]);
    run(&fake).await;
    undo(&fake, "op-1").await;
    assert_eq!(node(&fake)["spec"]["unschedulable"], Value::Null);
    assert_eq!(node(&fake).pointer(MARK), None);
    // A later cordon by someone else stays.
    edit(&fake, json!({ "spec": { "unschedulable": true } }));
    undo(&fake, "op-1").await;
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
    fake.clear(NODE);
    undo(&fake, "op-1").await;
}

#[tokio::test]
async fn node_write_conflict_is_retried_after_a_fresh_read() {
    let fake = Fake::with([]);
    conflict(&fake, 3);
    assert_eq!(run(&fake).await.outcome, DrainOutcome::Drained);
    assert_eq!(fake.count(&Method::GET, PATH), 4);
    conflict(&fake, 3);
    undo(&fake, "op-1").await;
    assert_eq!(node(&fake)["spec"]["unschedulable"], Value::Null);

    conflict(&fake, usize::MAX);
    let error = Ask::default().try_run(&fake).await.unwrap_err();
    assert!(matches!(error, DrainError::Contended { .. }), "{error}");
}

#[tokio::test]
async fn node_conditions_report_drain_progress() {
    let said = |fake: &Fake| -> Vec<String> {
        let node = node(fake);
        let conditions = node["status"]["conditions"].as_array().unwrap();
        let word = |c: &Value| format!("{}={}", c["type"], c["status"]).replace('"', "");
        conditions.iter().map(word).collect()
    };
    let fake = Fake::with([pod("web", "web")]).budgets([budget("web", "web", 0, 1, 1)]);
    // A condition and a cordon that Ichor did not set.
    let ready = json!({ "type": "Ready", "status": "True", "reason": "KubeletReady" });
    edit(&fake, json!({ "status": { "conditions": [ready] } }));
    edit(&fake, json!({ "spec": { "unschedulable": true } }));
    let pass = run(&fake).await;
    Ask::after(&pass).run(&fake).await;
    assert_eq!(said(&fake), ["Ready=True", "DrainInProgress=True"]);
    assert_eq!(fake.count(&Method::PATCH, &format!("{PATH}/status")), 1);
    fake.clear(POD);
    Ask::after(&pass).run(&fake).await;
    assert_eq!(said(&fake), ["Ready=True", "Drained=True"]);
    undo(&fake, "op-1").await;
    assert_eq!(said(&fake), ["Ready=True"]);
}
