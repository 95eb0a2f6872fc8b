//! The Events and status entries that record an override.

use std::sync::Arc;
use std::time::Duration;

use ichor_fake_kubernetes::resources::OPERATION;
use ichor_webhook::paths::Entry;
use ichor_webhook::{Judge, Limits};
use serde_json::{Value, json};

use crate::support::*;

fn patient(api: &FakeApi) -> Arc<Judge> {
    api.judge_within(Limits {
        persisted_within: Duration::from_secs(30),
        ..Limits::default()
    })
}

fn last_worker() -> (FakeApi, Value) {
    let api = FakeApi::demo();
    api.change_cluster(|c| c["spec"]["schedulable"] = json!("false"));
    let worker = deletable(api.get_machine("worker-1"));
    (api, worker)
}

async fn settled(judge: &Arc<Judge>) {
    tokio::time::timeout(Duration::from_mins(1), judge.settled())
        .await
        .expect("the recording ends");
}

fn delete_in_store(api: &FakeApi) {
    let now = k8s_openapi::jiff::Timestamp::now().to_string();
    api.change_machine("worker-1", |m| {
        m["metadata"]["deletionTimestamp"] = json!(now);
    });
}

#[tokio::test]
async fn waived_deletion_is_recorded_in_status_and_an_event() {
    let (api, worker) = last_worker();
    let judge = patient(&api);
    let request = review("DELETE", "talosmachines", OTTO, Some(&worker), None);
    assert_allowed("waived", &ask(&judge, &request).await);
    assert_eq!(api.events().len(), 0, "not before it has persisted");
    delete_in_store(&api);
    settled(&judge).await;

    let machine = api.get_machine("worker-1");
    assert_eq!(machine["status"]["removal"]["lastWorkerWaivedBy"], "otto");
    assert_eq!(
        machine["status"]["identity"]["clusterUID"], "uid-demo",
        "nothing else is touched"
    );
    let events = api.events();
    assert_eq!(events.len(), 1);
    let event = &events[0];
    assert_eq!(event["type"], "Warning");
    assert_eq!(event["reason"], "Override");
    assert_eq!(event["action"], "delete");
    assert_eq!(event["note"], "delete worker-1 by otto under override");
    assert_eq!(event["regarding"]["kind"], "TalosMachine");
    assert_eq!(event["regarding"]["uid"], "uid-worker-1");
    assert_eq!(event["reportingController"], "ichor.maesh.dev/webhook");
    assert_eq!(event["reportingInstance"], "ichor-agent-0");
    assert!(event["eventTime"].is_string());
    let entries = api.get_cluster()["status"]["overrides"].clone();
    assert_eq!(entries.as_array().map(Vec::len), Some(1));
    for (key, value) in [
        ("verb", "delete"),
        ("kind", "TalosMachine"),
        ("name", "worker-1"),
        ("user", "otto"),
    ] {
        assert_eq!(entries[0][key], value);
    }
    assert!(entries[0]["time"].is_string());
}

#[tokio::test]
async fn first_deleter_is_recorded_as_the_requester() {
    let api = FakeApi::demo();
    let judge = patient(&api);
    let worker = deletable(api.get_machine("worker-1"));
    let request = review("DELETE", "talosmachines", EVE, Some(&worker), None);
    assert_allowed("first", &ask(&judge, &request).await);
    delete_in_store(&api);
    settled(&judge).await;
    let again = being_deleted(worker);
    let request = review("DELETE", "talosmachines", OTTO, Some(&again), None);
    assert_allowed("again", &ask(&judge, &request).await);
    settled(&judge).await;
    assert_eq!(
        api.get_machine("worker-1")["status"]["removal"],
        json!({"requestedBy": "eve"})
    );
    assert_eq!(api.events().len(), 0, "it crossed no gate");
}

#[tokio::test]
async fn dry_run_is_validated_but_not_recorded() {
    let (api, worker) = last_worker();
    let judge = patient(&api);
    let mut request = review("DELETE", "talosmachines", OTTO, Some(&worker), None);
    request["request"]["dryRun"] = json!(true);
    assert_allowed("dry", &ask(&judge, &request).await);
    let mut refused = review("DELETE", "talosmachines", EVE, Some(&worker), None);
    refused["request"]["dryRun"] = json!(true);
    assert_refused("dry", &ask(&judge, &refused).await, 403, &["last-worker"]);
    delete_in_store(&api);
    settled(&judge).await;
    assert_eq!(api.events().len(), 0);
    assert_eq!(
        api.get_machine("worker-1")["status"]["removal"],
        Value::Null
    );
}

