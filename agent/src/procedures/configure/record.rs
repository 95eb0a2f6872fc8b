//! Facts that are written to a machine's status before the agent acts on them, so that a new leader
//! continues from the same point.

use ichor_api::conditions::IntentStep;
use ichor_api::config_record::{AwaitingBoot, HeldChange, LeftBehind};
use ichor_api::machine::{
    BootChange, BootFailure, ConfigurationEntry, EntryState, TalosMachineStatus,
};
use ichor_api::{TalosMachine, names};
use ichor_fleet::patch::outstanding;
use ichor_machine_config::{
    Change, Effect, ParsedPatch, Plan, RecordIndex, boot, due, is_of, on_record,
};

use ichor_text::printable;

use super::report::titles;

/// The configuration fields of a TalosMachine's status.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub entries: Vec<ConfigurationEntry>,
    pub pending: Vec<BootChange>,
    pub awaiting_boot: Option<Box<AwaitingBoot>>,
    pub held: Vec<HeldChange>,
    pub left_behind: Vec<LeftBehind>,
    pub failure: Option<BootFailure>,
    pub overwritten: Option<String>,
    pub awaits_trial: bool,
    pub is_trial_disturbed: bool,
}

/// A Warning Event to emit once the record is written.
pub(super) struct Warning {
    pub reason: &'static str,
    pub note: String,
}

impl Record {
    pub fn of(machine: &TalosMachine) -> Self {
        let status = machine.status.clone().unwrap_or_default();
        Self {
            entries: status.configuration,
            pending: status.pending_boot_changes,
            awaiting_boot: status.awaiting_boot,
            held: status.held_changes,
            left_behind: status.left_behind,
            failure: status.boot_failure,
            overwritten: status.overwritten_configuration,
            awaits_trial: machine.awaits_trial(),
            is_trial_disturbed: status.trial.is_some_and(|trial| trial.disturbed),
        }
    }

    pub fn store(&self, status: &mut TalosMachineStatus) {
        status.configuration.clone_from(&self.entries);
        status.pending_boot_changes.clone_from(&self.pending);
        status.awaiting_boot.clone_from(&self.awaiting_boot);
        status.held_changes.clone_from(&self.held);
        status.left_behind.clone_from(&self.left_behind);
        status.boot_failure.clone_from(&self.failure);
        status
            .overwritten_configuration
            .clone_from(&self.overwritten);
        if let Some(trial) = &mut status.trial {
            trial.disturbed = self.is_trial_disturbed;
        }
        if self.awaits_trial {
            status.trial.get_or_insert_default().waiting = true;
        }
    }

    /// Records that the boot `boot_id` has failed, which starts the revert.
    pub fn fail_boot(&mut self, boot_id: &str, cause: &str) -> Warning {
        let changes = boot::in_flight(&self.entries);
        let cause = ichor_api::common::one_line(&printable(cause), 300);
        let note = format!(
            "reverting {} because the machine was unhealthy after booting with the change: {cause}",
            titles(&changes)
        );
        self.failure = Some(BootFailure {
            changes,
            boot_id: boot_id.to_owned(),
            cause,
            operation: None,
            reverted: false,
        });
        Warning {
            reason: "BootReverted",
            note,
        }
    }

    /// Repeats the trials that have failed.
    pub fn retry_failed(&mut self) {
        for own in self
            .entries
            .iter_mut()
            .filter(|own| own.state == EntryState::Failed)
        {
            own.state = EntryState::Sending;
            self.awaits_trial = true;
        }
    }

    /// Follows a revert to its end, and forgets the failure once an administrator has resumed.
    pub fn advance_failure(&mut self, machine: &TalosMachine, boot_id: Option<&str>) {
        let Some(failure) = &mut self.failure else {
            return;
        };
        failure.reverted |= !self.entries.iter().any(boot::is_superseded);
        if failure.reverted && is_resumed(machine) {
            self.failure = None;
        } else if let (false, None, Some(boot_id)) = (failure.reverted, &failure.operation, boot_id)
        {
            // The machine may have booted with the failed values again.
            boot_id.clone_into(&mut failure.boot_id);
        }
    }
}

