//! When a machine counts as unavailable, and when disrupting it is a repair.
//!
//! A worker with the annotation `may-be-off` counts as off while Talos is unreachable and its Node is not Ready.
//! Replicated storage still counts such a worker. A Node without a `TalosMachine` that accepts ordinary pods counts as
//! a worker for reboots and upgrades, but not for shutdowns or removals.

use std::time::Duration;

use ichor_api::cluster::EtcdMemberStatus;
use ichor_api::conditions::MachineReadyReason;
use ichor_api::conditions::NODE_READY;
use ichor_api::machine::ConfigurationEntry;
use ichor_api::{ConditionStatus, TalosMachine};
use jiff::Timestamp;

use crate::membership::{Membership, membership};

/// How long an etcd member must be unhealthy before the rules treat it as failed, by default.
pub const FAILED_AFTER: Duration = Duration::from_mins(5);

/// Whether the agent has reported `member` as unhealthy for [`FAILED_AFTER`].
pub fn has_failed(member: &EtcdMemberStatus, now: Timestamp) -> bool {
    let since = member.unhealthy_since.as_ref().filter(|_| !member.healthy);
    since.and_then(|since| now.duration_since(since.0).try_into().ok()) >= Some(FAILED_AFTER)
}

/// Whether the machine's Node was Ready at the agent's last report, if that is known.
pub fn reported_node_ready(machine: &TalosMachine) -> Option<bool> {
    Some(machine.condition(NODE_READY)?.status == ConditionStatus::True)
}

/// Whether `machine` is a worker that may be off, and went down without an unproven or unfinished change.
pub fn is_off(machine: &TalosMachine) -> bool {
    let mut entries = machine
        .status
        .iter()
        .flat_map(|status| &status.configuration);
    machine.consents(ichor_api::names::MAY_BE_OFF)
        && !(machine.is_control_plane() || machine.is_being_deleted())
        && machine.ready_reason() == Some(MachineReadyReason::NodeUnreachable)
        && reported_node_ready(machine) == Some(false)
        && machine.recovery().is_none()
        && machine
            .workload_record()
            .is_none_or(|r| r.watched_since.is_some() && r.losses.is_empty())
        && machine.intent().is_none()
        && machine.pending_installation().is_none()
        && machine
            .boot_failure()
            .is_none_or(|failure| failure.reverted)
        && !entries.any(ConfigurationEntry::is_open)
}

/// The facts that can make a disruption a repair.
#[derive(Clone, Copy, Debug, Default)]
pub struct Symptoms {
    /// Whether the Node is Ready, if that is known.
    pub node_ready: Option<bool>,
    /// Whether the machine's etcd member is a healthy voter, if the member is listed.
    pub votes: Option<bool>,
    /// The disruption reverts a configuration with which the machine failed to boot.
    pub reverts_boot: bool,
    /// The disruption is a rollback.
    pub rolls_back: bool,
}

/// The fault that a disruption may fix. No repair waits for another machine to recover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// The last boot has failed. The repair may take down the last worker or the only control plane.
    Boot,
    /// The Node is not Ready.
    Node,
    /// The etcd member is unhealthy, which blocks most work on other machines.
    Member,
}

impl Symptoms {
    /// Only the state of the Node.
    pub fn of_node(node_ready: Option<bool>) -> Self {
        Self {
            node_ready,
            ..Self::default()
        }
    }

    /// The repair, if the disruption is one.
    pub fn repair(self) -> Option<Repair> {
        if self.reverts_boot || (self.rolls_back && self.node_ready != Some(true)) {
            Some(Repair::Boot)
        } else if self.node_ready == Some(false) {
            Some(Repair::Node)
        } else {
            (self.votes == Some(false)).then_some(Repair::Member)
        }
    }
}

/// How a machine counts towards the limits of a rollout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Health {
    /// Takes no slot.
    #[default]
    Available,
    /// Recovering from other work. Takes a slot, and no control plane starts beside it.
    Disrupted,
    /// Counts towards the worker limit. Rebooting the machine is a repair.
    Unavailable,
    /// Counts towards the worker limit, but rebooting the machine is not a repair.
    Unknown,
}

impl Health {
    /// The health of a machine on which Ichor is not working.
    pub fn of(machine: &TalosMachine, node_ready: Option<bool>) -> Self {
        // A machine that has not joined, is leaving or may be off is not missing from the cluster.
        if is_off(machine)
            || !matches!(
                membership(machine),
                Membership::Member | Membership::Unconfigured
            )
        {
            Self::Available
        } else if Symptoms::of_node(node_ready).repair().is_some() {
            Self::Unavailable
        } else {
            node_ready.map_or(Self::Unknown, |_| Self::Available)
        }
    }
}
