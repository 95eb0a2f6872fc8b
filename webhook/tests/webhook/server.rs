//! Malformed, oversized, slow and concurrent requests.

use std::time::Duration;

use http::StatusCode;
use ichor_webhook::Limits;
use ichor_webhook::paths::Entry;
use serde_json::{Value, json};

use crate::support::*;

#[tokio::test]
async fn invalid_review_returns_400_with_the_reason() {
    let judge = FakeApi::demo().judge();
    for (body, part) in [
        ("", "admission.k8s.io/v1 AdmissionReview"),
        ("{", "admission.k8s.io/v1 AdmissionReview"),
        ("[]", ".request "),
        ("{\"request\": null}", ".request "),
        ("{\"request\": {\"operation\": \"DELETE\"}}", ".request.uid"),
    ] {
        for entry in Entry::ALL {
            let (code, answer) = post(&judge, entry.path(), body).await;
            assert_eq!(code, StatusCode::BAD_REQUEST, "{body}");
            let text = String::from_utf8(answer).expect("text");
            assert!(text.contains(part), "{body}: {text}");
        }
    }
}

#[tokio::test]
async fn malformed_request_is_denied_with_its_uid() {
    let judge = FakeApi::demo().judge();
    let body = json!({"request": {"uid": "u-7", "operation": 5}});
    let (code, answer) = post(&judge, Entry::Gate.path(), body.to_string()).await;
    assert_eq!(code, StatusCode::OK);
    let answer: Value = serde_json::from_slice(&answer).expect("JSON");
    assert_eq!(answer["response"]["uid"], "u-7");
    assert_refused(
        "broken",
        &answer["response"],
        400,
        &["admission.k8s.io/v1 AdmissionReview"],
    );
}

#[tokio::test]
async fn requests_are_parsed_leniently() {
    let api = FakeApi::demo();
    let mut request = review(
        "DELETE",
        "talosmachines",
        EVE,
        Some(&deletable(control_plane("cp-1", 1))),
        None,
    );
    request["request"]["somethingNew"] = json!({"a": [1]});
    for absent in ["kind", "requestKind", "options", "dryRun", "object"] {
        request["request"]
            .as_object_mut()
            .expect("map")
            .remove(absent);
    }
    request["request"]["subResource"] = Value::Null;
    request["request"]["userInfo"]["groups"] = Value::Null;
    assert_allowed("lenient", &api.ask(&request).await);
}

#[tokio::test]
async fn other_operations_and_subresources_are_admitted() {
    let api = FakeApi::demo();
    let machine = control_plane("cp-1", 1);
    let connect = review(
        "CONNECT",
        "talosmachines",
        EVE,
        Some(&machine),
        Some(&machine),
    );
    assert_allowed("connect", &api.ask(&connect).await);
    let mut status = review("UPDATE", "talosmachines", EVE, Some(&machine), None);
    status["request"]["subResource"] = json!("status");
    assert_allowed("status", &api.ask(&status).await);
    assert_eq!(api.paths(), [""; 0]);
}

#[tokio::test]
async fn resource_on_the_wrong_path_is_denied() {
    let judge = FakeApi::demo().judge();
    let machine = control_plane("cp-1", 1);
    let request = review("DELETE", "talosmachines", EVE, Some(&machine), None);
    let texts = ["talosmachines.ichor.maesh.dev", Entry::Namespace.path()];
    let response = ask_at(&judge, Entry::Namespace, &request).await;
    assert_refused("wrong path", &response, 400, &texts);
    let mut pods = request;
    pods["request"]["resource"] = json!({"group": "", "version": "v1", "resource": "pods"});
    for entry in Entry::ALL {
        assert_eq!(ask_at(&judge, entry, &pods).await["allowed"], false);
    }
}

#[tokio::test]
async fn a_deletion_whose_old_object_is_missing_is_refused() {
    let api = FakeApi::demo();
    let mut request = review(
        "DELETE",
        "talosmachines",
        EVE,
        Some(&control_plane("cp-1", 1)),
        None,
    );
    request["request"]["oldObject"] = Value::Null;
    let response = api.ask(&request).await;
    assert_refused(
        "none",
        &response,
        400,
        &["talosmachines cp-1", "request.oldObject"],
    );
}

#[tokio::test]
async fn oversized_body_is_rejected() {
    let api = FakeApi::demo();
    let judge = api.judge_within(Limits {
        body: 1024,
        ..Limits::default()
    });
    let (code, _) = post(&judge, Entry::Gate.path(), vec![b' '; 4096]).await;
    assert_eq!(code, StatusCode::PAYLOAD_TOO_LARGE);
}

#[tokio::test]
async fn largest_object_is_validated() {
    let api = FakeApi::demo();
    let mut old = deletable(control_plane("cp-1", 1));
    old["metadata"]["annotations"]["note"] = json!("x".repeat(1_500_000));
    let mut new = old.clone();
    new["metadata"]["labels"] = json!({"a": "b"});
    assert_allowed(
        "large",
        &api.ask(&review(
            "UPDATE",
            "talosmachines",
            EVE,
            Some(&old),
            Some(&new),
        ))
        .await,
    );
}

