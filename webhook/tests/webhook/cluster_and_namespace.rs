//! Admission of TalosClusters and guarded Namespaces.

use serde_json::{Value, json};

use crate::support::*;

async fn ask(
    api: &FakeApi,
    operation: &str,
    user: &str,
    old: Option<&Value>,
    new: Option<&Value>,
) -> Value {
    api.ask(&review(operation, "talosclusters", user, old, new))
        .await
}

fn schedulable(value: &str) -> Value {
    let mut cluster = cluster("demo");
    cluster["spec"]["schedulable"] = json!(value);
    cluster
}

fn owned(mut object: Value) -> Value {
    object["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "owner"}]);
    object
}

#[tokio::test]
async fn deleting_a_cluster_with_the_reset_policy_warns() {
    let api = FakeApi::demo();
    let mut reset = deletable(cluster("demo"));
    reset["spec"]["deletionPolicy"] = json!("Reset");
    let response = ask(&api, "DELETE", EVE, Some(&reset), None).await;
    assert_warns(&response, &["TalosCluster demo", "deletionPolicy", "Reset"]);
    let response = ask(&api, "DELETE", EVE, Some(&deletable(cluster("demo"))), None).await;
    assert_eq!(response["warnings"], Value::Null);
}

#[tokio::test]
async fn unschedulable_control_planes_require_a_worker() {
    let api = FakeApi::demo();
    let (auto, no) = (schedulable("auto"), schedulable("false"));
    assert_allowed(
        "a worker is there",
        &ask(&api, "UPDATE", EVE, Some(&auto), Some(&no)).await,
    );
    let texts = ["spec.schedulable", "override", "[rule: last-worker]"];
    for gone in [
        (|api: &FakeApi| api.remove_machine("worker-1")) as fn(&FakeApi),
        |api| api.change_machine("worker-1", |m| m["spec"]["approved"] = json!(false)),
        |api| drop(api.put(being_deleted(worker("worker-1", 21)))),
    ] {
        let api = FakeApi::demo();
        gone(&api);
        assert_refused(
            "none",
            &ask(&api, "UPDATE", EVE, Some(&auto), Some(&no)).await,
            403,
            &texts,
        );
        assert_refused(
            "from true",
            &ask(&api, "UPDATE", EVE, Some(&schedulable("true")), Some(&no)).await,
            403,
            &texts,
        );
        let response = ask(&api, "UPDATE", OTTO, Some(&auto), Some(&no)).await;
        assert_allowed("a holder", &response);
        assert_eq!(
            response["auditAnnotations"]["rule"],
            "override of last-worker"
        );
        assert_allowed(
            "closed already",
            &ask(&api, "UPDATE", EVE, Some(&no), Some(&no)).await,
        );
        assert_allowed(
            "opened",
            &ask(&api, "UPDATE", EVE, Some(&no), Some(&auto)).await,
        );
        assert_allowed(
            "agent",
            &ask(&api, "UPDATE", AGENT, Some(&auto), Some(&no)).await,
        );
    }
    let (going, closing) = (being_deleted(auto.clone()), being_deleted(no.clone()));
    let empty = FakeApi::demo();
    empty.remove_machine("worker-1");
    assert_allowed(
        "going away anyway",
        &ask(&empty, "UPDATE", EVE, Some(&going), Some(&closing)).await,
    );
    api.fail("/talosmachines", Fault::Status(500));
    assert_refused(
        "unknown",
        &ask(&api, "UPDATE", EVE, Some(&auto), Some(&no)).await,
        503,
        &["talosmachines in default"],
    );
}

#[tokio::test]
async fn cluster_deletion_checks_its_gitops_managed_machines() {
    let api = FakeApi::demo();
    api.argocd(&json!({}));
    let plain = cluster("demo");
    let going = owned(plain.clone());
    let delete = async |api: &FakeApi, user| ask(api, "DELETE", user, Some(&plain), None).await;
    assert_allowed("none of them", &delete(&api, EVE).await);
    api.put(tracked_by_argocd(worker("m1", 31), "infra"));
    api.put(tracked_by_argocd(worker("m2", 32), "infra"));
    let texts = [
        "2 TalosMachines (m1, m2)",
        "Argo CD (Application argocd/infra)",
        "override on talosmachines in namespace default",
        " eve ",
        "[rule: tracked]",
    ];
    assert_refused("a person", &delete(&api, EVE).await, 403, &texts);
    let gained = ask(&api, "UPDATE", EVE, Some(&plain), Some(&going)).await;
    assert_refused("by an owner", &gained, 403, &texts);
    assert_refused("by an owner", &gained, 403, &["ownerReference"]);
    let held = delete(&api, OTTO).await;
    assert_allowed("a holder", &held);
    assert_eq!(held["auditAnnotations"]["rule"], "override of tracked");
    assert_allowed("Git itself", &delete(&api, ARGOCD).await);
    // The machines share one lookup.
    let asked = api.paths().into_iter().filter(|path| path == ARGOCD_CM);
    assert!(asked.count() < 12);
    api.fail("argocd-cm", Fault::Status(500));
    let unknown = delete(&api, EVE).await;
    assert_refused("unknown", &unknown, 503, &["argocd-cm"]);
}

fn namespace(guard: Option<&str>) -> Value {
    json!({"kind": "Namespace", "apiVersion": "v1", "metadata": {"name": "default", "uid": "ns",
        "labels": guard.map(|g| json!({"ichor.maesh.dev/guard": g}))}})
}

#[tokio::test]
async fn guarded_namespace_with_machines_cannot_be_deleted() {
    let api = FakeApi::demo();
    let delete = |object: Value, user: &str| {
        let (api, request) = (
            api.clone(),
            review("DELETE", "namespaces", user, Some(&object), None),
        );
        async move { api.ask(&request).await }
    };
    let texts = [
        "4 TalosMachines (cp-1, cp-2, cp-3, worker-1)",
        "kubectl label ns default ichor.maesh.dev/guard-",
        "[rule: namespace-guard]",
    ];
    for user in [EVE, OTTO, AGENT, NAMESPACE_CONTROLLER] {
        assert_refused(
            user,
            &delete(namespace(Some("true")), user).await,
            403,
            &texts,
        );
    }
    for n in 4..=9 {
        api.put(control_plane(&format!("cp-{n}"), n));
    }
    assert_refused(
        "many",
        &delete(namespace(Some("true")), EVE).await,
        403,
        &["10 TalosMachines (cp-1, cp-2, cp-3, cp-4, cp-5 and 5 more)"],
    );
    assert_allowed(
        "another label",
        &delete(namespace(Some("false")), EVE).await,
    );
    assert_allowed("no label", &delete(namespace(None), EVE).await);
    assert_allowed(
        "terminating",
        &delete(being_deleted(namespace(Some("true"))), EVE).await,
    );
    api.fail("/talosmachines", Fault::Status(500));
    assert_refused(
        "unknown",
        &delete(namespace(Some("true")), EVE).await,
        503,
        &["talosmachines in default"],
    );
    api.heal();
    api.fail("/talosmachines", Fault::Status(404));
    let response = delete(namespace(Some("true")), EVE).await;
    assert_allowed("the definitions are gone", &response);
}

#[tokio::test]
async fn empty_guarded_namespace_can_be_deleted() {
    let api = FakeApi::default();
    let request = review(
        "DELETE",
        "namespaces",
        EVE,
        Some(&namespace(Some("true"))),
        None,
    );
    assert_allowed("empty", &api.ask(&request).await);
}
