//! Test objects and assertions.

pub mod etcd;

use ichor_api::cluster::Schedulable;
use ichor_api::common::{Condition, set_condition};
use ichor_api::conditions::{BlockedReason, JOINED, READY, SCHEDULABLE};
use ichor_api::machine::{ClusterReference, RemovalStatus, RemovalStepStatus};
use ichor_api::{ConditionStatus, MachineRole, TalosMachine, TalosMachineSpec, names};
use ichor_fake_kubernetes::Api;
use ichor_fake_kubernetes::resources::MACHINE;
use ichor_k8s::DirectReader;
use ichor_rules::count::Basis;
use ichor_rules::{ApprovedControlPlanes, Check, Verdict};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use crate::oracle::{Answer, Place, Record, Worker};

/// Namespace and cluster of every object here.
pub const NAMESPACE: &str = "default";
pub const CLUSTER: &str = "demo";

/// Converts a check to the oracle's verdict and reason.
pub fn answer(check: &Check) -> Answer {
    let reason = check.reason().map(BlockedReason::as_str);
    match (check.verdict, reason) {
        (Verdict::Proceed, None) => Answer::Proceed,
        (Verdict::Wait, Some(reason)) => Answer::Wait(reason),
        (Verdict::Refuse, Some(reason)) => Answer::Refuse(reason),
        (verdict, reason) => panic!("{verdict:?} does not go with reason {reason:?}: {check}"),
    }
}

/// Asserts that the message contains the counts before and after, as separate words.
pub fn says_its_numbers(check: &Check) {
    for number in [check.before, check.after].into_iter().flatten() {
        let said = check
            .cause
            .message
            .split(|c: char| !c.is_ascii_alphanumeric())
            .any(|word| word == number.to_string());
        assert!(said, "{number} is not in: {}", check.cause.message);
    }
}

/// Asserts that the message follows the cause with a remedy, and is short enough to read quickly.
pub fn says_what_to_do(check: &Check) {
    const STEPS: [&str; 16] = [
        ". Check ",
        ". Add ",
        ". Approve ",
        ". Assign ",
        ". Bring ",
        ". Add, ",
        ". Use ",
        ". Join ",
        ". Repair ",
        ". See ",
        ". Try again ",
        ". Wait ",
        ". Correct ",
        ". Remove ",
        ". Set ",
        ". Put ",
    ];
    let message = &check.cause.message;
    assert!(
        STEPS.iter().any(|step| message.contains(step)),
        "no next step: {message}"
    );
    assert!(
        message.len() < 1024 || message.matches("; ").count() > 1,
        "too long: {message}"
    );
    assert!(
        check
            .to_string()
            .ends_with(&format!("[rule: {}]", check.rule)),
        "no rule: {check}"
    );
    assert!(
        !message.contains("  ") && !message.contains("()"),
        "clumsy: {message}"
    );
}

/// An approved control plane with Ichor's finalizer.
pub fn control_plane(name: &str) -> Record {
    Record {
        name: name.to_owned(),
        control_plane: true,
        approved: true,
        finalizer: true,
        deleting: false,
        leave_confirmed: false,
        not_joined: None,
    }
}

/// `count` approved control planes, cp-1 and on.
pub fn control_planes(count: usize) -> Vec<Record> {
    (1..=count)
        .map(|i| control_plane(&format!("cp-{i}")))
        .collect()
}

fn now() -> Time {
    Time(Timestamp::UNIX_EPOCH)
}

