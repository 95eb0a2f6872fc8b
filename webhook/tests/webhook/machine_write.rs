//! Creating and changing a TalosMachine.

use serde_json::{Value, json};

use crate::support::*;

async fn create(api: &FakeApi, user: &str, new: &Value) -> Value {
    api.ask(&review("CREATE", "talosmachines", user, None, Some(new)))
        .await
}

async fn update(api: &FakeApi, user: &str, old: &Value, new: &Value) -> Value {
    api.ask(&review(
        "UPDATE",
        "talosmachines",
        user,
        Some(old),
        Some(new),
    ))
    .await
}

fn with(mut object: Value, pointer: &str, value: Value) -> Value {
    let (parent, key) = pointer.rsplit_once('/').expect("a pointer");
    object.pointer_mut(parent).expect("the parent")[key] = value;
    object
}

fn owned(object: Value) -> Value {
    with(
        object,
        "/metadata/ownerReferences",
        json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "owner"}]),
    )
}

fn new_worker() -> Value {
    let mut machine = worker("worker-2", 22);
    machine["metadata"]
        .as_object_mut()
        .expect("map")
        .remove("finalizers");
    machine.as_object_mut().expect("map").remove("status");
    machine
}

#[tokio::test]
async fn duplicate_address_or_node_name_is_denied() {
    let api = FakeApi::demo();
    assert_allowed("its own", &create(&api, EVE, &new_worker()).await);
    for (spelling, taken_by) in [
        ("192.0.2.1", "cp-1"),
        ("192.0.2.1:50000", "cp-1"),
        ("192.0.2.21", "worker-1"),
    ] {
        let new = with(new_worker(), "/spec/address", json!(spelling));
        let text = format!("TalosMachine {taken_by}");
        assert_refused(
            spelling,
            &create(&api, EVE, &new).await,
            403,
            &["spec.address", spelling, &text, "[rule: unique]"],
        );
        let corrected = update(&api, EVE, &new_worker(), &new).await;
        assert_refused(
            spelling,
            &corrected,
            403,
            &["spec.address", spelling, &text],
        );
    }
    let other_port = with(new_worker(), "/spec/address", json!("192.0.2.1:50001"));
    assert_allowed("another port", &create(&api, EVE, &other_port).await);

    api.change_machine("cp-1", |m| m["spec"]["nodeName"] = json!("node-1"));
    let new = with(new_worker(), "/spec/nodeName", json!("node-1"));
    let text = "spec.nodeName \"node-1\"";
    assert_refused(
        "node name",
        &create(&api, EVE, &new).await,
        403,
        &[text, "TalosMachine cp-1"],
    );
    let other_cluster = with(new, "/spec/clusterRef/name", json!("other"));
    assert_allowed(
        "in another cluster",
        &create(&api, EVE, &other_cluster).await,
    );
}

#[tokio::test]
async fn changing_selected_labels_requires_access_to_the_patch() {
    let api = FakeApi::demo();
    let mut patch = config_patch("p1");
    patch["spec"]["target"] = json!({"selector": {"matchLabels": {"zone": "a"}}});
    api.put(patch);
    let labelled = |labels| with(worker("worker-1", 21), "/metadata/labels", labels);
    let (plain, chosen) = (labelled(json!({})), labelled(json!({"zone": "a"})));
    let other = labelled(json!({"rack": "7"}));
    assert_allowed("another label", &update(&api, EVE, &plain, &other).await);
    for (old, new) in [(&plain, &chosen), (&chosen, &plain)] {
        let refused = update(&api, EVE, old, new).await;
        assert_refused("p1", &refused, 403, &["p1", "[rule: selected]"]);
    }
    api.grant(EVE, "talosconfigpatches", "p1");
    assert_allowed("its writer", &update(&api, EVE, &plain, &chosen).await);
}

#[tokio::test]
async fn canceled_removal_reserves_the_name_and_address() {
    let api = FakeApi::demo();
    let gone = new_worker();
    let waits = json!([{"name": "worker-2", "uid": "22", "spec": gone["spec"], "identity": {}}]);
    api.change_cluster(|c| c["status"]["takenBack"] = waits.clone());
    let renamed = with(gone.clone(), "/metadata/name", json!("other"));
    let elsewhere = with(gone.clone(), "/spec/clusterRef/name", json!("other"));
    for (case, new) in [("name", gone), ("address", renamed), ("cluster", elsewhere)] {
        let refused = create(&api, EVE, &new).await;
        assert_refused(case, &refused, 403, &["worker-2", "[rule: unique]"]);
    }
}

