//! Merges TalosConfigPatches and compares them with a machine's record, `status.configuration`.
//!
//! Ichor owns only the entries that patches set. The record keeps each entry's original value, which
//! is restored when no patch sets the entry any more.

pub mod boot;
mod documents;
mod entries;
mod etcd_arguments;
pub mod patch_text;
mod plan;
mod sealed;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ichor_api::common::{find_condition, one_line};
use ichor_api::conditions::{PatchReason, READY};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_rules::text::printable;
use ichor_rules::unique::is_of_one_cluster;

pub use self::entries::{Entries, Entry, entries, patch, read, wait_for_boot};
pub use self::plan::{Plan, Trial, is_in_between, plan};
pub use self::sealed::{Seal, hidden, is_sealed, is_secret, revealed, secrets, undecryptable};
pub use self::settings::Effect;
use self::settings::SETTINGS;
use crate::patch_text::PatchError;

/// A patch, and what it sets.
#[derive(Debug)]
pub struct Said {
    /// The patch.
    pub patch: TalosConfigPatch,
    /// What it sets, or why it sets nothing.
    pub entries: Result<Entries, PatchError>,
}

impl Said {
    /// Reads `patch`. What stands in a Secret only the agent reads: for others it says what it said before.
    pub fn by(patch: TalosConfigPatch) -> Self {
        let entries = match patch.spec.patch_from {
            _ if is_dormant(&patch) => Err(PatchError::Dormant),
            None => entries(&patch.spec.patch),
            Some(_) => Err(PatchError::Secret(
                "the patch is stored in a Secret, which only the agent reads".to_owned(),
            )),
        };
        Self { patch, entries }
    }

    /// Whether it is meant for `machine`.
    pub fn reaches(&self, machine: &TalosMachine) -> bool {
        self.patch.metadata.namespace == machine.metadata.namespace
            && self.patch.spec.cluster_ref == machine.spec.cluster_ref
            && self.patch.spec.target.includes(machine)
    }

    /// Whether it has a part in `entry`, which `patch` says last: a document is laid together of all.
    pub fn says(&self, entry: &Entry, patch: &str) -> bool {
        let has_it = || {
            let own = self.entries.as_ref();
            own.is_ok_and(|own| own.contains_key(entry))
        };
        self.patch.metadata.name.as_deref() == Some(patch)
            || (SETTINGS[entry.0].is_document() && has_it())
    }
}

/// Whether an earlier release promised not to apply `patch`, and its spec is unchanged since.
pub fn is_dormant(patch: &TalosConfigPatch) -> bool {
    let status = patch.status.as_ref();
    let ready = status.and_then(|status| find_condition(&status.conditions, READY));
    ready.is_some_and(|ready| {
        ready.reason == PatchReason::NotActedOn.as_str()
            && (ready.observed_generation.is_none()
                || ready.observed_generation == patch.metadata.generation)
    })
}

/// What a machine is to have: the value of each entry, and the patch that says it.
pub type Wanted = BTreeMap<Entry, (String, String)>;

/// What its patches say together: a higher priority counts, then the later name. One that cannot be
/// used says what it said before.
pub fn wanted(patches: &[Said], machine: &TalosMachine) -> Wanted {
    let mut patches: Vec<&Said> = patches
        .iter()
        .filter(|said| said.reaches(machine))
        .collect();
    patches.sort_by_key(|said| (said.patch.spec.priority, &said.patch.metadata.name));
    let recorded = on_record(machine);
    let mut all = Wanted::new();
    for said in &patches {
        let name = said.patch.metadata.name.clone().unwrap_or_default();
        let mut set = |entry: &Entry, value: &str| {
            let setting = &SETTINGS[entry.0];
            if setting.is_of(machine.spec.role) {
                let below = all.get(entry).map(|(value, _)| value.as_str());
                let value = setting.laid(below, value);
                all.insert(entry.clone(), (value, name.clone()));
            }
        };
        match &said.entries {
            Ok(entries) => entries.iter().for_each(|(entry, value)| set(entry, value)),
            Err(_) => {
                for (entry, old) in read_record(recorded) {
                    let is_whole =
                        !old.is_document() || is_sealed(&old.value) || is_dormant(&said.patch);
                    if is_whole && name == old.patch {
                        set(&entry, &old.value);
                    }
                }
            }
        }
    }
    // Of a document it may have said a part: the whole stays as it is until it can be used.
    let mut broken = patches.iter().filter(|said| {
        said.entries.is_err() && said.patch.spec.patch_from.is_none() && !is_dormant(&said.patch)
    });
    if let Some(broken) = broken.next() {
        let name = broken.patch.metadata.name.clone().unwrap_or_default();
        for (entry, old) in read_record(recorded) {
            let now = all.get(&entry).map(|(value, _)| value);
            // What a machine was never seen to be well with can still be changed and taken back.
            let is_held =
                old.is_document() && old.state == EntryState::Applied && !is_sealed(&old.value);
            if is_held && now != Some(&old.value) {
                all.insert(entry, (old.value.clone(), name.clone()));
            }
        }
    }
    all
}

/// The values that `machine` should have now: its patches, without changes that have failed on one
/// of `others`, and without any change while a boot is being verified or reverted.
pub fn due(patches: &[Said], machine: &TalosMachine, others: &[&TalosMachine]) -> Wanted {
    let wanted = without_failed_trials(patches, machine, others);
    boot::constrain(wanted, patches, machine, others)
}

