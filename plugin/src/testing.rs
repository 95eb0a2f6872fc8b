//! Objects for tests, at a fixed time.

use ichor_api::cluster::{EtcdMemberStatus, EtcdStatus, RoleCounts};
use ichor_api::common::set_condition;
use ichor_api::conditions::REMOVAL;
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, names};
use ichor_diagnosis::age::Clock;
use ichor_fake_kubernetes::Api;
use ichor_fake_kubernetes::objects::{self, patched};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::client::flags::ConnectionFlags;
use crate::ui::format::Format;

/// The time that every test runs at.
pub(crate) fn now() -> Timestamp {
    "2026-06-01T12:00:00Z".parse().unwrap()
}

/// The time `seconds` before [`now`].
pub(crate) fn ago(seconds: i64) -> Time {
    Time(now() - SignedDuration::from_secs(seconds))
}

pub(crate) fn clock() -> Clock {
    Clock::relative(now())
}

/// The format for piped output, without connection flags.
pub(crate) fn format() -> Format {
    Format::plain(
        clock(),
        crate::client::flags::given(&ConnectionFlags::default(), "default"),
    )
}

/// A machine that was created a day ago, and whose conditions last changed an hour ago.
fn machine(object: Value) -> TalosMachine {
    let mut machine: TalosMachine = serde_json::from_value(object).unwrap();
    machine.metadata.creation_timestamp = Some(ago(86_400));
    for condition in &mut machine.status.get_or_insert_default().conditions {
        condition.last_transition_time = ago(3600);
    }
    machine
}

/// The etcd member ID of `cp-N`.
pub(crate) fn member_id(name: &str) -> String {
    let n: u64 = name.rsplit('-').next().unwrap().parse().unwrap();
    names::format_etcd_id(0xa000 + n)
}

/// A healthy control plane with an etcd member ID.
pub(crate) fn control_plane(name: &str) -> TalosMachine {
    let status = json!({"status": {"identity": {"etcdMemberID": member_id(name)}}});
    machine(patched(objects::control_plane(name, 1), status))
}

/// A healthy worker.
pub(crate) fn worker(name: &str) -> TalosMachine {
    machine(objects::worker(name, 1))
}

/// Sets the deletion timestamp on `machine`.
pub(crate) fn deleted(mut machine: TalosMachine) -> TalosMachine {
    machine.metadata.deletion_timestamp = Some(ago(300));
    machine
}

/// Sets the `Removal` condition, as of two minutes ago.
pub(crate) fn removal_condition(
    machine: &mut TalosMachine,
    status: ConditionStatus,
    reason: &str,
    message: &str,
) {
    set_condition(
        &mut machine.status.get_or_insert_default().conditions,
        REMOVAL,
        status,
        ichor_api::reason::Reason::named(reason),
        message,
        None,
        ago(120).0,
    );
}

/// A cluster that declares three control planes. Its etcd status is 12 seconds old and has these
/// healthy voters, with the first as the leader.
pub(crate) fn cluster(voters: &[&str]) -> TalosCluster {
    let mut cluster: TalosCluster = serde_json::from_value(objects::cluster("demo")).unwrap();
    cluster.metadata.creation_timestamp = Some(ago(86_400));
    let count = i32::try_from(voters.len()).unwrap();
    let status = cluster.status.get_or_insert_default();
    status.control_planes = Some(RoleCounts {
        declared: Some(3),
        approved: count,
        healthy: count,
    });
    status.etcd = Some(EtcdStatus {
        members: voters.iter().map(|name| member(name)).collect(),
        leader: voters.first().map(|name| (*name).to_owned()),
        voters: count,
        healthy: count,
        observed_at: Some(ago(12)),
        ..EtcdStatus::default()
    });
    cluster
}

/// A healthy voter.
pub(crate) fn member(name: &str) -> EtcdMemberStatus {
    EtcdMemberStatus {
        id: member_id(name),
        name: name.into(),
        peer_urls: vec!["https://192.0.2.1:2380".into()],
        machine: Some(name.into()),
        started: true,
        healthy: true,
        ..EtcdMemberStatus::default()
    }
}

/// Counts the control planes for the removal of `target`, using a direct read of `machines`.
pub(crate) fn counted(
    machines: &[TalosMachine],
    target: &str,
) -> ichor_rules::ApprovedControlPlanes {
    let api = Api::with_objects(machines.iter().map(|machine| json!(machine)));
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(async {
            let reader = ichor_k8s::DirectReader::new(api.client());
            let machines = reader.machines_of("default", "demo").await.unwrap();
            ichor_rules::count::count(&machines, target, ichor_rules::count::Basis::Admission)
        })
}
