//! Orders machines so that a change that breaks the first one does not reach a second.

use ichor_api::TalosMachine;
use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason as Reason};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_machine_config::{Change, Said, is_of, on_record as entries};

/// So many workers are given at a time what another machine runs with already.
const AT_ONCE: usize = 5;

/// What was last said of its configuration.
pub(crate) fn told(machine: &TalosMachine) -> Option<Reason> {
    Reason::parse(&machine.condition(CONFIG_APPLIED)?.reason)
}

fn is_in_effect(entry: &ConfigurationEntry) -> bool {
    entry.state == EntryState::Applied
}

/// Whether another machine than `machine` runs with `entry`.
pub(crate) fn runs_elsewhere(
    entry: &ConfigurationEntry,
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> bool {
    let has = |theirs: &ConfigurationEntry| {
        is_in_effect(theirs) && theirs.is_of(entry) && theirs.value == entry.value
    };
    let mut others = all
        .iter()
        .filter(|m| m.metadata.uid != machine.metadata.uid);
    others.any(|other| entries(other).iter().any(has))
}

/// The machine that comes before `machine`, which lacks `changes`; `others` are those of its cluster.
pub(crate) fn ahead<'m>(
    machine: &TalosMachine,
    changes: &[Change],
    patches: &[Said],
    others: &[&'m TalosMachine],
) -> Option<&'m TalosMachine> {
    let own = entries(machine);
    // Of control planes never a second one, whatever it is.
    let begins = machine.is_control_plane() && !own.iter().any(ConfigurationEntry::is_open);
    let others = others
        .iter()
        .copied()
        .filter(|other| !other.is_being_deleted() && other.metadata.uid != machine.metadata.uid);
    let is_open = |other: &TalosMachine| {
        entries(other).iter().any(|theirs| {
            // Of two that have it the first by name is mended first.
            let both = own.iter().any(|own| own.is_open() && own.is_of(theirs));
            theirs.is_open()
                && (!both || other.metadata.name < machine.metadata.name)
                && ((begins && other.is_control_plane())
                    || changes.iter().any(|(entry, _)| is_of(theirs, entry)))
        })
    };
    let is_known = |(entry, value): &Change| {
        let has = |theirs: &ConfigurationEntry| {
            is_in_effect(theirs) && is_of(theirs, entry) && Some(&theirs.value) == value.as_ref()
        };
        value.is_none() || others.clone().any(|other| entries(other).iter().any(has))
    };
    let refuses = |other: &&TalosMachine| {
        let shares = || {
            let all = ichor_machine_config::wanted(patches, other);
            changes.iter().any(|(entry, _)| all.contains_key(entry))
        };
        // Where it is told of a trial, only what was tried matters to others.
        let has_tried = || {
            entries(other)
                .iter()
                .any(|own| own.state == EntryState::Failed)
        };
        told(other) == Some(Reason::Refused) && !has_tried() && shares()
    };
    let open: Vec<&TalosMachine> = others.clone().filter(|other| is_open(other)).collect();
    let ill = open
        .iter()
        .find(|other| told(other) == Some(Reason::NotWell));
    let several = !machine.is_control_plane() && changes.iter().all(is_known);
    let most = if several { AT_ONCE } else { 1 };
    let full = open.get(most - 1);
    ill.or(full)
        .copied()
        .or_else(|| others.clone().find(refuses))
}
