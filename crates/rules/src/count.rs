//! Counts the control planes for the quorum rules.
//!
//! A stale count can be too high, which risks quorum. The count therefore has its own type, which
//! can be built only from an uncached read.

use std::collections::BTreeSet;

use ichor_api::conditions::{JOINED, MachineReadyReason, NotJoinedReason, READY};
use ichor_api::{ConditionStatus, TalosMachine};
use itertools::Itertools as _;

use ichor_k8s::reader::FreshMachines;

use crate::owners::name_of;

/// The source that a count uses to decide which machines are voters.
#[derive(Clone, Copy, Debug)]
pub enum Basis<'a> {
    /// At admission: the agent's record (`Joined=False` with `NeverVoter` or `MemberGone`). Other
    /// control planes that are being deleted count as gone.
    Admission,
    /// Under the lock: etcd's live member list. `voters` is `None` if etcd was never bootstrapped
    /// or the list is unavailable. The count then works as it does at admission.
    UnderLock {
        /// Names of the TalosMachines whose member is a listed, started voter.
        voters: Option<&'a BTreeSet<String>>,
    },
}

/// The approved control planes of one cluster, counted by a direct read a moment ago.
///
/// There is no other way to make one than [`count`].
///
/// ```compile_fail,E0451
/// let forged = ichor_rules::ApprovedControlPlanes { counted: vec![], target_counts: true };
/// ```
#[derive(Debug)]
pub struct ApprovedControlPlanes {
    counted: Vec<String>,
    target_counts: bool,
}

impl ApprovedControlPlanes {
    /// `n`: the number of control planes, including the target if it counts.
    pub fn n(&self) -> usize {
        self.counted.len()
    }

    /// Whether the machine to be removed is counted. One that is not a voter, or was never
    /// approved, is not counted and can be removed at any time.
    pub fn target_counts(&self) -> bool {
        self.target_counts
    }

    /// Their names, sorted.
    pub fn names(&self) -> &[String] {
        &self.counted
    }
}

/// Whether a control plane has `spec.approved` or, regardless of that field, Ichor's finalizer.
pub fn counts_as_approved(machine: &TalosMachine) -> bool {
    machine.is_control_plane() && (machine.spec.approved || machine.has_finalizer())
}

/// Whether the agent has recorded that the machine is not a voter.
pub fn recorded_as_no_voter(machine: &TalosMachine) -> bool {
    machine.condition(JOINED).is_some_and(|joined| {
        joined.status == ConditionStatus::False
            && (joined.reason == NotJoinedReason::NeverVoter
                || joined.reason == NotJoinedReason::MemberGone)
    })
}

/// Whether the machine is confirmed to have left etcd.
pub fn leave_confirmed(machine: &TalosMachine) -> bool {
    machine.has_finished(ichor_api::conditions::RemovalStep::LeaveEtcd)
}

/// The number of approved control planes that decides whether a cluster is transitioning. It
/// excludes those that have left etcd, those that only a foreign finalizer keeps, and duplicate
/// objects for another's machine. Any of these would otherwise block all workers indefinitely.
pub fn stable_count<'m>(machines: impl IntoIterator<Item = &'m TalosMachine>) -> usize {
    let duplicate = MachineReadyReason::DuplicateMachine;
    let is_second = |m: &TalosMachine| {
        m.identity().node_id.is_none() && m.condition(READY).is_some_and(|c| c.reason == duplicate)
    };
    let is_done = |m: &TalosMachine| leave_confirmed(m) || m.kept_by_others().is_some();
    let counts = |m: &&TalosMachine| counts_as_approved(m) && !is_done(m) && !is_second(m);
    machines.into_iter().filter(counts).count()
}

/// Counts the approved control planes for the removal of `target`. See [`Basis`] for which machines
/// are excluded.
pub fn count(machines: &FreshMachines, target: &str, basis: Basis<'_>) -> ApprovedControlPlanes {
    count_in(machines, target, basis)
}

