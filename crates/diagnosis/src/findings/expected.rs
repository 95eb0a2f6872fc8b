//! Recognizes the states that running work passes through. That work reports its own time limit.

use std::time::Duration;

use ichor_api::conditions::{CONFIG_APPLIED, JOINED};
use ichor_api::reason::Reason;
use ichor_api::{Condition, TalosMachine};
use itertools::Itertools as _;

use super::machine::is_joining;
use crate::operation::running_operation;
use crate::{Finding, Group, Subject};

/// How long a new Node or a restarted service may take to become ready.
const STARTUP: Duration = Duration::from_mins(5);
/// How long the agent may take to begin a removal.
const RESPONSE: Duration = Duration::from_mins(1);

/// Whether `finding` is a state that a machine has briefly in a trial, a join or a removal.
pub(crate) fn of_machine(finding: &Finding<'_>, group: &Group<'_>) -> bool {
    let (Subject::Machine(machine) | Subject::ControlPlane(machine)) = finding.subject else {
        return false;
    };
    let is_restarting =
        recent(machine, CONFIG_APPLIED, group).is_some_and(|c| c.reason == Reason::Sending);
    let age = group.age(finding.wait.since.as_ref());
    match finding.wait.reason {
        Reason::Deleting => age < RESPONSE,
        Reason::StaticPodNotReady => age < STARTUP && is_restarting,
        Reason::NodeNotReady => age < STARTUP && (is_restarting || is_new(machine, group)),
        _ => false,
    }
}

/// Whether the machine has joined so recently that its kubelet need not have registered a Node.
pub(super) fn is_new(machine: &TalosMachine, group: &Group<'_>) -> bool {
    machine.spec.join.is_some() && recent(machine, JOINED, group).is_some()
}

fn recent<'m>(machine: &'m TalosMachine, type_: &str, group: &Group<'_>) -> Option<&'m Condition> {
    let condition = machine.condition(type_);
    condition.filter(|c| group.age(Some(&c.last_transition_time)) < STARTUP)
}

/// Whether a condition of the cluster has `reason` only because work is in progress.
pub(super) fn of_cluster(reason: Reason, group: &Group<'_>) -> bool {
    match reason {
        Reason::EtcdUnhealthy
        | Reason::EtcdUnreachable
        | Reason::QuorumLost
        | Reason::KubernetesUnreachable
            if group.is_restarting_whole() =>
        {
            true
        }
        Reason::EtcdUnhealthy => is_planned_outage(group),
        Reason::MachineUnknown => super::upgrade_plan(group).blockers.is_empty(),
        _ => false,
    }
}

impl Group<'_> {
    /// Whether an operation is restarting the only control plane. An agent in another cluster then
    /// reports that etcd and the Kubernetes API are down.
    pub(crate) fn is_restarting_whole(&self) -> bool {
        let all: Vec<_> = self.control_planes().collect();
        matches!(all[..], [only] if running_operation(only, self).is_some())
    }
}

fn is_changing(machine: &TalosMachine, group: &Group<'_>) -> bool {
    running_operation(machine, group).is_some() || is_joining(machine, group)
}

/// Whether etcd's only fault is one member whose machine Ichor is changing.
fn is_planned_outage(group: &Group<'_>) -> bool {
    let etcd = group.led_etcd().filter(|etcd| etcd.alarms.is_empty());
    let members = etcd.into_iter().flat_map(|etcd| &etcd.members);
    let Ok(member) = members.filter(|member| !member.healthy).exactly_one() else {
        return false;
    };
    let mut machines = group.machines.iter();
    machines.any(|m| m.metadata.name == member.machine && is_changing(m, group))
}
