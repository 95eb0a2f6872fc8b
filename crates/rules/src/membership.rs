//! Whether a machine is part of its cluster.

use ichor_api::TalosMachine;
use ichor_api::conditions::{MachineReadyReason, READY};

use crate::count::leave_confirmed;

/// A machine's relation to its cluster, according to its TalosMachine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The machine is not approved, has not joined, or has left.
    Outside,
    /// The machine is approved, but the agent has not reached it yet. It may be running.
    Unidentified,
    /// Operations can target the machine.
    Member,
    /// A member that has lost its configuration. Its Node is unavailable.
    Unconfigured,
    /// The machine is being removed. It counts for quorum and version skew, but is never a target.
    Leaving,
}

/// The membership of `machine`.
pub fn membership(machine: &TalosMachine) -> Membership {
    let ready = machine.condition(READY);
    let is_blank = ready.is_some_and(|c| c.reason == MachineReadyReason::Maintenance);
    let is_identified = machine.identity().node_id.is_some();
    match (is_identified, is_blank) {
        _ if !machine.spec.approved => Membership::Outside,
        (true, false) if machine.is_being_deleted() && !leave_confirmed(machine) => {
            Membership::Leaving
        }
        _ if machine.is_being_deleted() => Membership::Outside,
        (true, false) => Membership::Member,
        (true, true) => Membership::Unconfigured,
        (false, false) => Membership::Unidentified,
        (false, true) => Membership::Outside,
    }
}

/// Whether operations can target the machine.
pub fn is_member(machine: &TalosMachine) -> bool {
    membership(machine) == Membership::Member
}

/// The number of workers among `machines` that are members.
pub fn workers<'m>(machines: impl IntoIterator<Item = &'m TalosMachine>) -> usize {
    let members = machines.into_iter().filter(|m| is_member(m));
    members.filter(|m| !m.is_control_plane()).count()
}

/// Whether an upgrade must include the machine. An unidentified one blocks the upgrade.
pub fn may_be_member(machine: &TalosMachine) -> bool {
    matches!(
        membership(machine),
        Membership::Member | Membership::Unidentified
    )
}
