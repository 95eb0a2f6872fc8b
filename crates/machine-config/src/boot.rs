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
#[cfg(test)]
mod tests;

use ichor_api::TalosMachine;
use ichor_api::machine::{BootChange, BootFailure, ConfigurationEntry, EntryState, PreviousValue};
use ichor_rules::unique::is_of_one_cluster;
use ichor_yaml_edit::File;

pub use self::canary::{Gated, Hold, Reboots, gate, hold, is_ready};
use super::plan::stands;
use super::settings::{Effect, SETTINGS, Setting};
use super::{Change, Entry, Said, Wanted, changes, meant, on_record, read_record, wanted};

/// Stands in for the owner of a previous value whose patch is no longer recorded.
const DELETED_PATCH: &str = "(deleted)";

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
        .any(|c| c.map == SETTINGS[entry.0].path && c.key == entry.1 && c.value == *value)
}

/// The boot-time changes in a record that are staged or being verified. Reverts do not count.
pub fn in_flight(recorded: &[ConfigurationEntry]) -> Vec<BootChange> {
    let changes = read_record(recorded)
        .into_iter()
        .filter_map(|(entry, own)| {
            let previous = own.previous.as_ref()?.value.as_deref();
            let previous = SETTINGS[entry.0].merged(own.before.as_deref(), previous);
            (own.state != EntryState::Conflict && meant(&entry, own) != previous).then(|| {
                BootChange {
                    map: own.map.clone(),
                    key: own.key.clone(),
                    value: (!own.patch.is_empty()).then(|| own.value.clone()),
                }
            })
        });
    changes.collect()
}

/// The record after the machine has started `boot` with the configuration `text`, if that differs
/// from `recorded`. Also adds `previous` to entries that an earlier release staged.
pub fn observe(
    recorded: &[ConfigurationEntry],
    text: &str,
    boot: &str,
) -> Option<Vec<ConfigurationEntry>> {
    let is_outdated = |own: &ConfigurationEntry| {
        own.boot_id
            .as_ref()
            .is_some_and(|id| id != boot || own.previous.is_none())
    };
    if !recorded.iter().any(is_outdated) {
        return None;
    }
    let file = File::read(text)?;
    let mut entries = recorded.to_vec();
    for own in entries.iter_mut().filter(|own| is_outdated(own)) {
        let entry = entry_of(&own.map, &own.key).filter(|_| own.state != EntryState::Conflict);
        let Some(entry) = entry else {
            (own.boot_id, own.previous) = (None, None);
            continue;
        };
        let setting = &SETTINGS[entry.0];
        let mut previous = own.previous.clone().unwrap_or_else(|| {
            let replaced = own.replaces.first().or(own.before.as_ref());
            running_value(setting, Some(own), replaced.map(String::as_str))
        });
        if own.boot_id.as_deref() != Some(boot) {
            let booted = stands(&file, &entry);
            previous.superseded =
                booted != setting.merged(own.before.as_deref(), previous.value.as_deref());
            // A change that was lost before the boot is staged again.
            own.boot_id = (booted != meant(&entry, own)).then(|| boot.to_owned());
            if own.boot_id.is_none() && own.state == EntryState::Staged {
                own.state = EntryState::Sending;
            }
        }
        own.previous = Some(previous);
    }
    Some(entries)
}

/// The boot failure of `machine`, while its patches still request all the changes that failed.
/// They failed together, so once one of them is edited the rest may work.
pub fn active_failure<'m>(patches: &[Said], machine: &'m TalosMachine) -> Option<&'m BootFailure> {
    let failure = machine.boot_failure()?;
    let wanted = wanted(patches, machine);
    let is_requested = |change| requested(&wanted, change).is_some();
    failure.changes.iter().all(is_requested).then_some(failure)
}

/// The machine, possibly `machine` itself, whose failed boot withholds a change from `machine`.
pub fn rejected_by<'m>(
    patches: &[Said],
    machine: &TalosMachine,
    all: &[&'m TalosMachine],
) -> Option<&'m TalosMachine> {
    failures(patches, machine, all)
        .into_iter()
        .find_map(|(failed, failure)| {
            let missing = changes(&wanted(patches, machine), on_record(machine));
            missing
                .iter()
                .any(|change| contains(&failure.changes, change))
                .then_some(failed)
        })
}