#[tokio::test]
async fn slow_review_responds_before_the_webhook_timeout() {
    let api = FakeApi::demo();
    api.fail("/talosmachines", Fault::Hang);
    let judge = api.judge_within(Limits {
        review: Duration::from_millis(100),
        ..Limits::default()
    });
    let request = review(
        "DELETE",
        "talosmachines",
        EVE,
        Some(&deletable(control_plane("cp-1", 1))),
        None,
    );
    assert_refused("slow", &ask(&judge, &request).await, 503, &["100 ms"]);
    assert!(
        Limits::default().review < Duration::from_secs(3),
        "timeoutSeconds of the webhook"
    );
}

#[tokio::test]
async fn holders_entry_fails_open_with_a_warning() {
    let old = control_plane("cp-1", 1);
    let mut new = old.clone();
    new["spec"]["address"] = json!("192.0.2.99");
    for fault in [Fault::Status(500), Fault::Hang, Fault::Panic] {
        for (user, passes) in [(OTTO, true), (ARGOCD, true), (EVE, false)] {
            let api = FakeApi::demo();
            api.fail("/talosmachines", fault.clone());
            let request = review("UPDATE", "talosmachines", user, Some(&old), Some(&new));
            let response = api.ask(&request).await;
            assert_eq!(response["allowed"], passes, "{user}: {response}");
            let warnings = response["warnings"].to_string();
            assert_eq!(warnings.contains("cp-1"), passes, "{warnings}");
        }
    }
}

#[tokio::test]
async fn panic_denies_only_the_current_request() {
    let api = FakeApi::demo();
    let judge = api.judge();
    api.fail("/talosmachines", Fault::Panic);
    let request = review(
        "DELETE",
        "talosmachines",
        EVE,
        Some(&deletable(control_plane("cp-1", 1))),
        None,
    );
    assert_refused("panic", &ask(&judge, &request).await, 503, &["panic"]);
    api.heal();
    // The client belongs to the judge, so a new judge simulates the next connection.
    assert_allowed("after", &api.ask(&request).await);
}

#[tokio::test]
async fn reviews_over_the_concurrency_limit_wait() {
    let api = FakeApi::demo();
    api.fail("/talosmachines", Fault::Hang);
    let judge = api.judge_within(Limits {
        in_flight: 1,
        lookup: Duration::from_mins(1),
        review: Duration::from_mins(1),
        ..Limits::default()
    });
    let request = review(
        "DELETE",
        "talosmachines",
        EVE,
        Some(&deletable(control_plane("cp-1", 1))),
        None,
    );
    let exempt = review(
        "DELETE",
        "talosmachines",
        AGENT,
        Some(&control_plane("cp-1", 1)),
        None,
    );
    let first = {
        let (judge, request) = (judge.clone(), request.clone());
        tokio::spawn(async move { ask(&judge, &request).await })
    };
    while api.requests().is_empty() {
        tokio::task::yield_now().await;
    }
    let mut second = std::pin::pin!(ask(&judge, &exempt));
    for _ in 0..50 {
        assert!(futures::poll!(&mut second).is_pending(), "it waits");
        tokio::task::yield_now().await;
    }
    // Canceling the first review releases its permit.
    first.abort();
    assert_allowed("second", &second.await);
}

#[tokio::test]
async fn reviews_are_counted_by_path_and_rule() {
    use ichor_webhook::metrics::Metrics;
    use ichor_webhook::{Judge, Users, WebhookConfig};
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::Registry;

    let api = FakeApi::demo();
    let metrics = Metrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    let users = Users::new("ichor-system", "ichor-agent", "argocd", "");
    let judge = Judge::new(
        &WebhookConfig::new("ichor-system", "pod", users),
        api.client(),
        metrics,
    );
    let plain = control_plane("cp-1", 1);
    let mut young = plain.clone();
    young["metadata"]["finalizers"] = json!([]);
    for object in [&plain, &young] {
        ask(
            &judge,
            &review("DELETE", "talosmachines", EVE, Some(object), None),
        )
        .await;
    }
    let mut text = String::new();
    encode(&mut text, &registry).expect("text");
    for line in [
        r#"ichor_webhook_reviews_total{path="gate",answer="adopted"} 1"#,
        r#"ichor_webhook_reviews_total{path="gate",answer="allowed"} 1"#,
        r#"ichor_webhook_review_duration_seconds_count{path="gate"} 2"#,
        "ichor_webhook_certificate_expiry_timestamp_seconds 0.0",
    ] {
        assert!(text.contains(line), "{line} is not in\n{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_access_review_may_use_most_of_the_webhook_timeout() {
    let api = FakeApi::demo();
    api.fail("subjectaccessreviews", Fault::Delay(Duration::from_secs(2)));
    let judge = api.judge_within(Limits::default());
    let request = review(
        "DELETE",
        "talosconfigpatches",
        EVE,
        Some(&config_patch("p1")),
        None,
    );
    assert_allowed("slow", &ask(&judge, &request).await);

    api.heal();
    api.fail("subjectaccessreviews", Fault::Hang);
    assert_refused(
        "hung",
        &ask(&judge, &request).await,
        503,
        &["SubjectAccessReview"],
    );
}
