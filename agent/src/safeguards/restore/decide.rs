//! Compares the record with the control planes, and updates the record and the hold. No I/O.
//!
//! A lower raft index always causes a hold. If every reachable control plane has rebooted outside Ichor, or none responds,
//! a restore is only possible, so there is a hold only while work is pending.
//!
//! A power failure of the agent's own cluster causes no hold if it ends within 15 minutes of the last record, unless a
//! removal, reset or join is pending. This requires a recorded index of at least 100,000, which a new or recently restored
//! cluster lacks. Restoring the disks of all control planes to a state from those 15 minutes looks like such a failure.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::common::find_condition;
use ichor_api::conditions::{RESTORED, RestoredReason};
use ichor_api::restore::{HeldWork, RecordedBoot, RestoreDetection};
use ichor_api::{ConditionStatus, TalosCluster, TalosClusterStatus, TalosMachine, names};
use ichor_rules::etcd::Members;
use ichor_rules::owners::member_id_of;
use ichor_rules::split::{Split, is_discarded};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use crate::runtime::time::hold_token;
use crate::status::Conditions;

const BRIEF_OUTAGE: SignedDuration = SignedDuration::from_mins(15);
/// A raft index that a new log does not reach in that time, at 100 writes a second.
const ESTABLISHED: i64 = 100_000;

/// The current state of the control planes.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    /// The boot ID of each control plane, by machine name. `None`: the machine is unreachable.
    pub boots: BTreeMap<String, Option<String>>,
    /// The raft index of this cluster's leader, if it is reachable.
    pub raft_index: Option<i64>,
    /// When the index was read.
    pub read_at: Option<Time>,
    /// The boots that Ichor ended with a reboot or shutdown.
    pub excused: BTreeSet<String>,
}

/// A difference between the record and the control planes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Suspicion {
    #[error(
        "etcd was restored from a snapshot (its raft index decreased). A restore brings back requests that were canceled or completed"
    )]
    IndexDecreased,
    #[error(
        "all control planes have rebooted, as after a power failure. Ichor saw no etcd restore, but cannot rule one out"
    )]
    Rebooted,
    #[error("no control plane's Talos API is reachable, so an etcd restore cannot be ruled out")]
    Unreachable,
}

impl Suspicion {
    fn reason(self) -> RestoredReason {
        match self {
            Self::IndexDecreased => RestoredReason::RaftIndexDecreased,
            Self::Rebooted => RestoredReason::AllControlPlanesRebooted,
            Self::Unreachable => RestoredReason::ControlPlanesUnreachable,
        }
    }
}

/// The result of one comparison.
#[derive(Clone, Debug)]
pub(crate) struct Assessment {
    pub(super) evidence: Evidence,
    pub(super) suspicion: Option<Suspicion>,
}

impl Assessment {
    /// Whether [`update`] needs the list of pending work.
    pub(crate) fn may_hold(&self, cluster: &TalosCluster) -> bool {
        self.suspicion.is_some() || cluster.restore_hold().is_some()
    }

    /// Whether all control planes have rebooted so soon after the last record that a restored etcd
    /// could not have regained the recorded index. That index then decides alone.
    pub(crate) fn is_brief_outage(&self, cluster: &TalosCluster) -> bool {
        let record = cluster.restore_detection().filter(|record| {
            record.hold.is_none() && record.raft_index >= Some(ESTABLISHED) && cluster.is_local()
        });
        let times = record
            .and_then(|record| record.recorded_at.as_ref())
            .zip(self.evidence.read_at.as_ref());
        self.suspicion == Some(Suspicion::Rebooted)
            && times.is_some_and(|(then, now)| {
                then <= now && now.0.duration_since(then.0) < BRIEF_OUTAGE
            })
    }

    /// Whether etcd has a leader whose index was read.
    pub(crate) fn has_index(&self) -> bool {
        self.evidence.raft_index.is_some()
    }

    /// Whether a restore is certain.
    pub(crate) fn is_restore(&self) -> bool {
        self.suspicion == Some(Suspicion::IndexDecreased)
    }
}

pub(super) fn compare(record: &RestoreDetection, evidence: &Evidence) -> Option<Suspicion> {
    if evidence.raft_index.is_some() && evidence.raft_index < record.raft_index {
        return Some(Suspicion::IndexDecreased);
    }
    let survives: Vec<bool> = record
        .boots
        .iter()
        .filter_map(|boot| {
            let survives = evidence.boots.get(&boot.machine)?.as_ref() == Some(&boot.boot_id);
            (survives || !evidence.excused.contains(&boot.boot_id)).then_some(survives)
        })
        .collect();
    if survives.is_empty() || survives.contains(&true) {
        None
    } else if evidence.boots.values().all(Option::is_none) {
        Some(Suspicion::Unreachable)
    } else {
        Some(Suspicion::Rebooted)
    }
}