/// The TalosMachine that a record describes, in `cluster`.
pub fn machine(record: &Record, cluster: &str) -> TalosMachine {
    let mut machine = TalosMachine::new(
        &record.name,
        TalosMachineSpec {
            cluster_ref: ClusterReference {
                name: cluster.to_owned(),
            },
            role: if record.control_plane {
                MachineRole::ControlPlane
            } else {
                MachineRole::Worker
            },
            approved: record.approved,
            rejected: false,
            address: "192.0.2.1".to_owned(),
            node_name: None,
            join: None,
            replace_member: None,
            drain: None,
        },
    );
    machine.metadata.namespace = Some(NAMESPACE.to_owned());
    if record.finalizer {
        machine.metadata.finalizers = Some(vec![names::MACHINE_FINALIZER.to_owned()]);
    }
    if record.deleting {
        machine.metadata.deletion_timestamp = Some(now());
    }
    let status = machine.status.get_or_insert_default();
    if record.leave_confirmed {
        status.removal = Some(RemovalStatus {
            steps: vec![RemovalStepStatus {
                name: "LeaveEtcd".to_owned(),
                started_at: now(),
                finished_at: Some(now()),
            }],
            ..RemovalStatus::default()
        });
    }
    if let Some(reason) = record.not_joined {
        is_false(&mut status.conditions, JOINED, reason);
    }
    machine
}

fn is_false(conditions: &mut Vec<Condition>, type_: &str, reason: &str) {
    is(conditions, type_, ConditionStatus::False, reason);
}

/// Sets a condition.
pub fn is(conditions: &mut Vec<Condition>, type_: &str, status: ConditionStatus, reason: &str) {
    set_condition(
        conditions,
        type_,
        status,
        ichor_api::reason::Reason::named(reason),
        "",
        None,
        Timestamp::UNIX_EPOCH,
    );
}

/// The TalosMachine that a worker record describes.
pub fn worker(record: &Worker) -> TalosMachine {
    let mut worker = machine(
        &Record {
            name: record.name.clone(),
            control_plane: !record.works,
            approved: record.approved,
            finalizer: record.deleting,
            deleting: record.deleting,
            leave_confirmed: false,
            not_joined: None,
        },
        CLUSTER,
    );
    let status = worker.status.get_or_insert_default();
    status.identity.get_or_insert_default().node_id = Some(record.name.clone());
    let conditions = &mut status.conditions;
    if let Some(reason) = record.node {
        is(
            conditions,
            SCHEDULABLE,
            (reason == "AcceptsPods").into(),
            reason,
        );
    }
    if record.runs {
        is(conditions, READY, ConditionStatus::True, "Healthy");
    } else {
        is_false(conditions, READY, "DuplicateMachine");
    }
    worker
}

/// Parses a value of `spec.schedulable`.
pub fn schedulable(word: &str) -> Schedulable {
    serde_json::from_value(serde_json::Value::from(word)).unwrap()
}

/// A server that lists the machines of `records`, two per page so that every count exercises paging.
/// It also holds an approved control plane of another cluster, which must never count.
pub fn server(records: &[Record]) -> Api {
    let api = Api::with_objects(records.iter().map(|r| json!(machine(r, CLUSTER))));
    api.put(json!(machine(
        &control_plane("of-another-cluster"),
        "other"
    )));
    api.settings().page_size = Some(2);
    api
}

/// Counts `records` through a [`DirectReader`], which must make consistent reads of one cluster.
pub fn count(records: &[Record], target: &str, place: Place<'_>) -> ApprovedControlPlanes {
    let api = server(records);
    let read = wait(async {
        let reader = DirectReader::new(api.client());
        let read = reader.machines_with_role(NAMESPACE, CLUSTER, MachineRole::ControlPlane);
        read.await.unwrap()
    });
    for request in api.requests().iter() {
        assert_eq!(request.method(), "GET");
        assert_eq!(request.uri().path(), MACHINE.path(NAMESPACE));
        let query = request.uri().query().unwrap();
        assert!(!query.contains("resourceVersion"), "may be stale: {query}");
        assert!(query.contains("spec.clusterRef.name%3Ddemo"), "{query}");
    }
    ichor_rules::count::count(&read, target, basis(place))
}

/// Runs `work` to completion.
fn wait<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap()
        .block_on(work)
}

fn basis(place: Place<'_>) -> Basis<'_> {
    match place {
        Place::Admission => Basis::Admission,
        Place::Lock(voters) => Basis::UnderLock { voters },
    }
}
