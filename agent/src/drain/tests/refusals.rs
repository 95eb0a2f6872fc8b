//! Tests how the drain handles refused evictions.

use http::Method;
use ichor_fake_kubernetes::resources::{BUDGET, POD};
use ichor_fake_kubernetes::{Api, Failure, RequestFault};
use serde_json::json;

use super::fake::{Fake, budget, budget_refusal, pod, set};
use super::{Ask, blocked, reasons, run};
use crate::drain::DrainOutcome;

const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
const UNSETTLED: &str = "web is still being processed by the server.";

#[tokio::test]
async fn first_pass_reports_blocked_pods_with_their_pdb_counts() {
    let fake = Fake::with([pod("web-1", "web"), pod("web-2", "web")])
        .budgets([budget("web", "web", 0, 2, 2)]);
    let pass = run(&fake).await;
    assert_eq!(reasons(&pass), [("web-1", "Budget"), ("web-2", "Budget")]);
    let entry = pass.status.pods[1].budget.clone().unwrap();
    assert_eq!(
        (
            entry.name.as_str(),
            entry.allowed,
            entry.current,
            entry.desired
        ),
        ("web", 0, 2, 2)
    );
    assert!(
        blocked(&pass).starts_with("default/web-1, default/web-2:")
            && blocked(&pass).contains("PodDisruptionBudget default/web (0 "),
        "{}",
        blocked(&pass)
    );
    // A PodDisruptionBudget that allows no disruptions is tested with only one eviction.
    assert_eq!(fake.evicted(), ["web-1"]);
    assert_eq!(fake.count(&Method::GET, BUDGETS), 1);
    assert_eq!(pass.again, std::time::Duration::from_secs(15));
}

#[tokio::test]
async fn blocked_pod_does_not_delay_other_evictions() {
    let fake = Fake::with([
        pod("a-blocked", "web"),
        pod("b-free", "free"),
        pod("c-other", "other"),
    ])
    .budgets([
        budget("web", "web", 0, 1, 1),
        budget("other", "other", 1, 2, 1),
    ]);
    let pass = run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Progressing);
    assert_eq!(reasons(&pass), [("a-blocked", "Budget")]);
    assert_eq!(pass.status.evicted, 2);
}

#[tokio::test]
async fn evictions_stay_within_the_budget_and_report_its_current_status() {
    let pods = (0..10).map(|i| pod(&format!("web-{i}"), "web"));
    let fake = Fake::with(pods).budgets([budget("web", "web", 3, 10, 7)]);
    let pass = run(&fake).await;
    assert_eq!((pass.status.evicted, pass.status.remaining), (3, 7));
    assert_eq!(pass.outcome, DrainOutcome::Progressing);
    // Three evictions run concurrently, and the first refusals stop the rest.
    assert!(fake.evicted().len() <= 6, "{:?}", fake.evicted());
    // The first list showed 3 allowed, but the report has the status that caused the refusal.
    assert_eq!(pass.status.pods[0].budget.clone().unwrap().allowed, 0);
    assert_eq!(fake.count(&Method::GET, BUDGETS), 2);
}

#[tokio::test]
async fn retry_after_is_ignored_and_a_pass_does_not_retry() {
    // The fake sends Retry-After: 1000 with each 429.
    let refusal = budget_refusal("web needs 2 healthy pods and has 2 currently");
    let fake = Fake::with([pod("web", "web")])
        .budgets([budget("web", "web", 0, 1, 1)])
        .answer("web", [refusal.clone(), refusal]);
    let pass = run(&fake).await;
    blocked(&pass);
    assert_eq!(fake.evicted().len(), 1);
    assert_eq!(pass.again, std::time::Duration::from_secs(15));
    fake.clear(BUDGET);
    blocked(&Ask::after(&pass).run(&fake).await);
    assert_eq!(
        Ask::after(&pass).run(&fake).await.outcome,
        DrainOutcome::Drained
    );
}

#[tokio::test]
async fn other_429_is_throttling_and_does_not_stop_other_evictions() {
    let message = "too many requests, please try again later";
    let throttled = Failure::new(429, "TooManyRequests", message);
    let fake = Fake::with([pod("web-1", "web"), pod("web-2", "web")])
        .budgets([budget("web", "web", 1, 2, 1)])
        .answer("web-1", [throttled]);
    let pass = run(&fake).await;
    assert_eq!(reasons(&pass), [("web-1", "Throttled")]);
    assert_eq!(pass.status.pods[0].budget, None);
    assert_eq!(fake.evicted(), ["web-1", "web-2"]);
}

#[tokio::test]
async fn unlisted_budget_is_reported_with_the_api_servers_message() {
    let refusal = budget_refusal("brand-new needs 2 healthy pods and has 2 currently");
    let fake = Fake::with([pod("web", "web")]).answer("web", [refusal]);
    let pass = run(&fake).await;
    assert!(blocked(&pass).contains("brand-new needs 2 healthy pods and has 2 currently"));
    assert_eq!(reasons(&pass), [("web", "Budget")]);
}

#[tokio::test]
async fn stale_budget_refusal_does_not_apply_to_other_unready_pods() {
    let unready = |name| {
        set(
            pod(name, "web"),
            "/status/conditions/0/status",
            json!("False"),
        )
    };
    let fake = Fake::with([unready("web-1"), unready("web-2")])
        .budgets([budget("web", "web", 1, 0, 2)])
        .answer("web-1", [budget_refusal(UNSETTLED)]);
    let pass = run(&fake).await;
    assert_eq!(fake.evicted(), ["web-1", "web-2"]);
    assert_eq!(reasons(&pass), [("web-1", "Budget")]);
}