#[tokio::test]
async fn override_does_not_allow_a_duplicate_address() {
    let api = FakeApi::demo();
    let new = with(new_worker(), "/spec/address", json!("192.0.2.1"));
    assert_refused(
        "holder",
        &create(&api, OTTO, &new).await,
        403,
        &["[rule: unique]"],
    );
}

#[tokio::test]
async fn single_control_plane_cluster_denies_a_second_approval() {
    let pending = with(control_plane("cp-2", 2), "/spec/approved", json!(false));
    let approved = control_plane("cp-2", 2);
    let single = || {
        let api = FakeApi::demo();
        api.change_cluster(|c| c["spec"]["controlPlane"]["count"] = json!(1));
        api.remove_machine("cp-2");
        api.remove_machine("cp-3");
        api
    };
    let api = single();
    let texts = [
        "cp-2",
        "spec.controlPlane.count",
        "cp-1",
        "[rule: single-control-plane]",
    ];
    assert_refused(
        "approve",
        &update(&api, EVE, &pending, &approved).await,
        403,
        &texts,
    );
    assert_refused(
        "create approved",
        &create(&api, EVE, &approved).await,
        403,
        &texts,
    );
    assert_refused(
        "a holder",
        &update(&api, OTTO, &pending, &approved).await,
        403,
        &texts,
    );
    assert_allowed("pending", &create(&api, EVE, &pending).await);
    assert_allowed("a worker", &create(&api, EVE, &new_worker()).await);

    let api = single();
    api.change_cluster(|c| c["spec"]["controlPlane"]["count"] = json!(3));
    assert_allowed(
        "three declared",
        &update(&api, EVE, &pending, &approved).await,
    );
    let api = single();
    api.remove_machine("cp-1");
    api.put(pending.clone());
    assert_allowed(
        "the first one",
        &update(&api, EVE, &pending, &approved).await,
    );
    let api = single();
    api.remove_cluster();
    assert_allowed(
        "no cluster yet",
        &update(&api, EVE, &pending, &approved).await,
    );
}

#[tokio::test]
async fn unapproving_the_last_worker_requires_override() {
    let old = worker("worker-1", 21);
    let new = with(old.clone(), "/spec/approved", json!(false));
    let api = FakeApi::demo();
    assert_allowed(
        "control planes take workloads",
        &update(&api, EVE, &old, &new).await,
    );
    api.change_cluster(|c| c["spec"]["schedulable"] = json!("false"));
    let texts = [
        "worker-1",
        "override",
        "(1 now, 0 after)",
        "[rule: last-worker]",
    ];
    assert_refused("last", &update(&api, EVE, &old, &new).await, 403, &texts);
    let response = update(&api, OTTO, &old, &new).await;
    assert_allowed("a holder", &response);
    assert_eq!(
        response["auditAnnotations"]["rule"],
        "override of last-worker"
    );
    // A removal waiver does not apply to withdrawing approval.
    let waived = annotated(old.clone(), &[("allow-last-worker", "true")]);
    let still = with(waived.clone(), "/spec/approved", json!(false));
    assert_refused(
        "annotated",
        &update(&api, EVE, &waived, &still).await,
        403,
        &texts,
    );
    // Unapproving a machine during its deletion would bypass the agent's check under the lock.
    let deleted = being_deleted(old.clone());
    let given_up = with(deleted.clone(), "/spec/approved", json!(false));
    assert_refused(
        "deleted",
        &update(&api, EVE, &deleted, &given_up).await,
        403,
        &texts,
    );
    api.put(worker("worker-2", 22));
    assert_allowed("two", &update(&api, EVE, &old, &new).await);
}