fn without_failed_trials(
    patches: &[Said],
    machine: &TalosMachine,
    others: &[&TalosMachine],
) -> Wanted {
    let mut all = wanted(patches, machine);
    let own = on_record(machine);
    if changes(&all, own).is_empty() {
        return all;
    }
    let own = read_record(own);
    for other in others {
        let mut failed = read_record(on_record(other));
        failed.retain(|_, theirs| theirs.state == EntryState::Failed);
        let is_itself = other.metadata.uid == machine.metadata.uid;
        if failed.is_empty() || is_itself || !is_of_one_cluster(other, machine) {
            continue;
        }
        // What failed was tried together: where some of it changes, the rest may be good.
        let said = wanted(patches, other);
        let mut each = failed.iter();
        if !each.all(|(entry, theirs)| is_still_wanted(&said, entry, theirs)) {
            continue;
        }
        for (entry, theirs) in failed {
            if !is_still_wanted(&all, &entry, theirs) {
                continue;
            }
            match own.get(&entry).filter(|old| !old.patch.is_empty()) {
                Some(old) => all.insert(entry, (old.value.clone(), old.patch.clone())),
                None => all.remove(&entry),
            };
        }
    }
    all
}

/// What is on record of `machine`.
pub fn on_record(machine: &TalosMachine) -> &[ConfigurationEntry] {
    let status = machine.status.as_ref();
    status.map_or(&[], |status| &status.configuration)
}

fn read_record(recorded: &[ConfigurationEntry]) -> BTreeMap<Entry, &ConfigurationEntry> {
    let read = recorded.iter().filter_map(|entry| {
        let map = SETTINGS
            .iter()
            .position(|setting| setting.path == entry.map)?;
        Some(((map, entry.key.clone()), entry))
    });
    read.collect()
}

/// How an entry is called: `machine.sysctls[vm.swappiness]`, `LinkConfig eth0`.
pub fn title(map: &str, key: &str) -> String {
    let key = one_line(&printable(key), 200);
    match (map.contains('.'), key.as_str()) {
        (true, _) => format!("{map}[{key}]"),
        (false, "") => map.to_owned(),
        (false, _) => format!("{map} {key}"),
    }
}

/// What stands on a machine for an entry once it has what is on record of it.
fn meant((setting, _): &Entry, own: &ConfigurationEntry) -> Option<String> {
    if own.patch.is_empty() {
        return own.before.clone();
    }
    Some(SETTINGS[*setting].laid(own.before.as_deref(), &own.value))
}

/// Whether patches still say what is on record: its value, or none.
fn is_still_wanted(wanted: &Wanted, entry: &Entry, own: &ConfigurationEntry) -> bool {
    let value = (!own.patch.is_empty()).then_some(&own.value);
    wanted.get(entry).map(|(value, _)| value) == value
}

/// Whether `recorded` is the record of `entry`.
pub fn is_of(recorded: &ConfigurationEntry, (map, key): &Entry) -> bool {
    recorded.key == *key && recorded.map == SETTINGS[*map].path
}

/// An entry that changes, and its new value; none: what stood there before comes back.
pub type Change = (Entry, Option<String>);

/// What is `wanted` and not on record, or on record and not wanted any more.
pub fn changes(wanted: &Wanted, recorded: &[ConfigurationEntry]) -> Vec<Change> {
    let recorded = read_record(recorded);
    let is_new = |(entry, (value, patch)): &(&Entry, &(String, String))| {
        let old = recorded.get(*entry);
        old.is_none_or(|old| old.value != *value || old.patch != *patch)
    };
    let new = wanted.iter().filter(is_new);
    let new = new.map(|(entry, (value, _))| (entry.clone(), Some(value.clone())));
    // What only waits for the next boot is gone already.
    let gone = recorded.iter().filter(|(entry, old)| {
        !wanted.contains_key(*entry) && (old.state != EntryState::TakenBack || old.is_open())
    });
    new.chain(gone.map(|(entry, _)| (entry.clone(), None)))
        .collect()
}

/// Where a machine does not have what its patches say.
#[derive(Debug)]
pub struct Difference {
    /// The entry's name.
    pub title: String,
    /// What the patches say; none: they do not name it any more.
    pub wanted: Option<String>,
    /// `Conflict`: changed outside Ichor. `Failed`: the value made the machine unhealthy.
    /// `Staged`: the value needs a reboot. In any other state, the change is pending.
    pub state: EntryState,
    /// What they have set.
    pub found: Option<String>,
}

/// All of them, as far as the machine's record tells, but for what has failed on one of `others`.
pub fn differences(
    patches: &[Said],
    machine: &TalosMachine,
    others: &[&TalosMachine],
) -> Vec<Difference> {
    let recorded = on_record(machine);
    let changes = changes(&due(patches, machine, others), recorded);
    let told = recorded.iter().filter(|own| {
        let changes = changes.iter().any(|(entry, _)| is_of(own, entry));
        own.state == EntryState::Conflict || (own.state != EntryState::Applied && !changes)
    });
    let told = told.map(|own| Difference {
        title: title(&own.map, &own.key),
        wanted: Some(own.value.clone()).filter(|_| !own.patch.is_empty()),
        state: match own.state {
            EntryState::TakenBack if !own.is_open() => EntryState::Staged,
            state => state,
        },
        found: own.found.clone(),
    });
    let new = changes
        .iter()
        .map(|change @ ((setting, key), wanted)| Difference {
            title: title(SETTINGS[*setting].path, key),
            wanted: wanted.clone(),
            state: if boot::contains(machine.pending_boot_changes(), change) {
                EntryState::Staged
            } else {
                EntryState::Sending
            },
            found: None,
        });
    let failure = boot::active_failure(patches, machine);
    let reverted = failure.iter().flat_map(|failure| &failure.changes);
    let reverted = reverted.map(|change| Difference {
        title: title(&change.map, &change.key),
        wanted: change.value.clone(),
        state: EntryState::Failed,
        found: None,
    });
    told.chain(new).chain(reverted).collect()
}