#[tokio::test]
async fn a_write_that_never_persists_records_nothing() {
    let (api, worker) = last_worker();
    let judge = api.judge_within(Limits {
        persisted_within: Duration::from_millis(200),
        ..Limits::default()
    });
    let request = review("DELETE", "talosmachines", OTTO, Some(&worker), None);
    assert_allowed("waived", &ask(&judge, &request).await);
    settled(&judge).await;
    assert_eq!(api.events().len(), 0);
    assert_eq!(api.get_cluster()["status"], Value::Null);
}

#[tokio::test]
async fn replayed_deletion_review_records_no_waiver() {
    let (api, worker) = last_worker();
    let judge = api.judge_within(Limits {
        persisted_within: Duration::from_millis(200),
        ..Limits::default()
    });
    api.change_machine("worker-1", |m| *m = being_deleted(m.clone()));
    let forged = review("DELETE", "talosmachines", OTTO, Some(&worker), None);
    ask(&judge, &forged).await;
    settled(&judge).await;
    let removal = &api.get_machine("worker-1")["status"]["removal"];
    assert_eq!(*removal, Value::Null);
}

#[tokio::test]
async fn waiver_is_not_recorded_on_a_recreated_machine() {
    let (api, worker) = last_worker();
    let judge = patient(&api);
    let request = review("DELETE", "talosmachines", OTTO, Some(&worker), None);
    assert_allowed("waived", &ask(&judge, &request).await);
    api.change_machine("worker-1", |m| m["metadata"]["uid"] = json!("another"));
    settled(&judge).await;
    assert_eq!(
        api.get_machine("worker-1")["status"]["removal"],
        Value::Null
    );
    assert_eq!(api.events()[0]["regarding"]["uid"], "uid-worker-1");
}

#[tokio::test]
async fn update_is_recorded_with_its_verb_once_persisted() {
    let (api, _) = last_worker();
    let judge = patient(&api);
    let old = api.get_machine("worker-1");
    let mut new = old.clone();
    new["spec"]["approved"] = json!(false);
    let request = review("UPDATE", "talosmachines", OTTO, Some(&old), Some(&new));
    assert_allowed("waived", &ask(&judge, &request).await);
    // An unrelated write does not count as the admitted write.
    api.change_machine("worker-1", |m| m["metadata"]["labels"] = json!({"a": "b"}));
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(api.events().len(), 0);
    api.change_machine("worker-1", |m| m["spec"]["approved"] = json!(false));
    settled(&judge).await;
    assert_eq!(
        api.events()[0]["note"],
        "update worker-1 by otto under override"
    );
    assert_eq!(
        api.get_machine("worker-1")["status"]["removal"],
        Value::Null,
        "no removal was waived"
    );
}

#[tokio::test]
async fn finalizer_removal_is_recorded_after_the_object_is_gone() {
    let api = FakeApi::demo();
    let judge = patient(&api);
    api.put(being_deleted(control_plane("cp-1", 1)));
    let old = api.get_machine("cp-1");
    let mut new = old.clone();
    new["metadata"]["finalizers"] = json!([]);
    let request = review("UPDATE", "talosmachines", OTTO, Some(&old), Some(&new));
    assert_allowed("forced", &ask(&judge, &request).await);
    api.remove_machine("cp-1");
    settled(&judge).await;
    let event = &api.events()[0];
    assert_eq!(event["note"], "update cp-1 by otto under override");
    assert_eq!(event["regarding"]["uid"], "uid-cp-1");
    assert_eq!(api.get_cluster()["status"]["overrides"][0]["name"], "cp-1");
}

#[tokio::test]
async fn created_object_is_recorded_with_its_assigned_uid() {
    let api = FakeApi::demo();
    let judge = patient(&api);
    let mut new = annotated(worker("worker-2", 22), &[("allow-last-worker", "true")]);
    new["metadata"].as_object_mut().expect("map").remove("uid");
    let request = review("CREATE", "talosmachines", OTTO, None, Some(&new));
    assert_allowed("forced", &ask(&judge, &request).await);
    let mut stored = new.clone();
    stored["metadata"]["uid"] = json!("given");
    api.put(stored);
    settled(&judge).await;
    assert_eq!(api.events()[0]["regarding"]["uid"], "given");
}

