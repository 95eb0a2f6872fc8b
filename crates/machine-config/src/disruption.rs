//! Which machines a configuration change is disrupting.

use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason::NotWell};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{TalosMachine, TalosOperation};
use ichor_rollout::stored::{staged, undoes};
use ichor_rollout::{Machine, Work};
use ichor_rules::membership::is_member;

use crate::Class;
use crate::record::{Record, read_record};
use crate::risk::{covers, table};
use crate::wanted::{current, withhold};
use crate::{Change, Effect, Entry, Wanted, boot, changes, is_held, is_of, on_record, risk::risk};

/// Whether the entry is on trial or is restarting a service. A staged entry is neither.
pub fn is_disruptive(own: &ConfigurationEntry) -> bool {
    let restarts =
        own.is_open() && (boot::is_verifying(own) || risk(&own.map, &own.key, None).restarts);
    own.state == EntryState::Tried || (own.boot_id.is_none() && restarts)
}

/// Whether a change of the field or document `map` restarts the API server.
pub fn restarts_api_server(map: &str) -> bool {
    covers(table::API_SERVER, map) && risk(map, "", None).restarts
}

/// Names what restarts for a change of the field or document `map`, if such a change restarts anything.
pub fn restarted(map: &str) -> &'static str {
    let named = table::RESTARTED
        .iter()
        .find(|(_, paths)| covers(paths, map));
    named.map_or("a service", |(name, _)| name)
}

/// Whether a change of the entry `key` in `map` can affect the machine's network.
pub fn affects_network(map: &str, key: &str) -> bool {
    matches!(
        risk(map, key, None).class,
        Class::Network | Class::Unclassified
    )
}

/// Whether a configuration change is disrupting `machine` now.
pub fn is_restarting(machine: &TalosMachine) -> bool {
    !machine.awaits_trial() && on_record(machine).iter().any(is_disruptive)
}

/// The machines that are recovering from a configuration change, or from one of `operations`.
pub fn disrupted<'m>(
    machines: impl IntoIterator<Item = &'m TalosMachine>,
    operations: &[&TalosOperation],
) -> Vec<&'m TalosMachine> {
    let is_disrupted = |machine: &&TalosMachine| {
        let reason = machine.condition(CONFIG_APPLIED).map(|c| c.reason);
        let work = || Machine::of(machine, None, operations.iter().copied()).work;
        let restarts = is_restarting(machine) && reason != Some(NotWell.into());
        is_member(machine) && (restarts || (!operations.is_empty() && work() == Work::AwaitsPods))
    };
    machines.into_iter().filter(is_disrupted).collect()
}

/// `wanted` without the new changes that take effect before a boot, which are normally sent first.
/// Live ones are withheld too, because they may have to be sent together with a trial.
pub fn only_boot_changes(wanted: &Wanted, machine: &TalosMachine) -> Wanted {
    without_new(wanted, machine, |change| precedes_boot(change, machine))
}

/// `wanted` without the new changes that would delay the undo of a damaging change, if there is
/// such an undo. They would be sent together with it, and so make it wait for the rollout's gates.
pub fn only_undo(wanted: &Wanted, machine: &TalosMachine) -> Option<Wanted> {
    machine.damage()?;
    let is_undo = |change: &Change| undoes(machine, [change.0.title()]);
    let recorded = read_record(on_record(machine));
    let can_start = |change: &Change| {
        let state = recorded.get(&change.0).map(|own| own.state);
        !matches!(state, Some(EntryState::Failed | EntryState::Conflict))
            && !is_held(machine, change)
    };
    let all = changes(wanted, on_record(machine))
        .into_iter()
        .filter(can_start);
    let (early, at_boot): (Vec<_>, Vec<_>) = all.partition(|change| precedes_boot(change, machine));
    let without_early = || {
        without_new(wanted, machine, |change| {
            !is_undo(change) && precedes_boot(change, machine)
        })
    };
    if early.iter().any(is_undo) {
        return Some(without_early());
    }
    let at_boot = at_boot
        .into_iter()
        .map(|(entry, _)| entry)
        .chain(staged(machine).map(Entry::of));
    let (undone, mut others): (Vec<_>, Vec<_>) =
        at_boot.partition(|entry| undoes(machine, [entry.title()]));
    others.retain(can_wait);
    let gated: Vec<_> = early
        .into_iter()
        .map(|(entry, _)| entry)
        .filter(can_wait)
        .collect();
    // The values of one patch may be valid only together.
    let joint: Vec<_> = undone
        .iter()
        .flat_map(|entry| authors(entry, wanted, &recorded))
        .collect();
    let mut unrelated = others
        .iter()
        .chain(&gated)
        .flat_map(|entry| authors(entry, wanted, &recorded));
    if undone.is_empty() || unrelated.any(|patch| joint.contains(&patch)) {
        return None;
    }
    let mut rest = if gated.is_empty() {
        wanted.clone()
    } else {
        without_early()
    };
    for entry in &others {
        withhold(&mut rest, entry, &recorded, boot::last_working);
    }
    Some(rest)
}

/// Whether a change of `entry` can wait for a gate or a reboot.
fn can_wait(entry: &Entry) -> bool {
    let risk = risk(&entry.map, &entry.key, None);
    risk.restarts || risk.class.effect() != Effect::Live
}

/// The patches that set `entry`, or that set it before its current change.
pub(crate) fn authors<'a>(
    entry: &Entry,
    wanted: &'a Wanted,
    recorded: &'a Record<'_>,
) -> Vec<&'a String> {
    let own = recorded.get(entry);
    let patches = [
        wanted.get(entry).map(|(_, patch)| patch),
        own.map(|own| &own.patch),
        own.and_then(|own| Some(&own.previous.as_ref()?.patch)),
    ];
    patches
        .into_iter()
        .flatten()
        .filter(|patch| !patch.is_empty())
        .collect()
}

/// Whether patches have given both machines the same value of `entry`, or none.
pub fn has_same_value(first: &TalosMachine, second: &TalosMachine, entry: &Entry) -> bool {
    let is_set = |own: &&ConfigurationEntry| !own.patch.is_empty() && is_of(own, entry);
    let value = |machine| on_record(machine).iter().find(is_set).map(|own| &own.value);
    value(first) == value(second)
}

/// Whether `change` takes effect without a reboot.
pub fn precedes_boot(change: &Change, machine: &TalosMachine) -> bool {
    risk(&change.0.map, &change.0.key, None).class.effect() != Effect::AtBoot
        && !boot::contains(machine.pending_boot_changes(), change)
}

/// `wanted` without the selected changes, unless they have begun.
pub(crate) fn without_new(
    wanted: &Wanted,
    machine: &TalosMachine,
    which: impl Fn(&Change) -> bool,
) -> Wanted {
    let (mut rest, recorded) = (wanted.clone(), read_record(on_record(machine)));
    for change in changes(wanted, on_record(machine)) {
        let own = recorded.get(&change.0);
        if own.is_none_or(|own| own.state == EntryState::Applied) && which(&change) {
            withhold(&mut rest, &change.0, &recorded, current);
        }
    }
    rest
}
