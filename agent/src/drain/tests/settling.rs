//! Tests the wait between two drain passes.

use std::time::Duration;

use http::Request;
use ichor_fake_kubernetes::RequestFault;
use ichor_fake_kubernetes::resources::POD;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::fake::{Fake, budget, pod, terminating};
use super::run;
use crate::drain::{DrainLimits, DrainPass, settle};

/// Longer than any test, so this timer never ends a wait.
const NEVER: Duration = Duration::from_hours(1);
const BOUND: Duration = Duration::from_secs(20);

fn limits(poll: Duration) -> DrainLimits {
    DrainLimits {
        poll,
        retry: NEVER,
        ..DrainLimits::default()
    }
}

fn modify(fake: &Fake, name: &str) {
    fake.edit(POD, "default", name, |pod| pod["status"] = json!({}));
}

async fn two_leaving() -> (Fake, DrainPass) {
    let fake = Fake::with(["a", "b"].map(|name| terminating(pod(name, "x"), 600)));
    let pass = run(&fake).await;
    assert_eq!(pass.status.remaining, 2);
    (fake, pass)
}

#[tokio::test]
async fn settle_watches_one_node_and_ends_when_its_last_pod_is_gone() {
    let (fake, pass) = two_leaving().await;
    modify(&fake, "a");
    fake.clear(POD);
    let limits = limits(NEVER);
    timeout(BOUND, settle(&fake.client(), "worker-1", &pass, &limits))
        .await
        .unwrap();
    let watch = fake.requests().last().unwrap().uri().to_string();
    assert!(watch.starts_with("/api/v1/pods?"), "{watch}");
    assert!(watch.contains("spec.nodeName%3Dworker-1"), "{watch}");
    // The list followed four writes: two pods, the Node and its cordon.
    assert!(watch.ends_with("resourceVersion=4"), "{watch}");
}

#[tokio::test]
async fn settle_ignores_modified_and_unrelated_pods() {
    let (fake, pass) = two_leaving().await;
    modify(&fake, "a");
    fake.put(pod("daemon", "d"));
    fake.remove(POD, "default", "daemon");
    let limits = limits(NEVER);
    timeout(
        Duration::from_millis(300),
        settle(&fake.client(), "worker-1", &pass, &limits),
    )
    .await
    .unwrap_err();
}

#[tokio::test]
async fn settle_polls_if_the_watch_fails() {
    let (fake, pass) = two_leaving().await;
    fake.fail("/pods", RequestFault::Status(403));
    let limits = limits(Duration::from_millis(10));
    timeout(BOUND, settle(&fake.client(), "worker-1", &pass, &limits))
        .await
        .unwrap();
}

#[tokio::test]
async fn settle_does_not_watch_without_terminating_pods() {
    let fake = Fake::with([pod("web", "web")]).budgets([budget("web", "web", 0, 1, 1)]);
    let limits = limits(NEVER);
    let mut pass = run(&fake).await;
    pass.again = Duration::from_millis(10);
    timeout(BOUND, settle(&fake.client(), "worker-1", &pass, &limits))
        .await
        .unwrap();
    let is_watch = |r: &Request<Value>| r.uri().to_string().contains("watch=true");
    assert!(!fake.requests().iter().any(is_watch));
}
