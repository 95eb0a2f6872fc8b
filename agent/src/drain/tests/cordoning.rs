//! Tests that an operation removes only its own cordon.

use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use super::fake::{Fake, budget, pod};
use super::{Ask, blocked, run};
use crate::drain::cordon::{Uncordon, uncordon};
use crate::drain::{DrainError, DrainOutcome};

const NODE: &str = "/api/v1/nodes/worker-1";
const MARK: &str = "/metadata/annotations/ichor.maesh.dev~1cordoned-by";
const LIMIT: Duration = Duration::from_secs(10);

fn node(fake: &Fake) -> Value {
    fake.world().node.clone().unwrap()
}

async fn undo(fake: &Fake, operation: &str) -> Uncordon {
    uncordon(&fake.client(), "worker-1", Some("node-1"), operation, LIMIT)
        .await
        .unwrap()
}

#[tokio::test]
async fn cordon_records_the_operation_and_is_written_once() {
    let fake = Fake::new();
    let pass = run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Drained);
    assert_eq!(pass.node_uid.as_deref(), Some("node-1"));
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
    assert_eq!(node(&fake).pointer(MARK), Some(&json!("op-1")));
    run(&fake).await;
    assert_eq!(fake.count(&Method::PATCH, NODE), 1);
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
    assert_eq!(fake.count(&Method::PATCH, NODE), 1);
    fake.world().node.as_mut().unwrap()["spec"] = json!({});
    Ask::after(&pass).run(&fake).await;
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
}

#[tokio::test]
async fn foreign_cordon_is_neither_claimed_nor_removed() {
    let fake = Fake::new();
    fake.world().node.as_mut().unwrap()["spec"] = json!({ "unschedulable": true });
    assert_eq!(run(&fake).await.outcome, DrainOutcome::Drained);
    assert_eq!(fake.count(&Method::PATCH, NODE), 0);
    assert_eq!(undo(&fake, "op-1").await, Uncordon::NotOurs);
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
}

#[tokio::test]
async fn cordon_of_another_operation_is_not_removed() {
    let fake = Fake::new();
    run(&fake).await;
    assert_eq!(undo(&fake, "op-2").await, Uncordon::NotOurs);
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
}

#[tokio::test]
async fn repeated_uncordon_leaves_a_later_cordon_in_place() {
    let fake = Fake::new();
    run(&fake).await;
    assert_eq!(undo(&fake, "op-1").await, Uncordon::Undone);
    assert_eq!(node(&fake)["spec"]["unschedulable"], Value::Null);
    assert_eq!(node(&fake).pointer(MARK), None);
    // A later cordon by someone else stays.
    fake.world().node.as_mut().unwrap()["spec"] = json!({ "unschedulable": true });
    assert_eq!(undo(&fake, "op-1").await, Uncordon::NotOurs);
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
    fake.world().node = None;
    assert_eq!(undo(&fake, "op-1").await, Uncordon::NodeMissing);
}

#[tokio::test]
async fn node_with_another_uid_is_not_uncordoned() {
    let fake = Fake::new();
    run(&fake).await;
    fake.world().node.as_mut().unwrap()["metadata"]["uid"] = json!("node-2");
    assert_eq!(undo(&fake, "op-1").await, Uncordon::NotOurs);
    assert_eq!(node(&fake)["spec"]["unschedulable"], true);
}

#[tokio::test]
async fn node_write_conflict_is_retried_after_a_fresh_read() {
    let fake = Fake::new();
    fake.world().conflicts = 3;
    assert_eq!(run(&fake).await.outcome, DrainOutcome::Drained);
    assert_eq!(fake.count(&Method::GET, NODE), 4);
    fake.world().conflicts = 3;
    assert_eq!(undo(&fake, "op-1").await, Uncordon::Undone);

    fake.world().conflicts = usize::MAX;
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
    let world = |fake: &Fake, pointer, value| fake.world().node.as_mut().unwrap()[pointer] = value;
    world(&fake, "status", json!({ "conditions": [ready] }));
    world(&fake, "spec", json!({ "unschedulable": true }));
    let pass = run(&fake).await;
    Ask::after(&pass).run(&fake).await;
    assert_eq!(said(&fake), ["Ready=True", "DrainInProgress=True"]);
    assert_eq!(fake.count(&Method::PATCH, &format!("{NODE}/status")), 1);
    fake.world().pods.clear();
    Ask::after(&pass).run(&fake).await;
    assert_eq!(said(&fake), ["Ready=True", "Drained=True"]);
    assert_eq!(undo(&fake, "op-1").await, Uncordon::NotOurs);
    assert_eq!(said(&fake), ["Ready=True"]);
}