#[tokio::test]
async fn write_reviewed_twice_produces_one_event() {
    let (api, _) = last_worker();
    let judge = patient(&api);
    let old = api.get_machine("worker-1");
    let mut new = old.clone();
    new["spec"]["approved"] = json!(false);
    new["metadata"]["finalizers"] = json!([]);
    let request = review("UPDATE", "talosmachines", OTTO, Some(&old), Some(&new));
    assert_allowed("one", &ask(&judge, &request).await);
    assert_allowed("the other", &ask(&judge, &request).await);
    api.change_machine("worker-1", |m| {
        m["spec"]["approved"] = json!(false);
        m["metadata"]["finalizers"] = json!([]);
    });
    settled(&judge).await;
    assert_eq!(api.events().len(), 1);
    let list = api.get_cluster()["status"]["overrides"].clone();
    assert_eq!(list.as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn cluster_status_keeps_the_last_fifty_overrides() {
    let api = FakeApi::demo();
    api.remove_machine("worker-1");
    let entry = |n: usize| json!({"verb": "update", "kind": "TalosMachine", "name": format!("m-{n}"), "user": "x", "time": "2026-01-01T00:00:00Z"});
    api.change_cluster(|c| c["status"]["overrides"] = (0..50).map(entry).collect());
    let judge = patient(&api);
    let old = api.get_cluster();
    let mut new = old.clone();
    new["spec"]["schedulable"] = json!("false");
    let request = review("UPDATE", "talosclusters", OTTO, Some(&old), Some(&new));
    assert_allowed("waived", &ask(&judge, &request).await);
    api.change_cluster(|c| c["spec"]["schedulable"] = json!("false"));
    settled(&judge).await;
    let list = api.get_cluster()["status"]["overrides"]
        .as_array()
        .cloned()
        .expect("a list");
    assert_eq!(list.len(), 50);
    assert_eq!(list[0]["name"], "m-1");
    assert_eq!(list[49]["name"], "demo");
    assert_eq!(list[49]["kind"], "TalosCluster");
}

#[tokio::test]
async fn waiver_is_recorded_even_if_the_event_fails() {
    let (api, worker) = last_worker();
    let judge = patient(&api);
    api.fail("/events", Fault::Status(403));
    let request = review("DELETE", "talosmachines", OTTO, Some(&worker), None);
    assert_allowed("waived", &ask(&judge, &request).await);
    delete_in_store(&api);
    settled(&judge).await;
    assert_eq!(
        api.get_machine("worker-1")["status"]["removal"]["lastWorkerWaivedBy"],
        "otto"
    );
}

/// A cluster with Argo CD, and a machine that Argo CD manages.
fn tracked() -> (FakeApi, Value) {
    let api = FakeApi::demo();
    api.argocd(&json!({"application.resourceTrackingMethod": "annotation"}));
    api.put(tracked_by_argocd(worker("m2", 32), "infra"));
    api.change_machine("m2", |m| m["spec"]["approved"] = json!(false));
    let machine = api.get_machine("m2");
    (api, machine)
}

fn approved(old: &Value) -> Value {
    let mut new = old.clone();
    new["spec"]["approved"] = json!(true);
    new
}

fn approval(user: &str, old: &Value) -> Value {
    let new = approved(old);
    review("UPDATE", "talosmachines", user, Some(old), Some(&new))
}

#[tokio::test]
async fn override_of_a_managed_object_is_recorded_once_persisted() {
    let (api, old) = tracked();
    let judge = patient(&api);
    let request = approval(OTTO, &old);
    assert_allowed("override", &ask(&judge, &request).await);
    // An unrelated write does not count as the admitted write.
    api.change_machine("m2", |m| m["metadata"]["labels"] = json!({"a": "b"}));
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(api.events().len(), 0, "not before it has persisted");
    api.change_machine("m2", |m| m["spec"]["approved"] = json!(true));
    settled(&judge).await;
    let events = api.events();
    assert_eq!(events.len(), 1);
    assert_eq!(events[0]["note"], "approve m2 by otto under override");
    assert_eq!(events[0]["type"], "Warning");
    assert_eq!(events[0]["reason"], "Override");
    let entry = &api.get_cluster()["status"]["overrides"][0];
    for (key, value) in [
        ("verb", "approve"),
        ("kind", "TalosMachine"),
        ("name", "m2"),
        ("user", "otto"),
    ] {
        assert_eq!(entry[key], value);
    }
}

#[tokio::test]
async fn writes_without_an_override_or_a_change_leave_no_event() {
    let (api, old) = tracked();
    let judge = patient(&api);
    let untracked = {
        let mut machine = old.clone();
        machine["metadata"]["annotations"] = json!({});
        machine
    };
    let deleted = being_deleted(old.clone());
    let mut dry = approval(OTTO, &old);
    dry["request"]["dryRun"] = json!(true);
    api.change_machine("m2", |m| m["spec"]["approved"] = json!(true));
    for (case, request) in [
        ("nobody manages it", approval(OTTO, &untracked)),
        (
            "nothing changes",
            review("UPDATE", "talosmachines", OTTO, Some(&old), Some(&old)),
        ),
        (
            "deleted already",
            review("DELETE", "talosmachines", OTTO, Some(&deleted), None),
        ),
        ("a dry run", dry),
        ("an exempt name", approval(ARGOCD, &old)),
    ] {
        assert_allowed(case, &ask(&judge, &request).await);
        settled(&judge).await;
        assert_eq!(api.events().len(), 0, "{case}");
    }
    // Without any of those conditions, the same write is recorded.
    let request = approval(OTTO, &old);
    assert_allowed("override", &ask(&judge, &request).await);
    settled(&judge).await;
    assert_eq!(api.events().len(), 1);
}

#[tokio::test]
async fn event_reports_unknown_gitops_ownership() {
    for fault in [Fault::Status(500), Fault::Hang] {
        let (api, old) = tracked();
        let judge = api.judge_within(Limits {
            lookup: Duration::from_millis(400),
            told_within: Duration::from_millis(50),
            persisted_within: Duration::from_secs(30),
            ..Limits::default()
        });
        api.fail("argocd-cm", fault.clone());
        let request = approval(OTTO, &old);
        assert_allowed("override", &ask(&judge, &request).await);
        api.change_machine("m2", |m| m["spec"]["approved"] = json!(true));
        settled(&judge).await;
        let note = api.events()[0]["note"].clone();
        let note = note.as_str().expect("a note");
        assert!(
            note.starts_with("approve m2 by otto") && note.contains("ConfigMap argocd/argocd-cm"),
            "{fault:?}: {note}"
        );
    }
}

#[tokio::test]
async fn late_owner_lookup_decides_whether_to_record_an_override() {
    for (tracked_at_all, events) in [(true, 1), (false, 0)] {
        let (api, mut old) = tracked();
        if !tracked_at_all {
            old["metadata"]["annotations"] = json!({});
        }
        let judge = api.judge_within(Limits {
            lookup: Duration::from_mins(1),
            told_within: Duration::from_millis(10),
            persisted_within: Duration::from_secs(30),
            ..Limits::default()
        });
        let released = Arc::new(tokio::sync::Notify::new());
        api.fail("argocd-cm", Fault::Until(released.clone()));
        let request = approval(OTTO, &old);
        let response = ask(&judge, &request).await;
        assert_allowed("override", &response);
        assert_eq!(
            response["auditAnnotations"]["rule"],
            "override, perhaps of tracked"
        );
        api.change_machine("m2", |m| m["spec"]["approved"] = json!(true));
        released.notify_one();
        settled(&judge).await;
        assert_eq!(api.events().len(), events, "{tracked_at_all}");
    }
}

#[tokio::test]
async fn gitops_sync_without_an_exemption_is_reported_once() {
    let tenant = "system:serviceaccount:tenants:applier";
    for (user, manager, reasons) in [
        (tenant, "kustomize-controller", vec!["ExemptionMissing"]),
        (tenant, "kubectl-label", vec!["Override"; 3]),
        // Any client can set this field manager name.
        (OTTO, "kustomize-controller", vec!["Override"; 3]),
    ] {
        let (api, old) = tracked();
        let judge = patient(&api);
        for version in 1..=3 {
            let mut old = old.clone();
            old["metadata"]["resourceVersion"] = json!(version.to_string());
            let mut request = approval(user, &old);
            request["request"]["options"] =
                json!({"kind": "PatchOptions", "fieldManager": manager});
            assert_allowed(manager, &ask_at(&judge, Entry::Holders, &request).await);
        }
        api.change_machine("m2", |m| m["spec"]["approved"] = json!(true));
        settled(&judge).await;
        let events = api.events();
        let told: Vec<&str> = events.iter().filter_map(|e| e["reason"].as_str()).collect();
        assert_eq!(told, reasons, "{user} {manager}");
        let overrides = api.get_cluster()["status"]["overrides"].clone();
        if let [event] = &events[..] {
            let note = event["note"].as_str().expect("a note");
            assert!(note.contains("Flux") && note.contains(tenant), "{note}");
            assert!(note.contains("ICHOR_OVERRIDE_EXEMPT_USERS"), "{note}");
            assert_eq!(event["regarding"]["kind"], "TalosCluster");
            assert_eq!(overrides, Value::Null);
        }
    }
}

#[tokio::test]
async fn object_dropped_by_flux_gets_warnings_and_one_event() {
    let api = FakeApi::demo();
    api.kustomization(
        "fleet",
        Some(&["default_other_ichor.maesh.dev_TalosMachine"]),
    );
    let old = tracked_by_flux(worker("m1", 31), "fleet");
    let judge = patient(&api);
    for user in [EVE, OTTO, EVE] {
        let request = review(
            "UPDATE",
            "talosmachines",
            user,
            Some(&old),
            Some(&approved(&labelled(old.clone(), &[("a", user)]))),
        );
        let response = ask(&judge, &request).await;
        assert_allowed(user, &response);
        assert!(
            response["warnings"]
                .to_string()
                .contains("kustomize.toolkit.fluxcd.io/name"),
            "{response}"
        );
    }
    settled(&judge).await;
    let events = api.events();
    assert_eq!(events.len(), 1, "{events:?}");
    assert_eq!(events[0]["reason"], "NotInGit");
    assert_eq!(events[0]["regarding"]["name"], "m1");
}

#[tokio::test]
async fn every_kind_is_recorded_under_its_own_name() {
    let (api, _) = tracked();
    let judge = patient(&api);
    let patch = tracked_by_argocd(config_patch("p1"), "infra");
    let mut cluster = tracked_by_argocd(api.get_cluster(), "infra");
    cluster["metadata"]["resourceVersion"] = json!("7");
    let mut labelled_cluster = cluster.clone();
    labelled_cluster["metadata"]["labels"]["x"] = json!("y");
    for request in [
        // The patch is deleted immediately, because it has no finalizer.
        review("DELETE", "talosconfigpatches", OTTO, Some(&patch), None),
        review(
            "UPDATE",
            "talosclusters",
            OTTO,
            Some(&cluster),
            Some(&labelled_cluster),
        ),
    ] {
        assert_allowed("override", &ask(&judge, &request).await);
    }
    api.change_cluster(|c| c["metadata"]["labels"]["x"] = json!("y"));
    settled(&judge).await;
    let mut said: Vec<String> = api
        .events()
        .iter()
        .map(|event| {
            format!(
                "{} {}: {}",
                event["regarding"]["kind"].as_str().expect("a kind"),
                event["regarding"]["uid"].as_str().expect("a uid"),
                event["note"].as_str().expect("a note")
            )
        })
        .collect();
    said.sort();
    assert_eq!(
        said,
        [
            "TalosCluster uid-demo: update demo by otto under override",
            "TalosConfigPatch uid-p1: delete p1 by otto under override",
        ]
    );
}

#[tokio::test]
async fn created_operation_is_recorded_only_if_its_uid_matches() {
    let reset = operation(
        "reset-1",
        json!({"node": {"machineRef": {"name": "worker-1", "uid": "uid-worker-1"}, "action": "Reset"}}),
    );
    for (stored_uid, recorded) in [("uid-reset-1", 2), ("another", 0)] {
        let api = FakeApi::demo();
        let judge = api.judge_within(Limits {
            persisted_within: Duration::from_millis(400),
            ..Limits::default()
        });
        let request = review("CREATE", "talosoperations", OTTO, None, Some(&reset));
        assert_allowed("override", &ask(&judge, &request).await);
        let mut stored = reset.clone();
        stored["metadata"]["uid"] = json!(stored_uid);
        api.put(stored);
        settled(&judge).await;
        let events = api.events();
        assert_eq!(events.len(), recorded, "{stored_uid}");
        let admission = json!({"machineUID": "uid-worker-1", "requestedBy": OTTO});
        let stored = api.get(OPERATION, "default", "reset-1").unwrap();
        assert_eq!(
            stored["status"]["admission"],
            json!((recorded > 0).then_some(admission))
        );
        if let Some(event) = events.first() {
            assert_eq!(event["note"], "create reset-1 by otto under override");
            assert_eq!(event["regarding"]["kind"], "TalosOperation");
            assert_eq!(
                api.get_cluster()["status"]["overrides"][0]["kind"],
                "TalosOperation"
            );
        }
    }
}