#[tokio::test]
async fn stale_budget_is_tested_with_one_ready_pod_per_pass() {
    let mut stale = budget("web", "web", 5, 5, 0);
    stale["metadata"]["generation"] = json!(2);
    let cause = ichor_rules::drain::explain(&serde_json::from_value(stale.clone()).unwrap());
    let fake = Fake::with((0..50).map(|i| pod(&format!("web-{i:02}"), "web")))
        .budgets([stale])
        .answer("web-00", [budget_refusal(UNSETTLED)]);
    let pass = run(&fake).await;
    assert_eq!(fake.evicted(), ["web-00"]);
    assert!(blocked(&pass).contains(&cause));
}

#[tokio::test]
async fn deleted_or_replaced_pod_is_not_a_failure() {
    let message = "the UID in the precondition (a) does not match the UID in record (b)";
    for failure in [
        Failure::not_found("web"),
        Failure::new(409, "Conflict", message),
    ] {
        let fake = Fake::with([pod("web", "web")]);
        let api = Api::clone(&fake);
        // The pod disappears as its eviction arrives. The next list decides the outcome.
        fake.intercept(move |request| {
            request.uri().path().ends_with("/eviction").then(|| {
                api.clear(POD);
                failure.clone().into()
            })
        });
        let pass = run(&fake).await;
        assert_eq!(pass.outcome, DrainOutcome::Drained);
        assert_eq!((pass.status.total, pass.status.evicted), (1, 1));
    }
}

#[tokio::test]
async fn terminating_namespace_has_its_own_reason() {
    let message =
        "unable to create new content in namespace default because it is being terminated";
    let terminating = Failure::new(403, "Forbidden", message).caused_by(
        "NamespaceTerminating",
        "namespace default is being terminated",
    );
    let fake = Fake::with([pod("web", "web"), pod("x", "x")]).answer("web", [terminating]);
    let pass = run(&fake).await;
    assert_eq!(reasons(&pass), [("web", "NamespaceTerminating")]);
    assert_eq!(fake.evicted().len(), 2);
}

#[tokio::test]
async fn other_403_fails_only_that_pod() {
    let forbidden = Failure::new(403, "Forbidden", "pods \"web\" is forbidden: no");
    let fake = Fake::with([pod("web", "web"), pod("x", "x")]).answer("web", [forbidden]);
    let pass = run(&fake).await;
    assert_eq!(reasons(&pass), [("web", "Error")]);
    assert!(
        pass.status.pods[0]
            .message
            .contains("pods \"web\" is forbidden")
    );
    assert_eq!(pass.status.evicted, 1);
}

#[tokio::test]
async fn pod_with_two_pdbs_is_not_evicted_and_both_are_named() {
    let fake = Fake::with([pod("web", "web"), pod("x", "x")])
        .budgets([budget("one", "web", 1, 1, 0), budget("two", "web", 1, 1, 0)]);
    let pass = run(&fake).await;
    assert_eq!(reasons(&pass), [("web", "SeveralBudgets")]);
    assert!(
        pass.status.pods[0]
            .message
            .contains("default/one, default/two"),
        "{}",
        pass.status.pods[0].message
    );
    assert_eq!(fake.evicted(), ["x"]);
}

#[tokio::test]
async fn a_failure_in_the_body_of_a_201_is_a_failure() {
    // This is how the API server reports two PodDisruptionBudgets that were not listed yet.
    let message = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
    let Failure(body) = Failure::new(500, "", message);
    let responses = [201, 500].map(|code| RequestFault::Respond(code, body.to_string()));
    let fake = Fake::with([pod("web", "web")]).answer("web", responses);
    for _ in 0..2 {
        let pass = run(&fake).await;
        assert_eq!(reasons(&pass), [("web", "SeveralBudgets")]);
        blocked(&pass);
    }
}

#[tokio::test]
async fn pdb_without_healthy_pods_on_a_dead_node_is_explained_not_bypassed() {
    let unready = set(
        pod("web", "web"),
        "/status/conditions/0/status",
        json!("False"),
    );
    let fake = Fake::with([unready]).budgets([budget("web", "web", 0, 0, 1)]);
    let ask = Ask {
        dead: true,
        ..Ask::default()
    };
    let pass = ask.run(&fake).await;
    let message = blocked(&pass);
    assert!(
        message.contains("also protects pods that are not Ready"),
        "{message}"
    );
    assert!(message.contains("delete the pod by force"), "{message}");
    assert!(fake.requests().iter().all(|r| r.method() != Method::DELETE));
    // A reachable Node gets the normal message.
    assert!(!blocked(&run(&fake).await).contains("unreachable"));
}

#[test]
fn a_webhooks_refusal_is_not_throttling() {
    use crate::drain::evict::{Answer, read};
    let denial = r#"admission webhook "virt-launcher-eviction-interceptor.kubevirt.io" denied the request: VMI vm is not live-migratable"#;
    let answer = |message| read(&kube::core::Status::failure(message, "").with_code(429));
    assert_eq!(answer(denial), Answer::Denied(denial.to_owned()));
    assert!(matches!(answer("Too many requests"), Answer::Throttled(_)));
}
