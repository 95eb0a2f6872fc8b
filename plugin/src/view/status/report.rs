//! Builds the output of `status` for scripts.

use ichor_api::cluster::{AbandonedRemoval, EtcdStatus, LockStatus, NotWiped, RoleCounts};
use ichor_api::conditions::TRANSITIONING;
use ichor_api::operation::OperationPhase;
use ichor_api::restore::HeldWork;
use ichor_api::{Condition, MachineRole, TalosCluster};
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::{Finding, Group, findings};
use serde::Serialize;

use super::{etcd_word, is_cordoned, ready_word, removal_word, role_counts};
use crate::client::resources::{name_of, node_of};
use crate::view::rollout;

/// The output of `-o json` and `-o yaml`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    clusters: Vec<ClusterReport<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClusterReport<'a> {
    name: &'a str,
    namespace: &'a str,
    exists: bool,
    control_planes: RoleCounts,
    workers: RoleCounts,
    #[serde(skip_serializing_if = "Option::is_none")]
    transitioning: Option<&'a Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    up_to_date: Option<&'a Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    upgrade: Option<&'a ichor_api::upgrade::UpgradeStatus>,
    /// The agent has stopped updating the other fields.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stale: bool,
    lock: Option<&'a LockStatus>,
    etcd: Option<&'a EtcdStatus>,
    machines: Vec<MachineReport<'a>>,
    #[serde(rename = "goingOn")]
    activities: Vec<Finding<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rollouts: Vec<RolloutReport<'a>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    held: &'a [HeldWork],
    #[serde(skip_serializing_if = "Option::is_none")]
    last_backup: Option<&'a ichor_api::backup::BackupRecord>,
    not_wiped: &'a [NotWiped],
    abandoned: &'a [AbandonedRemoval],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MachineReport<'a> {
    name: &'a str,
    role: &'static str,
    approved: bool,
    node: Option<String>,
    address: &'a str,
    ready: String,
    etcd: &'static str,
    removal: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    cordoned: bool,
}

#[derive(Serialize)]
struct RolloutReport<'a> {
    name: &'a str,
    phase: OperationPhase,
    #[serde(flatten)]
    machines: rollout::Machines<'a>,
}

/// The report that `-o json` prints.
pub fn report<'a>(groups: &'a [Group<'a>], clock: Clock) -> Report<'a> {
    Report {
        clusters: groups
            .iter()
            .map(|group| cluster_report(group, clock))
            .collect(),
    }
}

fn cluster_report<'a>(group: &'a Group<'a>, clock: Clock) -> ClusterReport<'a> {
    let status = group.status();
    let etcd = group.etcd();
    ClusterReport {
        name: group.name,
        namespace: group.namespace,
        exists: group.cluster.is_some(),
        stale: group.agents_silence(clock).is_some(),
        control_planes: role_counts(group, MachineRole::ControlPlane),
        workers: role_counts(group, MachineRole::Worker),
        up_to_date: group.cluster.and_then(TalosCluster::up_to_date),
        upgrade: group.cluster.and_then(TalosCluster::upgrade_status),
        transitioning: group.cluster.and_then(|c| c.condition(TRANSITIONING)),
        lock: status.and_then(|s| s.lock.as_ref()),
        etcd,
        machines: group
            .machines
            .iter()
            .map(|machine| MachineReport {
                name: name_of(&machine.metadata),
                role: machine.spec.role.as_str(),
                approved: machine.spec.approved,
                node: node_of(machine),
                address: &machine.spec.address,
                ready: ready_word(machine),
                etcd: etcd_word(machine, etcd),
                removal: removal_word(machine),
                cordoned: is_cordoned(machine),
            })
            .collect(),
        activities: findings::activities(group),
        rollouts: group
            .rollouts()
            .map(|o| RolloutReport {
                name: name_of(&o.metadata),
                phase: o.phase(),
                machines: rollout::Machines::of(o),
            })
            .collect(),
        held: group.held(),
        last_backup: group.cluster.and_then(TalosCluster::last_backup),
        not_wiped: status.map_or(&[], |s| &s.not_wiped),
        abandoned: status.map_or(&[], |s| &s.abandoned),
    }
}
