//! Tracks changes that take effect only when a machine boots.
//!
//! Such a change is proven only by running. Until then its entry keeps the last working value in
//! `previous`:
//!
//! | Phase | `bootID` | `previous.superseded` |
//! |---|---|---|
//! | Staged | the current boot | false |
//! | Booted, health being verified | absent | true |
//! | Revert staged | the current boot | true |

mod canary;
mod damage;
/// Whether `machine` waits for a canary that has already rebooted, so that none of `all` needs a reboot yet.
pub fn awaits_verdict<'m>(
    machine: &TalosMachine,
    mut all: impl Iterator<Item = &'m TalosMachine>,
) -> bool {
    let mut held = machine.held_changes().iter();
    held.any(|change| change.reason == HeldReason::AwaitsCanary)
        && !all.any(TalosMachine::waits_for_boot)
}

#[cfg(test)]
mod tests;

use ichor_api::TalosMachine;
use ichor_api::config_record::HeldReason;
use ichor_api::machine::{BootChange, BootFailure, ConfigurationEntry, EntryState};
use ichor_rules::unique::is_of_one_cluster;

pub use self::canary::{
    Gated, Hold, Reboots, gate, hold, is_only_pending, is_ready, is_recovering_from,
    is_sole_control_plane, reboot_command,
};
pub use self::damage::{StagedDamage, must_unstage, staged_damage};
use crate::config::Config;
use crate::record::codec::KeyError;
use crate::record::migrate::migrate;
use crate::record::slot::Store;
use crate::record::{owned_value, read_record};
use crate::wanted::{adds_layer_of, current, withhold};
use crate::{Change, Context, Entry, ParsedPatch, Wanted, changes, is_newer, on_record, wanted};

/// Whether the machine has booted with this change, and is not yet known to be healthy with it.
pub fn is_verifying(entry: &ConfigurationEntry) -> bool {
    entry.boot_id.is_none() && is_superseded(entry)
}

/// Whether the machine runs something other than the entry's last working value.
pub fn is_superseded(entry: &ConfigurationEntry) -> bool {
    entry.previous.as_ref().is_some_and(|p| p.superseded)
}

/// Whether `machine` still runs a boot-time change that made it unhealthy.
pub fn is_reverting(machine: &TalosMachine) -> bool {
    machine.boot_failure().is_some_and(|f| !f.reverted)
}

/// Whether `change` is one of `changes`.
pub fn contains(changes: &[BootChange], (entry, value): &Change) -> bool {
    changes
        .iter()
        .any(|c| c.map == entry.map && c.key == entry.key && c.value == *value)
}

/// The boot-time changes in a record that are staged or being verified. Reverts do not count.
pub fn in_flight(recorded: &[ConfigurationEntry]) -> Vec<BootChange> {
    let changing = recorded.iter().filter(|own| {
        own.state != EntryState::Conflict
            && own
                .previous
                .as_ref()
                .is_some_and(|previous| previous.value.as_deref() != owned_value(own))
    });
    changing.map(change_of).collect()
}

/// The change that sets the recorded value of `entry`, or removes it.
fn change_of(entry: &ConfigurationEntry) -> BootChange {
    BootChange {
        map: entry.map.clone(),
        key: entry.key.clone(),
        value: owned_value(entry).map(str::to_owned),
    }
}

/// The record after the machine has started `boot` with the configuration `text`, if that differs
/// from `recorded`. Also migrates the entries of earlier releases.
pub fn observe(
    context: &Context<'_>,
    recorded: &[ConfigurationEntry],
    text: &str,
    boot: &str,
) -> Option<Vec<ConfigurationEntry>> {
    let is_outdated = |own: &ConfigurationEntry| {
        own.boot_id
            .as_ref()
            .is_some_and(|id| id != boot || own.previous.is_none())
    };
    if is_newer(recorded)
        || !recorded
            .iter()
            .any(|own| own.version.is_none() || is_outdated(own))
    {
        return None;
    }
    let config = Config::parse(text)?;
    let store = Store::new(context, &config, recorded);
    let mut entries = migrate(&store, recorded);
    for own in entries
        .iter_mut()
        .filter(|own| own.version.is_some() && is_outdated(own))
    {
        if own.state == EntryState::Conflict
            || observe_entry(&store, own, boot) == Err(KeyError::Lost)
        {
            (own.boot_id, own.previous) = (None, None);
        }
    }
    (entries != recorded).then_some(entries)
}

