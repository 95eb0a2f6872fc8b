//! Recognizes the change that an unhealthy machine needs in order to recover.
//!
//! A repair borrows the lock of a reboot for each of its calls, and only after the new boot. The Lease keeps naming the
//! reboot, so no other work can start.

use ichor_api::TalosMachine;
use ichor_api::conditions::MachineReadyReason;
use ichor_api::machine::{ConfigurationEntry, EntryState, TalosMachineStatus};
use ichor_machine_config::{Change, Effect, Plan, RecordIndex, Trial, on_record, repair, title};
use ichor_rollout::stored::{name_of, proven};
use ichor_rules::etcd::{Target, away};

use crate::engine::Pool;
use crate::engine::state::Slot;
use crate::probe::etcd::Observation;
use crate::runtime::settings::Settings;
use crate::runtime::time::{elapsed, stamp};

/// An operation that holds the cluster lock, and reboots or has rebooted the machine or a peer.
pub struct Lender {
    pub pool: Slot<Pool>,
    /// The boot that the operation has ended.
    pub left_boot: Option<String>,
    /// Otherwise, the operation may already be disrupting its next machine.
    pub awaits_machine: bool,
}

/// A correction of the settings that changed since the machine's last healthy boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    New,
    /// The request was lost or its trial was interrupted, so the correction is repeated.
    Interrupted,
    /// The trial has ended without fixing the machine. Only a recorded failure can be resumed.
    Reverted,
}

impl Repair {
    pub fn of(
        machine: &TalosMachine,
        changes: &[Change],
        plan: Option<&Plan>,
        settings: &Settings,
    ) -> Option<Self> {
        if !repair::is_stuck(machine, elapsed, settings.configuration_watch) {
            return None;
        }
        if !repair::corrections(machine, changes).is_empty() {
            return Some(Self::New);
        }
        let is_lost = plan.is_some_and(|plan| !plan.arrived) && repair::is_being_sent(machine);
        if is_lost || repair::is_interrupted(machine) {
            return Some(Self::Interrupted);
        }
        let has_ended = plan.is_some_and(|plan| plan.trial == Trial::None);
        (has_ended && machine.intent().is_none() && repair::was_tried(machine))
            .then_some(Self::Reverted)
    }
}

/// Why etcd cannot spare the machine's member, which a network trial could disconnect.
pub(super) fn quorum_risk(machine: &TalosMachine, etcd: &Observation) -> Option<String> {
    let member = match etcd.members() {
        Some(all) => Some(
            all.voters()
                .find(|m| m.machine == machine.metadata.name && m.healthy_voter())?,
        ),
        None if machine.ready_reason() == Some(MachineReadyReason::EtcdUnhealthy) => return None,
        None => None,
    };
    let target = Target {
        machine: name_of(machine),
        member_id: member.map(|member| member.listed.id),
        unhealthy_long: false,
    };
    let check = away(&etcd.live, target, true);
    (!check.passes()).then(|| format!("waiting to try new network settings: {check}"))
}

/// Adds the entries that `plan` makes permanent to `status.recovery.sinceHealthyBoot`.
pub(super) fn remember(
    machine: &TalosMachine,
    plan: &Plan,
    boot_id: &str,
    status: &mut TalosMachineStatus,
) {
    let recorded = RecordIndex::new(on_record(machine));
    let describe = |new: &ConfigurationEntry| {
        let old = recorded.matching(new).first().copied();
        let is_new = old.is_none_or(|old| (&old.value, &old.patch) != (&new.value, &new.patch));
        let is_sent = matches!(new.state, EntryState::Sending | EntryState::TakenBack);
        let author = old.filter(|_| new.patch.is_empty()).unwrap_or(new);
        (is_sent && (is_new || plan.trial == Trial::Runs))
            .then(|| (title(&new.map, &new.key), author.patch.clone()))
    };
    let entries: Vec<_> = plan.entries.iter().filter_map(describe).collect();
    // A trial lists nothing yet, but its edit is a correction too.
    if plan.effect == Effect::Tried || !entries.is_empty() {
        let record = status
            .recovery
            .get_or_insert_with(|| proven(machine, &stamp()));
        ichor_rollout::repair::remember(&mut record.since_healthy_boot, boot_id, entries);
    }
}
