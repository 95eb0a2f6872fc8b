//! Derives the facts of a reboot from the machine, its Node and etcd. No I/O.

use ichor_api::operation::NodeOperation;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::belonging::{Belonging, belonging};
use ichor_rules::etcd::{Member, why_unhealthy};

use super::decide::{MemberError, Seen};
use crate::probe::etcd::Observation;
use crate::probe::facts::{NodeFact, TargetFact};

/// Why the machine cannot be rebooted or powered off, now or later.
pub fn impossible(
    request: &NodeOperation,
    machine: Option<&TalosMachine>,
    cluster: Option<&TalosCluster>,
) -> Option<String> {
    let name = &request.machine_ref.name;
    let Some(machine) = machine else {
        return Some(format!(
            "TalosMachine {name} does not exist in this cluster"
        ));
    };
    if machine.is_being_deleted() {
        return Some(format!("{name} is being removed"));
    }
    if cluster.is_some_and(|c| c.status.as_ref().is_some_and(|s| s.teardown.is_some())) {
        return Some("the machine's TalosCluster is being deleted".to_owned());
    }
    if belonging(machine, cluster) != Belonging::Governed {
        return Some(format!(
            "the TalosCluster of {name} was deleted or recreated"
        ));
    }
    (!machine.has_finalizer() || machine.identity().node_id.is_none())
        .then(|| format!("Ichor has not identified {name} as a member of this cluster yet"))
}

/// Whether the Node is Ready in the current boot. A Node keeps its previous boot's status for a while.
pub fn node_ready(node: &NodeFact, target: &TargetFact) -> Option<bool> {
    match (node, target) {
        (NodeFact::Present { ready, boot_id, .. }, TargetFact::Answers(answer)) => {
            Some(*ready && (boot_id.is_empty() || *boot_id == answer.boot_id))
        }
        (NodeFact::Present { ready, .. }, _) => Some(*ready),
        (NodeFact::Missing { .. }, _) => Some(false),
        (NodeFact::NotAsked | NodeFact::Unknown { .. }, _) => None,
    }
}

/// Checks that the recorded machine responded.
pub fn identify(machine: &TalosMachine, target: TargetFact, node: &NodeFact) -> Seen {
    let recorded = machine.identity();
    let address = &machine.spec.address;
    let expected = recorded.hardware_uuid.as_deref().unwrap_or_default();
    match (target, node) {
        (TargetFact::Answers(answer), _)
            if recorded.node_id.as_ref() == Some(&answer.node_id)
                && expected != answer.hardware_uuid =>
        {
            Seen::Other(format!(
                "the machine at {address} has the recorded Talos node ID, but the hardware UUID {} instead of {expected}",
                answer.hardware_uuid
            ))
        }
        (TargetFact::Answers(answer), _) if recorded.node_id.as_ref() != Some(&answer.node_id) => {
            Seen::Other(format!(
                "the machine at {address} is a different one or was reinstalled (hardware UUID {}, Talos node ID {}). Check spec.address",
                answer.hardware_uuid, answer.node_id
            ))
        }
        (TargetFact::Answers(_), NodeFact::Unknown { why }) => Seen::Other(why.clone()),
        (TargetFact::Answers(answer), _) => Seen::Machine(answer),
        (TargetFact::Maintenance { .. }, _) => Seen::Other(format!(
            "the machine at {address} is in maintenance mode: it has lost its configuration"
        )),
        (TargetFact::Silent { why }, _) => Seen::Silent(why),
        (TargetFact::Credentials { why }, _) => Seen::Refuses(why),
    }
}

/// Checks the etcd member of control plane `name`.
pub fn check_member(name: &str, observation: Option<&Observation>) -> Result<(), MemberError> {
    let Some(members) = observation.and_then(Observation::members) else {
        return Err(MemberError::NoList);
    };
    let is_own = |m: &&Member| m.machine.as_deref() == Some(name);
    match members.all.iter().find(is_own) {
        Some(member) if member.healthy_voter() => Ok(()),
        Some(member) => Err(MemberError::Unhealthy(why_unhealthy(&[member]))),
        None => Err(MemberError::NotListed),
    }
}
