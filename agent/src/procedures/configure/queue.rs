//! Compares the machines' configuration records, to find whom a patch waits for.

use std::collections::BTreeSet;

use ichor_api::TalosMachine;
use ichor_api::conditions::{ConfigurationReason as Reason, JOINING};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_machine_config::disruption::has_same_value;
use ichor_machine_config::{
    Change, Effect, Entry, ParsedPatch, RecordIndex, is_newer, is_of, on_record as entries, risk,
};
use ichor_rollout::{Machine, canary::Edit};

use super::report::{reported_reason, reports_held_change};

/// How many workers receive a change at the same time once another machine runs with it.
const AT_ONCE: usize = 5;

/// Whether each of `values` is in effect on one of `machines`. `has` looks for a value among the
/// applied entries of one machine.
fn are_proven<'m, V>(
    mut values: Vec<V>,
    machines: impl Iterator<Item = &'m TalosMachine>,
    has: impl Fn(&RecordIndex<'_>, &V) -> bool,
) -> bool {
    for machine in machines {
        if values.is_empty() {
            break;
        }
        let applied = entries(machine)
            .iter()
            .filter(|own| own.state == EntryState::Applied);
        let applied = RecordIndex::new(applied);
        values.retain(|value| !has(&applied, value));
    }
    values.is_empty()
}

/// Whether one of `machines` is healthy without `entry`. A removal leaves no entry, so only the record
/// of a recent change proves it.
fn is_removal_proven<'m>(
    entry: &Entry,
    mut machines: impl Iterator<Item = &'m TalosMachine>,
) -> bool {
    let title = entry.title();
    machines.any(|machine| {
        machine
            .recovery()
            .is_some_and(|record| record.entries.contains(&title))
            && !entries(machine).iter().any(|own| is_of(own, entry))
    })
}

/// A machine that joins or leaves neither delays a change nor proves it.
fn is_peer(other: &TalosMachine, machine: &TalosMachine) -> bool {
    !other.is_being_deleted()
        && other.condition(JOINING).is_none()
        && other.metadata.uid != machine.metadata.uid
}

/// The machine that has to finish before `machine` receives `changes`.
pub fn ahead<'m>(
    machine: &TalosMachine,
    changes: &[Change],
    patches: &[ParsedPatch],
    others: &[&'m TalosMachine],
) -> Option<&'m TalosMachine> {
    let (own, facts) = (entries(machine), Machine::reported(machine));
    // Two control planes never change at the same time, even with different entries.
    let begins = machine.is_control_plane() && !own.iter().any(ConfigurationEntry::is_open);
    let others = others.iter().copied().filter(|m| is_peer(m, machine));
    let own_open = RecordIndex::new(own.iter().filter(|own| own.is_open()));
    let changed: BTreeSet<_> = changes
        .iter()
        .map(|(entry, _)| (&entry.map, &entry.key))
        .collect();
    let is_changed = |theirs: &ConfigurationEntry| match theirs.version {
        Some(_) => changed.contains(&(&theirs.map, &theirs.key)),
        None => changes.iter().any(|(entry, _)| is_of(theirs, entry)),
    };
    let is_open = |other: &TalosMachine| {
        entries(other).iter().any(|theirs| {
            theirs.is_open()
                    && ((begins && other.is_control_plane()) || is_changed(theirs))
                    // If both have the entry, they are repaired in the order of their names.
                    && (other.metadata.name < machine.metadata.name
                        || own_open.matching(theirs).is_empty())
        })
    };
    let are_known = || {
        let others = others
            .clone()
            .filter(|m| Machine::reported(m).vouches_for(&facts));
        let values = changes
            .iter()
            .filter_map(|(entry, value)| Some((entry, value.as_ref()?)));
        are_proven(
            values.collect(),
            others.clone(),
            |applied, (entry, value)| applied.of(entry).any(|theirs| theirs.value == **value),
        ) && changes.iter().all(|(entry, value)| {
            value.is_some() || !facts.is_intact() || is_removal_proven(entry, others.clone())
        })
    };
    let refuses = |other: &&TalosMachine| {
        let shares = || {
            let all = ichor_machine_config::wanted(patches, other);
            changes.iter().any(|(entry, _)| all.contains_key(entry))
        };
        // A failed trial blocks only the values that were tried.
        let has_tried = || {
            entries(other)
                .iter()
                .any(|own| own.state == EntryState::Failed)
        };
        reported_reason(other) == Some(Reason::Refused)
            && !has_tried()
            && !reports_held_change(other)
            && !is_newer(entries(other))
            && shares()
    };
    let is_damaged = |other: &&TalosMachine| {
        let edits = changes.iter().filter_map(|(entry, _)| {
            let effect = risk(&entry.map, &entry.key, None).class.effect();
            // Staging has its own canaries, and does not delay other changes.
            (effect != Effect::AtBoot).then(|| Edit {
                title: entry.title(),
                is_gated: effect != Effect::Live,
                has_same_value: has_same_value(machine, other, entry),
            })
        });
        other.damage().is_some()
            && Machine::reported(other).withholds(&edits.collect::<Vec<_>>(), &facts)
    };
    let open: Vec<&TalosMachine> = others.clone().filter(|other| is_open(other)).collect();
    let ill = open
        .iter()
        .find(|other| reported_reason(other) == Some(Reason::NotWell));
    let several = !open.is_empty() && !machine.is_control_plane() && are_known();
    let most = if several { AT_ONCE } else { 1 };
    let full = open.get(most - 1);
    ill.or(full).copied().or_else(|| {
        others
            .clone()
            .find(|other| refuses(other) || is_damaged(other))
    })
}

/// Whether `machine` is the first of its role to run with one of `entries`.
pub fn is_canary(
    machine: &TalosMachine,
    entries: &[&ConfigurationEntry],
    all: &[&TalosMachine],
) -> bool {
    let facts = Machine::reported(machine);
    let others = all
        .iter()
        .copied()
        .filter(|m| is_peer(m, machine) && Machine::reported(m).vouches_for(&facts));
    let (removed, set): (Vec<&ConfigurationEntry>, Vec<_>) = entries
        .iter()
        .partition(|own| own.patch.is_empty() && facts.is_intact());
    removed
        .iter()
        .any(|own| !is_removal_proven(&Entry::of(own), others.clone()))
        || !are_proven(set, others, |applied, entry| {
            applied
                .matching(entry)
                .iter()
                .any(|theirs| theirs.value == entry.value)
        })
}