/// Sets, keeps or releases the hold. The record advances only while nothing is held.
pub(crate) fn update(
    status: &mut TalosClusterStatus,
    cluster: &TalosCluster,
    assessment: &Assessment,
    pending: Vec<HeldWork>,
) {
    let conditions = &mut status.conditions;
    let record = status.restore_detection.get_or_insert_default();
    let held_for = find_condition(conditions, RESTORED)
        .filter(|_| record.hold.is_some())
        .and_then(|condition| RestoredReason::of(condition.reason));
    // The index catches up, and an old member can return. Neither undoes a restore.
    let suspicion = match (held_for, assessment.suspicion) {
        (Some(RestoredReason::RaftIndexDecreased), _) | (_, Some(Suspicion::IndexDecreased)) => {
            Some(Suspicion::IndexDecreased)
        }
        _ if pending.is_empty() => None,
        (Some(RestoredReason::AllControlPlanesRebooted), _) => Some(Suspicion::Rebooted),
        (_, suspicion) => suspicion,
    };
    let Some(suspicion) = suspicion else {
        if record.hold.is_some() {
            conditions.retain(|condition| condition.type_ != RESTORED);
        }
        *record = advanced(record, &assessment.evidence);
        return;
    };
    if held_for != Some(suspicion.reason()) {
        record.hold = Some(hold_token(&cluster.uid().unwrap_or_default()));
    }
    let (value, reason, message) =
        if record.hold.as_ref() == cluster.annotations().get(names::RESUME) {
            // Acknowledging an outage must not hide a restore that the index reveals later.
            record.boots.clear();
            record
                .raft_index
                .take_if(|_| suspicion == Suspicion::IndexDecreased);
            *record = advanced(record, &assessment.evidence);
            let message = "an administrator resumed the held work";
            (
                ConditionStatus::False,
                RestoredReason::Acknowledged,
                message.to_owned(),
            )
        } else {
            record.held = pending;
            let value = match suspicion {
                Suspicion::Unreachable => ConditionStatus::Unknown,
                _ => ConditionStatus::True,
            };
            let message = format!(
                "removals, reboots, joins and configuration changes are held because {suspicion}"
            );
            (value, suspicion.reason(), message)
        };
    let generation = cluster.metadata.generation;
    Conditions(conditions, generation).set(RESTORED, value, reason, &message);
}

/// Records the members that a restore has left behind, and the machines that run their cluster.
///
/// `machines` must be read before `members`, or a member that has just joined would look discarded.
pub(crate) fn note_discarded(
    status: &mut TalosClusterStatus,
    machines: &[TalosMachine],
    members: Option<&Members>,
    split: Option<&Split>,
) {
    let is_held = status.holds_for_restore();
    let record = status.restore_detection.get_or_insert_default();
    record.discarded_cluster_machines = split.map_or(&[][..], Split::discarded).to_vec();
    let Some(members) = members else { return };
    if is_held {
        if is_left_behind(record, members) {
            return;
        }
        let recorded: BTreeSet<u64> = machines.iter().filter_map(member_id_of).collect();
        record.discarded_members = recorded.into_iter().map(names::format_etcd_id).collect();
    }
    let is_gone =
        |id: &String| names::parse_etcd_id(id).is_some_and(|id| members.by_id(id).is_none());
    record.discarded_members.retain(is_gone);
}

/// Whether `members` are those that a possible restore has left behind, acknowledged or not.
pub(crate) fn is_left_behind(record: &RestoreDetection, members: &Members) -> bool {
    let discarded = record.discarded_members.iter();
    let discarded = discarded
        .filter_map(|id| names::parse_etcd_id(id))
        .collect();
    is_discarded(
        members.all.iter().map(|member| member.listed.id),
        &discarded,
    )
}

/// The record after `evidence`. Values that could not be read are kept.
fn advanced(record: &RestoreDetection, evidence: &Evidence) -> RestoreDetection {
    let boots = evidence.boots.iter().filter_map(|(machine, boot_id)| {
        let recorded = record.boots.iter().find(|boot| boot.machine == *machine);
        let boot_id = boot_id.as_ref().or(recorded.map(|boot| &boot.boot_id))?;
        Some(RecordedBoot {
            machine: machine.clone(),
            boot_id: boot_id.clone(),
        })
    });
    RestoreDetection {
        raft_index: record.raft_index.max(evidence.raft_index),
        recorded_at: evidence
            .raft_index
            .and(evidence.read_at.clone())
            .or(record.recorded_at.clone()),
        boots: boots.collect(),
        discarded_members: record.discarded_members.clone(),
        ..RestoreDetection::default()
    }
}