/// Whether an administrator has asked to retry the machine's failed boot-time change.
pub fn is_resumed(machine: &TalosMachine) -> bool {
    machine
        .boot_failure()
        .is_some_and(|failure| machine.annotation(names::RESUME) == Some(&failure.boot_id))
}

/// Whether an administrator has asked to repeat the machine's failed trial.
pub fn is_trial_resumed(machine: &TalosMachine) -> bool {
    machine
        .failed_trial()
        .is_some_and(|token| machine.annotation(names::RESUME) == Some(&token))
}

/// Whether a change has been sent to `machine`, which has not been confirmed healthy since.
pub fn is_in_progress(machine: &TalosMachine) -> bool {
    let intent = machine.intent();
    on_record(machine).iter().any(ConfigurationEntry::is_open)
        || machine.handover().is_some()
        || intent.is_some_and(|intent| intent.call() == IntentStep::Configure)
}

/// Whether `machine` is about to receive a change.
pub fn lacks(machine: &TalosMachine, patches: &[ParsedPatch], all: &[&TalosMachine]) -> bool {
    let recorded = on_record(machine);
    // A removal that has failed, or that has been sent, stays on record.
    let is_handled = |(entry, value): &Change| {
        value.is_none()
            && recorded.iter().any(|own| {
                is_of(own, entry)
                    && own.patch.is_empty()
                    && (own.state == EntryState::Failed || boot::is_verifying(own))
            })
    };
    !outstanding(&due(patches, machine, all), recorded, machine)
        .iter()
        .all(is_handled)
}

/// The record with the earlier changes that `plan` found in effect, and without its new ones.
pub(super) fn confirmed(recorded: &[ConfigurationEntry], plan: &Plan) -> Vec<ConfigurationEntry> {
    let planned = RecordIndex::new(&plan.entries);
    let entries = recorded
        .iter()
        .filter_map(|own| match planned.matching(own).first().copied() {
            Some(new) if own.is_open() && !new.is_open() => Some(new),
            None if own.is_open() => None,
            _ => Some(own),
        });
    entries.cloned().collect()
}

/// The planned entries with the value of `old`. An entry that is being reverted keeps its value.
pub(super) fn unchanged<'p>(
    planned: &'p RecordIndex<'_>,
    old: &'p ConfigurationEntry,
) -> impl Iterator<Item = &'p ConfigurationEntry> {
    let matching = planned.matching(old).iter().copied();
    matching.filter(|new| new.value == old.value && new.patch.is_empty() == old.patch.is_empty())
}

/// Whether `plan` closes an earlier change, which must pass its health check first. Any new change
/// closes a removal, except a trial that replaces the removed setting and has to restore the health.
pub(super) fn confirms(recorded: &[ConfigurationEntry], plan: &Plan) -> bool {
    let planned = RecordIndex::new(&plan.entries);
    recorded.iter().filter(|old| old.is_open()).any(|old| {
        let is_removed = old.patch.is_empty()
            && old.state != EntryState::Tried
            && planned.matching(old).is_empty();
        (is_removed && !is_replaced(old, plan))
            || unchanged(&planned, old).any(|new| new.state == EntryState::Applied)
    })
}

/// Whether `plan` tries another value from the patch of `removed`, or for the same component.
fn is_replaced(removed: &ConfigurationEntry, plan: &Plan) -> bool {
    let component = || removed.map.split('.').take(2);
    let author = removed.previous.as_ref().map(|previous| &previous.patch);
    let replaces = |new: &ConfigurationEntry| {
        new.is_open() && (author == Some(&new.patch) || new.map.split('.').take(2).eq(component()))
    };
    plan.effect == Effect::Tried && plan.entries.iter().any(replaces)
}

/// Whether the machine runs with a change that is not confirmed yet. A trial that waits is not one.
pub(super) fn has_unconfirmed(recorded: &[ConfigurationEntry], awaits_trial: bool) -> bool {
    recorded
        .iter()
        .any(|own| own.is_open() && (!awaits_trial || boot::is_verifying(own)))
}