/// Whether `machine` would boot with a change that has already failed.
pub fn has_staged_failure(patches: &[Said], machine: &TalosMachine, all: &[&TalosMachine]) -> bool {
    let staged = in_flight(on_record(machine));
    let failures = failures(patches, machine, all);
    failures
        .iter()
        .flat_map(|(_, failure)| &failure.changes)
        .any(|change| staged.contains(change))
}

fn failures<'m>(
    patches: &[Said],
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
    patches: &[Said],
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> Wanted {
    let recorded = read_record(on_record(machine));
    for (_, failure) in failures(patches, machine, all) {
        for change in &failure.changes {
            if let Some(entry) = requested(&wanted, change) {
                withhold(&mut wanted, &entry, recorded.get(&entry).copied());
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
        for (entry, own) in recorded.iter().filter(|(_, own)| own.previous.is_some()) {
            withhold(&mut wanted, entry, Some(own));
        }
    }
    wanted
}

/// Whether changing `entry` in the configuration `file` has no effect until the next boot.
pub(super) fn takes_effect_at_boot(
    file: &File<'_>,
    entry: &Entry,
    recorded: Option<&ConfigurationEntry>,
    removes: bool,
) -> bool {
    let setting = &SETTINGS[entry.0];
    let module_name = |item: &str| {
        ichor_yaml_edit::item(item)["name"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let module = match setting.path {
        "KernelModuleConfig" => entry.1.clone(),
        "machine.kernel.modules" => module_name(&entry.1),
        _ => return setting.effect == Effect::AtBoot,
    };
    // A module that was never healthy is no value to revert to.
    if removes && recorded.is_some_and(ConfigurationEntry::is_open) {
        return false;
    }
    // Talos loads a new module immediately, but never reloads or unloads one.
    let listed = file
        .find(None)
        .map(|document| file.items(document, &["machine", "kernel", "modules"]));
    file.named("KernelModuleConfig", &module).is_some()
        || listed
            .iter()
            .flatten()
            .any(|item| module_name(item) == module)
}

/// The value `running` of an entry, as something to revert to.
pub(super) fn running_value(
    setting: &Setting,
    recorded: Option<&ConfigurationEntry>,
    running: Option<&str>,
) -> PreviousValue {
    let owned = recorded.zip(running).and_then(|(own, running)| {
        let patch = if own.patch.is_empty() {
            DELETED_PATCH
        } else {
            &own.patch
        };
        if running == setting.laid(own.before.as_deref(), &own.value) {
            Some((own.value.as_str(), patch))
        } else {
            (own.before.as_deref() != Some(running)).then_some((running, patch))
        }
    });
    PreviousValue {
        value: owned.map(|(value, _)| value.to_owned()),
        patch: owned.map_or("", |(_, patch)| patch).to_owned(),
        superseded: false,
    }
}

/// The last working value of an entry and its patch. `None` if no patch set it.
fn last_working(own: &ConfigurationEntry) -> Option<(&String, &String)> {
    match &own.previous {
        Some(previous) => Some((previous.value.as_ref()?, &previous.patch)),
        None => (!own.patch.is_empty()).then_some((&own.value, &own.patch)),
    }
}

fn withhold(wanted: &mut Wanted, entry: &Entry, recorded: Option<&ConfigurationEntry>) {
    match recorded.and_then(last_working) {
        Some((value, patch)) => wanted.insert(entry.clone(), (value.clone(), patch.clone())),
        None => wanted.remove(entry),
    };
}

/// The entry of `change`, if `wanted` asks for exactly that change.
fn requested(wanted: &Wanted, change: &BootChange) -> Option<Entry> {
    entry_of(&change.map, &change.key)
        .filter(|entry| wanted.get(entry).map(|(value, _)| value) == change.value.as_ref())
}

fn entry_of(map: &str, key: &str) -> Option<Entry> {
    let setting = SETTINGS.iter().position(|setting| setting.path == map)?;
    Some((setting, key.to_owned()))
}