#[tokio::test]
async fn adding_an_owner_is_checked_like_a_deletion() {
    let api = FakeApi::demo();
    let plain = control_plane("cp-1", 1);
    let gain = async |api: &FakeApi| update(api, EVE, &plain, &owned(plain.clone())).await;
    assert_allowed("three", &gain(&api).await);
    api.remove_machine("cp-3");
    let texts = ["ownerReference", "1 of 2", "[rule: quorum]"];
    assert_refused("quorum", &gain(&api).await, 403, &texts);
    for user in [OTTO, ARGOCD, GARBAGE_COLLECTOR] {
        let response = update(&api, user, &plain, &owned(plain.clone())).await;
        assert_refused(user, &response, 403, &texts);
    }
    let (deleted, lost) = (being_deleted(plain.clone()), owned(plain.clone()));
    let again = update(&api, EVE, &deleted, &owned(deleted.clone())).await;
    assert_allowed("deleted", &again);
    assert_allowed("losing one", &update(&api, EVE, &lost, &plain).await);
}

#[tokio::test]
async fn unrelated_updates_and_agent_writes_need_no_reads() {
    let api = FakeApi::demo();
    let plain = control_plane("cp-1", 1);
    let relabelled = with(plain.clone(), "/metadata/labels", json!({"a": "b"}));
    assert_allowed("label", &update(&api, ARGOCD, &plain, &relabelled).await);
    let stripped = with(plain.clone(), "/metadata/finalizers", json!([]));
    assert_allowed(
        "agent",
        &update(&api, AGENT, &plain, &owned(stripped)).await,
    );
    assert_allowed(
        "agent creates",
        &create(
            &api,
            AGENT,
            &with(new_worker(), "/spec/address", json!("192.0.2.1")),
        )
        .await,
    );
    assert_eq!(api.paths(), [""; 0]);
}

#[tokio::test]
async fn machine_can_be_created_before_its_cluster() {
    let api = FakeApi::demo();
    api.remove_cluster();
    assert_allowed(
        "machine first",
        &create(&api, EVE, &control_plane("cp-9", 9)).await,
    );
    let response = create(&api, EVE, &control_plane("cp-9", 1)).await;
    assert_refused("still unique", &response, 403, &["[rule: unique]"]);
}

#[tokio::test]
async fn invalid_objects_and_failed_reads_are_denied() {
    let api = FakeApi::demo();
    let machine = new_worker();
    let unknown_role = with(machine.clone(), "/spec/role", json!("gateway"));
    assert_refused(
        "role",
        &create(&api, EVE, &unknown_role).await,
        400,
        &["talosmachines worker-2", "gateway"],
    );
    let no_spec = json!({"metadata": {"name": "x"}});
    assert_refused(
        "no spec",
        &create(&api, EVE, &no_spec).await,
        400,
        &["spec"],
    );
    let odd = with(machine.clone(), "/spec/approved", json!("yes"));
    assert_refused(
        "odd",
        &update(&api, EVE, &machine, &odd).await,
        400,
        &["request.object", "boolean"],
    );
    let long = with(machine.clone(), "/metadata/name", json!("x".repeat(300)));
    assert_allowed("long", &create(&api, EVE, &long).await);
    let mut nameless = with(machine.clone(), "/metadata/name", Value::Null);
    nameless["metadata"]["generateName"] = json!("worker-");
    assert_allowed("generated", &create(&api, EVE, &nameless).await);
    for part in ["/talosclusters", "/talosmachines"] {
        api.heal();
        api.fail(part, Fault::Hang);
        assert_refused(part, &create(&api, EVE, &machine).await, 503, &[&part[1..]]);
    }
}

#[tokio::test]
async fn a_switch_with_another_value_than_true_or_false_gets_a_warning_once() {
    let api = FakeApi::demo();
    for key in ["may-be-off", "skip-reset"] {
        for (value, warns) in [
            ("true", false),
            ("false", false),
            ("True", true),
            ("1", true),
        ] {
            let annotations = json!({format!("ichor.maesh.dev/{key}"): value});
            let new = with(new_worker(), "/metadata/annotations", annotations);
            let response = create(&api, EVE, &new).await;
            assert_allowed(value, &response);
            assert_eq!(
                response["warnings"].to_string().contains(key),
                warns,
                "{value}"
            );
            let labeled = with(new.clone(), "/metadata/labels", json!({"rack": "a"}));
            assert!(update(&api, EVE, &new, &labeled).await["warnings"].is_null());
        }
    }
}
