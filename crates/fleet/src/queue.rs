//! Compares the machines' configuration records, for `ichor_rollout::queue`.

use std::collections::BTreeSet;

use ichor_api::TalosMachine;
use ichor_api::conditions::{
    CONFIG_APPLIED, CONFIG_BLOCKED, ConfigurationReason as Reason, JOINING, READY,
};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_machine_config::disruption::has_same_value;
use ichor_machine_config::network::registries::can_explain;
use ichor_machine_config::{
    Change, Effect, Entry, ParsedPatch, RecordIndex, is_newer, is_of, on_record, repair, risk,
    wanted,
};
use ichor_rollout::queue::{Edit, Failure, Open, Peer};
use ichor_rollout::repair::awaits_repair;
use ichor_rollout::stored::name_of;
use ichor_rollout::{Machine, Wait};

/// The machine that has to finish before `machine` receives `changes`.
pub fn ahead<'m>(
    machine: &TalosMachine,
    changes: &[Change],
    patches: &[ParsedPatch],
    all: &[&'m TalosMachine],
) -> Option<&'m TalosMachine> {
    let facts = Machine::reported(machine);
    let begun = RecordIndex::new(open_entries(machine));
    let changed: BTreeSet<_> = changes.iter().map(|(e, _)| (&e.map, &e.key)).collect();
    let is_changed = |theirs: &ConfigurationEntry| match theirs.version {
        Some(_) => changed.contains(&(&theirs.map, &theirs.key)),
        None => changes.iter().any(|(entry, _)| is_of(theirs, entry)),
    };
    let repairs_etcd = repair::is_etcd_down(machine)
        && (repair::is_interrupted(machine) || !repair::corrections(machine, changes).is_empty());
    let peer = |other: &'m TalosMachine| {
        // If both have the entry, they are repaired in the order of their names.
        let is_first = other.metadata.name < machine.metadata.name;
        let mut open =
            open_entries(other).filter(|theirs| is_first || begun.matching(theirs).is_empty());
        let open = match open.next() {
            Some(first) if is_changed(first) || open.any(is_changed) => Open::Edited,
            Some(_) => Open::Unrelated,
            None => Open::None,
        };
        let is_healthy = other.is_control_plane() && other.is(READY);
        let is_on_trial = || open_entries(other).any(|entry| entry.state == EntryState::Tried);
        Peer {
            machine: Machine::reported(other),
            open: if repairs_etcd && awaits_repair(is_healthy, is_on_trial()) {
                Open::None
            } else {
                open
            },
            failure: failure(other),
            rejects_edits: rejects(other, changes, patches),
            edits: other
                .damage()
                .map_or_else(Vec::new, |_| edits(machine, other, changes)),
        }
    };
    let is_canary = || {
        // On any other machine, a removal may be the fix.
        let edits = changes
            .iter()
            .filter(|(_, value)| value.is_some() || facts.is_intact());
        let edits = edits.map(|change| (change, change.1.is_none().then(|| change.0.title())));
        let others = peers(machine, all).map(|other| {
            let applied = applied(other);
            let has = move |(entry, value): &&Change| match value {
                Some(value) => applied.of(entry).any(|theirs| theirs.value == *value),
                None => lacks(other, entry),
            };
            (Machine::reported(other), has)
        });
        facts.is_canary(edits.collect(), others)
    };
    // Most machines of a large cluster are idle.
    let has_begun = |m: &TalosMachine| open_entries(m).next().is_some();
    let is_busy = |m: &&TalosMachine| has_begun(m) || failure(m).is_some() || m.damage().is_some();
    let busy: Vec<_> = peers(machine, all).filter(is_busy).collect();
    let queue: Vec<_> = busy.iter().copied().map(peer).collect();
    Some(busy[facts.ahead(&queue, has_begun(machine), is_canary)?])
}

/// The wait of a machine that is queued behind `first`.
pub fn behind(first: &TalosMachine) -> Wait {
    Wait::Queue(name_of(first).to_owned(), failure(first))
}

