//! Checks that the machine at the address has the recorded hardware, Talos installation and role.

use ichor_api::conditions::BlockedReason;
use ichor_api::machine::MachineIdentity;
use ichor_api::names;
use ichor_rules::etcd::LiveEtcd;

use super::facts::{
    NodeFact, Snapshot, TargetFact, is_recorded, is_teardown, same_machine, same_node,
};
use super::members::{listed_members, own_member};
use super::step::{SKIP_WIPE, Step, blocked};
use crate::probe::owner::uuid_override;
use crate::runtime::commands::talosctl;

/// What a removal acts on, for comparison with other TalosMachines: the machine, its Node and, if
/// the machine was never seen, the etcd member at its address.
pub(super) fn acted_on(s: &Snapshot) -> MachineIdentity {
    let recorded = &s.machine.identity;
    let member = match &s.etcd {
        Some(LiveEtcd::Listed(members)) if recorded.node_id.is_none() => own_member(s, members),
        _ => None,
    };
    MachineIdentity {
        node_id: recorded.node_id.clone(),
        node_name: recorded.node_name.clone(),
        node_uid: match &s.node {
            NodeFact::Present { uid, .. } if recorded.node_id.is_some() => Some(uid.clone()),
            _ => recorded.node_uid.clone(),
        },
        etcd_member_id: member.map(|m| names::format_etcd_id(m.id)),
        ..MachineIdentity::default()
    }
}

pub(super) fn owned(s: &Snapshot) -> Option<Step> {
    let other = s.owner.as_ref()?;
    Some(blocked(
        BlockedReason::DuplicateMachine,
        format!(
            "TalosMachine {other} manages the same machine or Node, so Ichor will not drain or wipe it. Cancel the removal"
        ),
    ))
}

/// Handles a machine without a hardware UUID. It could not be recognized after the wipe, so it is
/// sent no calls. A UUID can still be assigned during the removal.
pub(super) fn unidentified(s: &Snapshot) -> Step {
    let answer = s.target.answer();
    if let Some(answer) = answer.filter(|a| same_node(s, a) && !a.hardware_uuid.is_empty()) {
        return Step::Identified {
            hardware_uuid: answer.hardware_uuid.clone(),
        };
    }
    let is_member = s.machine.is_control_plane()
        && !is_teardown(s)
        && listed_members(s).map_or(true, |members| own_member(s, members).is_some());
    if s.machine.consent.skip_reset && answer.is_none() && !is_member {
        return SKIP_WIPE;
    }
    blocked(
        BlockedReason::NoHardwareUUID,
        format!(
            "the machine has no hardware UUID, which Ichor needs to confirm the wipe. \
             Unless Talos runs in a container, set one: {}. \
             If that fails, reset the machine ({}), power it off, and set the annotation {}=true",
            uuid_override(&s.machine.address),
            talosctl(&s.machine.address, "reset"),
            names::SKIP_RESET
        ),
    )
}

pub(super) fn identity(s: &Snapshot) -> Option<Step> {
    let recorded = &s.machine.identity;
    match &s.target {
        TargetFact::Answers(answer) => {
            if !same_machine(s, answer) {
                return Some(another_machine(s, Some(&answer.hardware_uuid)));
            }
            // A teardown cannot be canceled, so the reset step reports this case instead.
            if !same_node(s, answer) && !is_teardown(s) {
                return Some(blocked(
                    BlockedReason::Reinstalled,
                    format!(
                        "the machine was reinstalled after its removal was requested: its Talos node ID is {}, expected {}. \
                         Cancel the removal so that Ichor adopts it again",
                        answer.node_id,
                        recorded.node_id.as_deref().unwrap_or("none")
                    ),
                ));
            }
            let is_control_plane = matches!(answer.machine_type.as_str(), "controlplane" | "init");
            if is_control_plane != s.machine.is_control_plane() {
                return Some(blocked(
                    BlockedReason::RoleMismatch,
                    format!(
                        "Talos reports machine type {}, but spec.role is {}. The TalosMachine must be recreated with the correct role. First cancel the removal",
                        answer.machine_type,
                        s.machine.role.as_str()
                    ),
                ));
            }
            None
        }
        TargetFact::Maintenance { hardware_uuid } => not_itself(s, hardware_uuid.as_deref()),
        TargetFact::Silent { .. } | TargetFact::Credentials { .. } => None,
    }
}

/// Blocks if a machine in maintenance mode is not the recorded one. Any machine can claim a
/// hardware UUID, so also check the Node: maintenance mode runs no kubelet, so a Ready Node means
/// that the machine runs elsewhere or was just wiped.
fn not_itself(s: &Snapshot, hardware_uuid: Option<&str>) -> Option<Step> {
    if !is_recorded(s, hardware_uuid) {
        return Some(another_machine(s, hardware_uuid));
    }
    match &s.node {
        NodeFact::Present {
            name, ready: true, ..
        } => Some(blocked(
            BlockedReason::IdentityMismatch,
            format!(
                "the machine at {} is in maintenance mode, but Node {name} is still Ready. \
                 If the machine was just wiped, the removal continues within a minute. \
                 Otherwise, correct spec.address",
                s.machine.address
            ),
        )),
        _ => None,
    }
}

/// The step for a machine that is in maintenance mode when its wipe is due.
pub(super) fn in_maintenance(s: &Snapshot, hardware_uuid: Option<&str>) -> Step {
    not_itself(s, hardware_uuid).unwrap_or(Step::Wiped {
        confirmed: true,
        not_wiped: false,
    })
}

pub(super) fn another_machine(s: &Snapshot, uuid: Option<&str>) -> Step {
    let expected = s.machine.identity.hardware_uuid.as_deref();
    blocked(
        BlockedReason::IdentityMismatch,
        format!(
            "a different machine responds at spec.address: its hardware UUID is {}, expected {}. Correct spec.address",
            uuid.unwrap_or("unknown"),
            expected.unwrap_or("none")
        ),
    )
}

pub(super) fn boot_id(s: &Snapshot) -> Option<String> {
    Some(s.target.answer()?.boot_id.clone())
}
