//! Admission of TalosMachine deletions, by user and cluster state.

use ichor_fake_kubernetes::resources::{LEASE, NAMESPACE};
use serde_json::{Value, json};

use crate::support::*;

async fn delete(api: &FakeApi, user: &str, machine: &Value) -> Value {
    api.ask(&review(
        "DELETE",
        "talosmachines",
        user,
        Some(machine),
        None,
    ))
    .await
}

type Setup = fn(&FakeApi);

struct Case {
    name: &'static str,
    user: &'static str,
    setup: Setup,
    machine: fn() -> Value,
    /// `None` if the deletion is allowed.
    refused: Option<&'static [&'static str]>,
}

fn grow(api: &FakeApi) {
    api.put(control_plane("cp-4", 4));
}

fn unschedulable(api: &FakeApi) {
    api.change_cluster(|c| c["spec"]["schedulable"] = json!("false"));
}

fn terminating_namespace(api: &FakeApi) {
    api.edit(NAMESPACE, "", "default", |n| {
        n["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    });
}

fn teardown(api: &FakeApi) {
    deleted_without_consent(api);
    api.change_cluster(|c| c["status"]["teardown"] = json!({"policy": "Orphan"}));
}

fn deleted_without_consent(api: &FakeApi) {
    api.change_cluster(|c| c["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
}

fn only_two(api: &FakeApi) {
    api.remove_machine("cp-3");
}

fn only_one(api: &FakeApi) {
    api.remove_machine("cp-2");
    api.remove_machine("cp-3");
}

fn cp1() -> Value {
    deletable(control_plane("cp-1", 1))
}

fn unannotated() -> Value {
    control_plane("cp-1", 1)
}

fn last_worker() -> Value {
    deletable(worker("worker-1", 21))
}

fn never_recorded() -> Value {
    let mut machine = cp1();
    machine.as_object_mut().expect("map").remove("status");
    machine
}

const TWO: &[&str] = &["cp-1", "1 of 2", "[rule: quorum]"];
const LAST: &[&str] = &["cp-1", "(1 now, 0 after)", "[rule: quorum]"];
const LAST_WORKER: &[&str] = &[
    "worker-1",
    "override",
    "(1 now, 0 after)",
    "ichor.maesh.dev/allow-last-worker",
    "[rule: last-worker]",
];

fn cases() -> Vec<Case> {
    let case = |name, user, setup: Setup, machine: fn() -> Value, refused| Case {
        name,
        user,
        setup,
        machine,
        refused,
    };
    let none: Setup = |_| {};
    vec![
        case("annotated, three control planes", EVE, none, cp1, None),
        case(
            "the garbage collector needs none",
            GARBAGE_COLLECTOR,
            none,
            unannotated,
            None,
        ),
        case(
            "the namespace controller needs none",
            NAMESPACE_CONTROLLER,
            none,
            unannotated,
            None,
        ),
        case(
            "the controller manager needs none",
            CONTROLLER_MANAGER,
            none,
            unannotated,
            None,
        ),
        case(
            "the agent passes by its name",
            AGENT,
            only_one,
            unannotated,
            None,
        ),
        case("two control planes", EVE, only_two, cp1, Some(TWO)),
        case(
            "quorum holds for a holder of override",
            OTTO,
            only_two,
            cp1,
            Some(TWO),
        ),
        case(
            "quorum holds for the garbage collector",
            GARBAGE_COLLECTOR,
            only_two,
            unannotated,
            Some(TWO),
        ),
        case(
            "quorum holds for the namespace controller outside a terminating namespace",
            NAMESPACE_CONTROLLER,
            only_two,
            unannotated,
            Some(TWO),
        ),
        case(
            "quorum holds for the controller manager",
            CONTROLLER_MANAGER,
            only_one,
            unannotated,
            Some(LAST),
        ),
        case("the last control plane", EVE, only_one, cp1, Some(LAST)),
        case("four control planes", EVE, grow, cp1, None),
        case(
            "a sibling being deleted is gone already",
            EVE,
            |api| drop(api.put(being_deleted(control_plane("cp-3", 3)))),
            cp1,
            Some(TWO),
        ),
        case(
            "a pending sibling does not count",
            EVE,
            |api| {
                api.change_machine("cp-3", |m| {
                    m["spec"]["approved"] = json!(false);
                    m["metadata"]["finalizers"] = json!([]);
                });
            },
            cp1,
            Some(TWO),
        ),
        case(
            "a sibling with the finalizer counts whatever approved says",
            EVE,
            |api| api.change_machine("cp-3", |m| m["spec"]["approved"] = json!(false)),
            cp1,
            None,
        ),
        case(
            "a sibling of another cluster does not count",
            EVE,
            |api| api.change_machine("cp-3", |m| m["spec"]["clusterRef"]["name"] = json!("other")),
            cp1,
            Some(TWO),
        ),
        case(
            "a sibling that never voted does not count",
            EVE,
            |api| {
                api.change_machine("cp-3", |m| {
                    m["status"]["conditions"] = not_joined("NeverVoter");
                });
            },
            cp1,
            Some(TWO),
        ),
        case(
            "a sibling whose name is taken is no record of a vote",
            EVE,
            |api| {
                api.change_machine("cp-3", |m| {
                    m["status"]["conditions"] = not_joined("NameTaken");
                });
            },
            cp1,
            None,
        ),
        case(
            "a target that never voted may go at any time",
            EVE,
            |api| {
                only_two(api);
                api.change_machine("cp-1", |m| {
                    m["status"]["conditions"] = not_joined("MemberGone");
                });
            },
            cp1,
            None,
        ),
        case(
            "an approved control plane without the finalizer",
            EVE,
            none,
            || {
                let mut machine = cp1();
                machine["metadata"]["finalizers"] = json!([]);
                machine
            },
            Some(&[
                "cp-1",
                "kubectl -n ichor-system get pods",
                "[rule: adopted]",
            ]),
        ),
        case(
            "an unapproved control plane without the finalizer",
            EVE,
            |api| {
                api.change_machine("cp-1", |m| {
                    m["spec"]["approved"] = json!(false);
                    m["metadata"]["finalizers"] = json!([]);
                });
            },
            || {
                let mut machine = cp1();
                machine["spec"]["approved"] = json!(false);
                machine["metadata"]["finalizers"] = json!([]);
                machine
            },
            None,
        ),
        case(
            "an approved worker without the finalizer",
            EVE,
            none,
            || {
                let mut machine = last_worker();
                machine["metadata"]["finalizers"] = json!([]);
                machine
            },
            None,
        ),
        // last worker
        case(
            "the last worker where control planes take workloads",
            EVE,
            none,
            last_worker,
            None,
        ),
        case(
            "the last worker where they do not",
            EVE,
            unschedulable,
            last_worker,
            Some(LAST_WORKER),
        ),
        case(
            "a holder of override waives it",
            OTTO,
            unschedulable,
            last_worker,
            None,
        ),
        case(
            "so does the annotation",
            EVE,
            unschedulable,
            || annotated(last_worker(), &[("allow-last-worker", "true")]),
            None,
        ),
        case(
            "the garbage collector does not waive it",
            GARBAGE_COLLECTOR,
            unschedulable,
            last_worker,
            Some(LAST_WORKER),
        ),
        case(
            "another worker is there",
            EVE,
            |api| {
                unschedulable(api);
                api.put(worker("worker-2", 22));
            },
            last_worker,
            None,
        ),
        case(
            "another one being deleted does not count",
            EVE,
            |api| {
                unschedulable(api);
                api.put(being_deleted(worker("worker-2", 22)));
            },
            last_worker,
            Some(LAST_WORKER),
        ),
        case(
            "an unapproved worker is never the last one",
            EVE,
            unschedulable,
            || {
                let mut machine = last_worker();
                machine["spec"]["approved"] = json!(false);
                machine
            },
            None,
        ),
        // teardown and its look-alikes
        case(
            "the cluster is being torn down",
            EVE,
            |api| {
                teardown(api);
                only_one(api);
            },
            unannotated,
            None,
        ),
        case(
            "the cluster is deleted, and its teardown was not consented to or is refused",
            EVE,
            |api| {
                deleted_without_consent(api);
                only_one(api);
            },
            unannotated,
            Some(LAST),
        ),
        case(
            "a machine that recorded no cluster is not let go by a teardown",
            EVE,
            |api| {
                teardown(api);
                only_one(api);
            },
            never_recorded,
            Some(LAST),
        ),
        case(
            "the cluster is gone: allow-delete alone",
            EVE,
            |api| {
                api.remove_cluster();
                only_one(api);
            },
            cp1,
            None,
        ),
        case(
            "the cluster was replaced: allow-delete alone",
            EVE,
            |api| {
                only_one(api);
                api.change_cluster(|c| c["metadata"]["uid"] = json!("another"));
            },
            cp1,
            None,
        ),
        case(
            "a cluster re-created over the same etcd is the same one",
            EVE,
            |api| {
                only_one(api);
                api.change_cluster(|c| {
                    c["metadata"]["uid"] = json!("another");
                    c["status"]["etcd"]["members"] =
                        json!([{"id": "0000000000000abc", "name": "cp-1"}]);
                });
            },
            || {
                let mut machine = cp1();
                machine["status"]["identity"]["etcdMemberID"] = json!("0000000000000abc");
                machine
            },
            Some(LAST),
        ),
        case(
            "the namespace is terminating",
            EVE,
            |api| {
                terminating_namespace(api);
                only_one(api);
                unschedulable(api);
            },
            unannotated,
            None,
        ),
    ]
}

fn not_joined(reason: &str) -> Value {
    json!([{"type": "Joined", "status": "False", "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}])
}

#[tokio::test]
async fn deletion_depends_on_the_user_and_cluster_state() {
    for case in cases() {
        let api = FakeApi::demo();
        (case.setup)(&api);
        let response = delete(&api, case.user, &(case.machine)()).await;
        match case.refused {
            None => assert_allowed(case.name, &response),
            Some(parts) => assert_refused(case.name, &response, 403, parts),
        }
        assert_eq!(
            response["auditAnnotations"]["user"], case.user,
            "{}",
            case.name
        );
    }
}

#[tokio::test]
async fn agent_is_admitted_without_reads() {
    let api = FakeApi::demo();
    assert_allowed("agent", &delete(&api, AGENT, &unannotated()).await);
    assert_eq!(api.paths(), [""; 0]);
}

#[tokio::test]
async fn failed_reads_deny_with_503_and_the_cause() {
    for (part, cause) in [
        (
            "/namespaces/default/talosmachines",
            "talosmachines in default",
        ),
        ("/talosclusters/demo", "TalosCluster default/demo"),
        ("/api/v1/namespaces/default", "Namespace default"),
    ] {
        for fault in [Fault::Status(500), Fault::Status(403), Fault::Hang] {
            let api = FakeApi::demo();
            api.fail(part, fault.clone());
            let response = delete(&api, EVE, &cp1()).await;
            let name = format!("{part} {fault:?}");
            assert_refused(&name, &response, 503, &[cause]);
            assert_eq!(response["auditAnnotations"]["rule"], "cannot-tell");
        }
    }
}

#[tokio::test]
async fn a_failing_access_review_waives_nothing() {
    for fault in [Fault::Status(500), Fault::Hang] {
        let api = FakeApi::demo();
        unschedulable(&api);
        api.fail("subjectaccessreviews", fault);
        let response = delete(&api, OTTO, &last_worker()).await;
        assert_refused(
            "review fails",
            &response,
            503,
            &[
                "SubjectAccessReview",
                "otto",
                "override on talosmachines worker-1",
            ],
        );
    }
}

#[tokio::test]
async fn collection_deletion_uses_each_objects_name() {
    let api = FakeApi::demo();
    only_two(&api);
    let mut request = review("DELETE", "talosmachines", EVE, Some(&cp1()), None);
    request["request"]["name"] = json!("");
    let response = api.ask(&request).await;
    assert_refused("collection", &response, 403, TWO);
}

#[tokio::test]
async fn queued_removals_are_admitted_with_a_warning() {
    let warnings = |response: &Value| {
        let list = response["warnings"].as_array().cloned().unwrap_or_default();
        list.iter()
            .map(|w| w.as_str().expect("text").to_owned())
            .collect::<Vec<_>>()
    };
    // The deletion would leave two of the three declared control planes.
    let api = FakeApi::demo();
    assert_warns(
        &delete(&api, EVE, &cp1()).await,
        &["cp-1", "2 of 3", "spec.controlPlane.count"],
    );

    // The removal of a known unhealthy voter need not wait for a fourth control plane.
    api.change_cluster(|c| {
        c["status"]["etcd"]["members"] =
            json!([{"id": "1", "machine": "cp-1", "unhealthySince": "2026-01-01T00:00:00Z"}]);
    });
    assert_eq!(
        warnings(&delete(&api, EVE, &cp1()).await),
        Vec::<String>::new()
    );

    // With four control planes, the removal waits only if the lock is held.
    let api = FakeApi::demo();
    grow(&api);
    assert_eq!(
        warnings(&delete(&api, EVE, &cp1()).await),
        Vec::<String>::new()
    );
    let hold = |holder: &str| {
        let spec = json!({"holderIdentity": holder, "acquireTime": "2026-01-01T08:15:00.000000Z"});
        api.put(object(LEASE, "ichor-demo", json!({"spec": spec})));
    };
    hold("removal/TalosMachine/cp-2/uid-cp-2@pod-1");
    assert_warns(
        &delete(&api, EVE, &cp1()).await,
        &["cp-1", "08:15:00 UTC", "TalosMachine cp-2"],
    );
    // A holder that is not an Ichor operation is shown verbatim.
    hold("somebody/else");
    let foreign = warnings(&delete(&api, EVE, &cp1()).await);
    assert!(foreign[0].ends_with("by somebody/else"), "{foreign:?}");
    // No warning if the lock is held by this machine's removal, released or unreadable.
    hold("removal/TalosMachine/cp-1/uid-cp-1@pod-1");
    assert_eq!(
        warnings(&delete(&api, EVE, &cp1()).await),
        Vec::<String>::new()
    );
    hold("");
    assert_eq!(
        warnings(&delete(&api, EVE, &cp1()).await),
        Vec::<String>::new()
    );
    api.fail("/leases/", Fault::Status(403));
    let response = delete(&api, EVE, &cp1()).await;
    assert_allowed("no lease to be read", &response);

    // A worker's removal waits for a transition to end. A control plane's removal may complete it.
    let api = FakeApi::demo();
    grow(&api);
    api.change_cluster(|c| c["status"]["conditions"] = json!([{"type": "Transitioning", "status": "True", "reason": "EvenControlPlaneCount",
        "message": "4 control planes are approved, an even number", "lastTransitionTime": "2026-01-01T00:00:00Z"}]));
    assert_warns(
        &delete(&api, EVE, &last_worker()).await,
        &["worker-1", "EvenControlPlaneCount"],
    );
    assert_eq!(
        warnings(&delete(&api, EVE, &cp1()).await),
        Vec::<String>::new()
    );
}

#[tokio::test]
async fn under_auto_the_last_worker_goes_only_if_a_control_plane_accepts_pods() {
    let api = FakeApi::demo();
    let worker = patched(
        last_worker(),
        json!({"status": {"identity": {"nodeID": "node"}}}),
    );
    assert_refused(
        "tainted",
        &delete(&api, EVE, &worker).await,
        403,
        LAST_WORKER,
    );
    api.change_machine("cp-1", |m| {
        m["status"]["conditions"] = worker["status"]["conditions"].clone();
    });
    assert_allowed("schedulable", &delete(&api, EVE, &worker).await);
}