/// Whether `machine` is the first of its role to run with one of `entries`.
pub fn is_canary(
    machine: &TalosMachine,
    entries: &[&ConfigurationEntry],
    all: &[&TalosMachine],
) -> bool {
    let facts = Machine::reported(machine);
    let removal = |entry: &ConfigurationEntry| {
        (entry.patch.is_empty() && facts.is_intact()).then(|| Entry::of(entry))
    };
    let edits = entries.iter().map(|&e| (e, removal(e).map(|e| e.title())));
    let others = peers(machine, all).map(|other| {
        let applied = applied(other);
        let has = move |new: &&ConfigurationEntry| match removal(new) {
            Some(entry) => lacks(other, &entry),
            None => applied.matching(new).iter().any(|e| e.value == new.value),
        };
        (Machine::reported(other), has)
    });
    facts.is_canary(edits.collect(), others)
}

/// A machine that joins or leaves neither delays a change nor proves it.
fn peers<'m>(
    machine: &TalosMachine,
    all: &[&'m TalosMachine],
) -> impl Iterator<Item = &'m TalosMachine> {
    all.iter().copied().filter(|other| {
        !other.is_being_deleted()
            && other.condition(JOINING).is_none()
            && other.metadata.uid != machine.metadata.uid
    })
}

fn open_entries(machine: &TalosMachine) -> impl Iterator<Item = &ConfigurationEntry> {
    on_record(machine).iter().filter(|entry| entry.is_open())
}

fn applied(machine: &TalosMachine) -> RecordIndex<'_> {
    let entries = on_record(machine).iter();
    RecordIndex::new(entries.filter(|entry| entry.state == EntryState::Applied))
}

fn lacks(machine: &TalosMachine, entry: &Entry) -> bool {
    !on_record(machine).iter().any(|old| is_of(old, entry))
}

fn edits(machine: &TalosMachine, damaged: &TalosMachine, changes: &[Change]) -> Vec<Edit> {
    let edits = changes.iter().filter_map(|(entry, _)| {
        let effect = risk(&entry.map, &entry.key, None).class.effect();
        let is_suspect = can_explain(damaged.damage()?, &entry.title());
        // Staging has separate canaries, and does not delay other changes.
        (is_suspect && effect != Effect::AtBoot).then(|| Edit {
            title: entry.title(),
            is_gated: effect != Effect::Live,
            has_same_value: has_same_value(machine, damaged, entry),
        })
    });
    edits.collect()
}

fn rejects(machine: &TalosMachine, changes: &[Change], patches: &[ParsedPatch]) -> bool {
    let recorded = on_record(machine);
    let shares = || {
        let wanted = wanted(patches, machine);
        changes.iter().any(|(entry, _)| wanted.contains_key(entry))
    };
    // A failed trial blocks only the values that were tried.
    failure(machine) == Some(Failure::Refused)
        && recorded.iter().all(|e| e.state != EntryState::Failed)
        && !reports_held_change(machine)
        && !is_newer(recorded)
        && shares()
}

fn failure(machine: &TalosMachine) -> Option<Failure> {
    match reported_reason(machine)? {
        Reason::NotWell => Some(Failure::Unhealthy),
        Reason::Reverted => Some(Failure::Reverted),
        Reason::Refused => Some(Failure::Refused),
        _ => None,
    }
}

/// The reason of the `ConfigApplied` condition.
pub fn reported_reason(machine: &TalosMachine) -> Option<Reason> {
    Reason::of(machine.condition(CONFIG_APPLIED)?.reason)
}

/// Whether the `ConfigApplied` condition describes one setting, not the machine as a whole.
pub fn reports_setting(machine: &TalosMachine) -> bool {
    let Some(applied) = machine.condition(CONFIG_APPLIED) else {
        return false;
    };
    let blocked = machine.condition(CONFIG_BLOCKED);
    match (Reason::of(applied.reason), blocked) {
        (Some(Reason::NeedsUpgrade | Reason::NeedsFile), _) => true,
        (_, Some(blocked)) => blocked.reason == applied.reason && !machine.is(CONFIG_BLOCKED),
        _ => false,
    }
}

/// Whether that setting is a held change. A failed or conflicting entry is reported before one.
pub fn reports_held_change(machine: &TalosMachine) -> bool {
    let mut states = on_record(machine).iter().map(|entry| entry.state);
    reports_setting(machine)
        && !states.any(|state| matches!(state, EntryState::Failed | EntryState::Conflict))
}
