//! Compares the responses to random reviews with an independent oracle, which sees the generated
//! choices but not their JSON. Set `SEED` for another run.

mod case;
mod oracle;
mod world;

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use http::Request;
use http_body_util::BodyExt;
use ichor_fake_kubernetes::Api;
use ichor_webhook::metrics::Metrics;
use ichor_webhook::paths::Entry;
use ichor_webhook::users::GITOPS;
use ichor_webhook::{Judge, Limits, Users, WebhookConfig, router};
use serde_json::Value;
use tower::ServiceExt;

use case::{Case, Dice, Holds, Op};
use oracle::{Answer, Expected};

/// Returns a description of every mismatch with the oracle, and the count of each outcome.
async fn run(reviews: u64, seed: u64) -> (Vec<String>, BTreeMap<&'static str, u64>) {
    let api = Api::default();
    let exempt = format!("{GITOPS},pipeline");
    let users = Users::new("ichor-system", "ichor-agent", "argocd", &exempt);
    let forever = Duration::from_secs(3600);
    let config = WebhookConfig {
        // Nothing hangs here, and results must not depend on machine load.
        limits: Limits {
            lookup: forever,
            review: forever,
            told_within: forever,
            persisted_within: forever,
            ..Limits::default()
        },
        ..WebhookConfig::new("ichor-system", "ichor-agent-0", users)
    };
    let judge = Judge::new(&config, api.client(), Metrics::default());
    let router = router(judge.clone());
    let mut dice = Dice::new(seed);
    let mut differences = Vec::new();
    let mut answers = BTreeMap::new();
    for number in 0..reviews {
        let case = Case::roll(&mut dice);
        let expected = oracle::expect(&case);
        world::prepare(&api, &case);
        let holder = case.person.exempt || case.person.holds != Holds::Not;
        let entry = match case.op {
            Op::Create | Op::Update if holder => Entry::Holders,
            _ => Entry::Gate,
        };
        let request = Request::post(entry.path())
            .header("content-type", "application/json")
            .body(Body::from(case.review().to_string()))
            .expect("a request");
        let response = router.clone().oneshot(request).await.expect("infallible");
        let body = response.into_body().collect().await.expect("a body");
        let body: Value = serde_json::from_slice(&body.to_bytes()).expect("JSON");
        judge.settled().await;
        *answers.entry(expected.answer.as_str()).or_insert(0) += 1;
        for event in &expected.events {
            let kind = if !event.failed.is_empty() {
                "event with a doubt"
            } else if event.reason == "NotInGit" {
                "let go of"
            } else {
                "event"
            };
            *answers.entry(kind).or_insert(0) += 1;
        }
        if let Err(difference) = compare(&case, &expected, &body["response"], &api) {
            differences.push(format!(
                "review {number} of seed {seed}: {difference}\n{case:#?}"
            ));
            if differences.len() == 5 {
                break;
            }
        }
    }
    (differences, answers)
}

fn compare(case: &Case, expected: &Expected, response: &Value, api: &Api) -> Result<(), String> {
    let fail = |what: &str| Err(format!("{what}: expected {expected:?}, got {response:#}"));
    let message = response["status"]["message"].as_str().unwrap_or_default();
    let audit = &response["auditAnnotations"];
    let code = response["status"]["code"].as_u64();
    match &expected.answer {
        Answer::Allow => {
            if response["allowed"] != true {
                return fail("it is allowed");
            }
        }
        Answer::Tracked(managers) => {
            let named = |manager: &String| {
                message.contains(manager.as_str()) && audit["manager"] == **manager
            };
            if code != Some(403)
                || !message.contains("[rule: tracked]")
                || !managers.iter().any(named)
            {
                return fail("it is Git's");
            }
        }
        Answer::CannotTell(lookups) => {
            if code != Some(503) || !lookups.iter().any(|l| message.contains(l.as_str())) {
                return fail("it cannot be told");
            }
        }
    }
    if response["allowed"] == true && response["status"] != Value::Null
        || response["allowed"] == false && code.is_none()
    {
        return fail("one answer");
    }
    let rule = audit["rule"].as_str();
    if expected.rule.is_some() && rule != expected.rule {
        return fail("the audit log's rule");
    }
    let requests = api.requests();
    if let Some(request) = requests.iter().find(|r| !world::is_expected(case, r)) {
        return fail(&format!("unexpected {request:?}"));
    }
    if expected.reads_nothing && !requests.is_empty() {
        return fail("nothing is read");
    }
    let posted = requests
        .iter()
        .filter(|r| r.uri().path().ends_with("/events"));
    let events: Vec<_> = posted.map(Request::body).collect();
    let same = events.len() == expected.events.len()
        && events.iter().zip(&expected.events).all(|(event, wanted)| {
            let note = event["note"].as_str().unwrap_or_default();
            let has_cause = wanted.failed.iter().any(|lookup| note.contains(lookup));
            event["reason"] == wanted.reason
                && event["action"] == wanted.action
                && note.contains(wanted.names)
                && (has_cause || wanted.failed.is_empty())
        });
    if !same {
        return fail(&format!("Events {events:?}"));
    }
    Ok(())
}

fn seed() -> u64 {
    std::env::var("SEED")
        .ok()
        .and_then(|seed| seed.parse().ok())
        .unwrap_or(4)
}

async fn prove(reviews: u64) {
    let (differences, answers) = run(reviews, seed()).await;
    println!(
        "proof: {reviews} reviews: {} failed; {answers:?}",
        differences.len()
    );
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
    // An outcome that the generator rarely produces is not being tested.
    for answer in [
        "allow",
        "let go of",
        "tracked",
        "cannot tell",
        "event",
        "event with a doubt",
    ] {
        let share = answers.get(answer).copied().unwrap_or_default();
        assert!(
            share * 200 > reviews,
            "only {share} of {reviews} are {answer:?}"
        );
    }
}

#[tokio::test]
async fn generated_reviews_match_the_oracle() {
    let is_long = std::env::var_os("ICHOR_LONG").is_some();
    prove(if is_long { 1_000_000 } else { 2_000 }).await;
}