fn count_in(machines: &[TalosMachine], target: &str, basis: Basis<'_>) -> ApprovedControlPlanes {
    let counts = |m: &&TalosMachine| counts_as_approved(m) && is_counted(m, target, basis);
    let names = machines.iter().filter(counts).map(name_of);
    let counted: Vec<_> = names.sorted().collect();
    let target_counts = counted.iter().any(|name| name == target);
    ApprovedControlPlanes {
        counted,
        target_counts,
    }
}

fn is_counted(machine: &TalosMachine, target: &str, basis: Basis<'_>) -> bool {
    let name = name_of(machine);
    match basis {
        // The live list overrides the record: every listed voter counts, even one that rejoined.
        Basis::UnderLock {
            voters: Some(voters),
        } => voters.contains(&name),
        // Without a list, assume that another machine that is being deleted is not a voter.
        // Undercounting is safe.
        Basis::Admission | Basis::UnderLock { voters: None } => {
            !recorded_as_no_voter(machine)
                && !leave_confirmed(machine)
                && (name == target || !machine.is_being_deleted())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{control_plane, with_joined_false};

    fn counted(all: &[TalosMachine], target: &str, basis: Basis<'_>) -> ApprovedControlPlanes {
        count_in(all, target, basis)
    }

    fn names(counted: &ApprovedControlPlanes) -> Vec<&str> {
        counted.names().iter().map(String::as_str).collect()
    }

    #[test]
    fn a_pending_machine_never_counts() {
        let mut pending = control_plane("cp-4");
        pending.spec.approved = false;
        let all = [control_plane("cp-1"), control_plane("cp-2"), pending];
        assert_eq!(
            names(&counted(&all, "cp-1", Basis::Admission)),
            ["cp-1", "cp-2"]
        );
    }

    #[test]
    fn finalizer_counts_regardless_of_spec_approved() {
        let mut machine = control_plane("cp-1");
        machine.spec.approved = false;
        machine.metadata.finalizers = Some(vec![ichor_api::names::MACHINE_FINALIZER.into()]);
        assert_eq!(names(&counted(&[machine], "x", Basis::Admission)), ["cp-1"]);
    }

    #[test]
    fn admission_excludes_terminating_machines_except_the_target() {
        let mut one = control_plane("cp-1");
        one.metadata.deletion_timestamp = Some(crate::testing::time());
        let all = [one, control_plane("cp-2"), control_plane("cp-3")];
        assert_eq!(
            names(&counted(&all, "cp-2", Basis::Admission)),
            ["cp-2", "cp-3"]
        );
        assert_eq!(counted(&all, "cp-1", Basis::Admission).n(), 3);
    }

    #[test]
    fn under_the_lock_only_listed_started_voters_count() {
        let voters: BTreeSet<String> = ["cp-1".to_owned(), "cp-3".to_owned()].into();
        let all = [
            with_joined_false(control_plane("cp-1"), "NeverVoter"),
            control_plane("cp-2"),
            control_plane("cp-3"),
        ];
        let counted = counted(
            &all,
            "cp-2",
            Basis::UnderLock {
                voters: Some(&voters),
            },
        );
        assert_eq!(names(&counted), ["cp-1", "cp-3"]);
        assert!(!counted.target_counts());
    }

    #[test]
    fn recorded_non_voter_does_not_count_at_admission() {
        let all = [
            with_joined_false(control_plane("cp-1"), "NeverVoter"),
            with_joined_false(control_plane("cp-2"), "NameTaken"),
        ];
        assert_eq!(names(&counted(&all, "cp-1", Basis::Admission)), ["cp-2"]);
    }

    #[test]
    fn stable_count_excludes_duplicate_and_removed_machines() {
        let mut second = control_plane("cp-4");
        let status = second.status.get_or_insert_default();
        ichor_api::common::set_condition(
            &mut status.conditions,
            READY,
            ConditionStatus::False,
            MachineReadyReason::DuplicateMachine.into(),
            "it is cp-1's",
            None,
            crate::testing::time().0,
        );
        let mut kept = control_plane("cp-5");
        kept.metadata.deletion_timestamp = Some(crate::testing::time());
        kept.metadata.finalizers = Some(vec!["foo.bar/y".to_owned()]);
        let all = [control_plane("cp-1"), second, kept];
        assert_eq!(stable_count(&all), 1);
    }
}