fn observe_entry(
    store: &Store<'_>,
    own: &mut ConfigurationEntry,
    boot: &str,
) -> Result<(), KeyError> {
    let entry = Entry::of(own);
    let slot = store.slot(&entry, Some(own));
    if slot.is_secret && store.context.seal.is_none() {
        return Err(KeyError::Unavailable);
    }
    let booted = slot.actual();
    let original = slot.original(own, &booted)?;
    let mut previous = if let Some(previous) = &own.previous {
        previous.clone()
    } else {
        let running = own.replaces.first().or(own.before.as_ref());
        let running = slot.open(running.map(String::as_str))?;
        slot.previous(&original, &running, Some(&own.value), &own.patch)?
    };
    if own.boot_id.as_deref() != Some(boot) {
        previous.superseded = booted != slot.merged(&original, previous.value.as_deref())?;
        // A change that was lost before the boot is staged again.
        own.boot_id = (!slot.fulfills(own, &booted)).then(|| boot.to_owned());
        if own.boot_id.is_none() && own.state == EntryState::Staged {
            own.state = EntryState::Sending;
        }
    }
    own.previous = Some(previous);
    Ok(())
}

/// The boot failure of `machine`, while its patches still request all the changes that failed.
/// They failed together, so once one of them is edited the rest may work.
pub fn active_failure<'m>(
    patches: &[ParsedPatch],
    machine: &'m TalosMachine,
) -> Option<&'m BootFailure> {
    let failure = machine.boot_failure()?;
    let wanted = wanted(patches, machine);
    let is_requested = |change| requested(&wanted, change);
    failure.changes.iter().all(is_requested).then_some(failure)
}

/// The machine, possibly `machine` itself, whose failed boot withholds a change from `machine`.
pub fn rejected_by<'m>(
    patches: &[ParsedPatch],
    machine: &TalosMachine,
    all: &[&'m TalosMachine],
) -> Option<&'m TalosMachine> {
    failures(patches, machine, all)
        .into_iter()
        .find_map(|(failed, failure)| {
            let (wanted, recorded) = (wanted(patches, machine), on_record(machine));
            let record = read_record(recorded);
            let adds_part = |change: &BootChange| {
                let entry = Entry::new(&change.map, &change.key);
                adds_layer_of(&wanted, &record, &entry, change.value.as_deref())
            };
            let is_missing = changes(&wanted, recorded)
                .iter()
                .any(|change| contains(&failure.changes, change));
            (is_missing || failure.changes.iter().any(adds_part)).then_some(failed)
        })
}

/// Whether `machine` would boot with a change that has already failed.
pub fn has_staged_failure(
    patches: &[ParsedPatch],
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> bool {
    let staged = in_flight(on_record(machine));
    let failures = failures(patches, machine, all);
    failures
        .iter()
        .flat_map(|(_, failure)| &failure.changes)
        .any(|change| staged.contains(change))
}

fn failures<'m>(
    patches: &[ParsedPatch],
    machine: &TalosMachine,
    all: &[&'m TalosMachine],
) -> Vec<(&'m TalosMachine, &'m BootFailure)> {
    let cluster = all.iter().filter(|other| is_of_one_cluster(other, machine));
    cluster
        .filter_map(|other| Some((*other, active_failure(patches, other)?)))
        .collect()
}

/// Replaces failed boot-time changes in `wanted` by the last working values.
pub(super) fn constrain(
    mut wanted: Wanted,
    patches: &[ParsedPatch],
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> Wanted {
    let recorded = read_record(on_record(machine));
    for (_, failure) in failures(patches, machine, all) {
        for change in &failure.changes {
            let entry = Entry::new(&change.map, &change.key);
            if requested(&wanted, change)
                || adds_layer_of(&wanted, &recorded, &entry, change.value.as_deref())
            {
                withhold(&mut wanted, &entry, &recorded, last_working);
            }
        }
    }
    let revert = machine.boot_failure().filter(|failure| !failure.reverted);
    // Nothing else changes until the boot is verified or its revert is under way.
    if on_record(machine).iter().any(is_verifying) || revert.is_some_and(|f| f.operation.is_none())
    {
        let owned = recorded.iter().filter(|(_, own)| !own.patch.is_empty());
        wanted = owned
            .map(|(entry, own)| (entry.clone(), (own.value.clone(), own.patch.clone())))
            .collect();
    }
    if revert.is_some() {
        for (entry, _) in recorded.iter().filter(|(_, own)| own.previous.is_some()) {
            withhold(&mut wanted, entry, &recorded, last_working);
        }
    }
    wanted
}

/// The last working value of an entry and its patch. `None` if no patch set it.
pub(crate) fn last_working(own: &ConfigurationEntry) -> Option<(&String, &String)> {
    match &own.previous {
        Some(previous) => Some((previous.value.as_ref()?, &previous.patch)),
        None => current(own),
    }
}

/// Whether `wanted` asks for exactly `change`.
fn requested(wanted: &Wanted, change: &BootChange) -> bool {
    wanted
        .get(&Entry::new(&change.map, &change.key))
        .map(|(value, _)| value)
        == change.value.as_ref()
}
