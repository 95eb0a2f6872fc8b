//! Every use of the verb `override` is recorded exactly once, even when API requests fail.

use ichor_api::names::OVERRIDE_RECEIPT;
use ichor_webhook::Limits;
use ichor_webhook::paths::Entry;
use serde_json::{Value, json};

use crate::support::*;

/// The numbers of `Override` Events and of entries in `status.overrides`.
fn trail(api: &FakeApi) -> (usize, usize) {
    let events = api.events();
    let entries = &api.get_cluster()["status"]["overrides"];
    (
        events.iter().filter(|e| e["reason"] == "Override").count(),
        entries.as_array().map_or(0, Vec::len),
    )
}

/// A request to patch worker-1.
fn update(api: &FakeApi, user: &str, patch: &Value) -> Value {
    let old = api.get_machine("worker-1");
    review(
        "UPDATE",
        "talosmachines",
        user,
        Some(&old),
        Some(&patched(old.clone(), patch.clone())),
    )
}

fn without_finalizer() -> Value {
    json!({"metadata": {"finalizers": null}})
}

/// Admits and stores a write to a machine, and waits for its records.
async fn write(api: &FakeApi, request: &Value) -> Value {
    let judge = api.judge_within(Limits::default());
    let response = ask_at(&judge, Entry::Holders, request).await;
    assert_allowed("write", &response);
    api.put(request["request"]["object"].clone());
    judge.settled().await;
    response
}

#[tokio::test(start_paused = true)]
async fn a_policy_rule_is_recorded_for_users_and_for_syncs() {
    let annotations = ichor_api::names::OVERRIDE_ANNOTATIONS
        .map(|key| json!({"metadata": {"annotations": {key: "x"}}}));
    let others = [
        without_finalizer(),
        json!({"metadata": {"annotations": {ichor_api::names::ACCEPT_LOSS: "1"}}}),
        json!({"spec": {"drain": {"skipSelector": "a"}}}),
    ];
    for patch in annotations.iter().chain(&others) {
        for user in [OTTO, ARGOCD, "system:serviceaccount:tenants:applier"] {
            let api = FakeApi::demo();
            let mut request = update(&api, user, patch);
            request["request"]["options"]["fieldManager"] = json!("argocd-controller");
            write(&api, &request).await;
            assert_eq!(trail(&api), (1, 1), "{user} {patch}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_strict_approval_outside_git_is_recorded_and_confirmed_to_the_plugin() {
    for (approval, user, records) in [
        ("strict", OTTO, 1),
        ("relaxed", OTTO, 0),
        ("strict", ARGOCD, 0),
    ] {
        let api = FakeApi::demo();
        api.change_cluster(|c| c["spec"]["approval"] = json!(approval));
        api.change_machine("worker-1", |m| m["spec"]["approved"] = json!(false));
        let mut request = update(&api, user, &json!({"spec": {"approved": true}}));
        request["request"]["options"]["fieldManager"] = json!("ichor");
        let response = write(&api, &request).await;
        assert_eq!(trail(&api), (records, records), "{approval} {user}");
        assert_eq!(response["warnings"][0] == OVERRIDE_RECEIPT, records == 1);
    }
}

#[tokio::test(start_paused = true)]
async fn adding_tracking_labels_is_recorded() {
    let api = FakeApi::demo();
    write(
        &api,
        &update(&api, OTTO, &tracked_by_flux(json!({}), "fleet")),
    )
    .await;
    assert_eq!(trail(&api), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_passes_unchecked_is_recorded() {
    for fault in [Fault::Status(500), Fault::Hang, Fault::Panic] {
        for (user, records) in [(OTTO, 1), (ARGOCD, 0)] {
            let api = FakeApi::demo();
            api.fail("/talosconfigpatches", fault.clone());
            write(
                &api,
                &update(&api, user, &labelled(json!({}), &[("a", "b")])),
            )
            .await;
            assert_eq!(trail(&api), (records, records), "{fault:?} {user}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_response_neither_drops_nor_repeats_a_record() {
    for path in ["/events", "/talosclusters/demo/status"] {
        let api = FakeApi::demo();
        let mut lost = Some(Fault::StatusAfterEffect(504));
        api.intercept(move |request| lost.take_if(|_| request.uri().path().ends_with(path)));
        write(&api, &update(&api, OTTO, &without_finalizer())).await;
        assert_eq!(trail(&api), (1, 1), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_entry_is_written_even_if_the_event_cannot_be() {
    for code in [403, 500] {
        let api = FakeApi::demo();
        api.fail("/events", Fault::Status(code));
        write(&api, &update(&api, OTTO, &without_finalizer())).await;
        assert_eq!(trail(&api), (0, 1), "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_override_that_is_undone_at_once_is_recorded() {
    let api = FakeApi::demo();
    api.serve_watches();
    let (judge, request) = (api.judge(), update(&api, OTTO, &without_finalizer()));
    api.put(request["request"]["object"].clone());
    api.put(request["request"]["oldObject"].clone());
    ask(&judge, &request).await;
    judge.settled().await;
    assert_eq!(trail(&api), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_reviewed_again_after_a_conflict_is_recorded_once() {
    let api = FakeApi::demo();
    api.serve_watches();
    let (judge, first) = (api.judge(), update(&api, OTTO, &without_finalizer()));
    api.change_machine("worker-1", |m| m["status"]["conditions"] = json!([]));
    ask(&judge, &first).await;
    write(&api, &update(&api, OTTO, &without_finalizer())).await;
    judge.settled().await;
    assert_eq!(trail(&api), (1, 1));
}
