//! Combines the patches of a machine, and compares the result with its record.

use std::collections::BTreeMap;
use std::sync::Arc;

use ichor_api::machine::{ConfigurationEntry, EntryState, MachineRole};
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_rules::unique::is_of_one_cluster;
use serde_json::json;

use crate::config::Config;
use crate::forms::{Placed, order_deletions};
use crate::network::registries;
use crate::patch_text::PatchError;
use crate::record::codec::{self, Layer};
use crate::record::{Record, owned_value, read_record};
use crate::{
    Consent, Entries, Entry, Seal, boot, entries, is_of, is_sealed, on_record, shown, title,
};

/// A patch and its parsed entries.
#[derive(Debug)]
pub struct ParsedPatch {
    /// The patch.
    pub patch: TalosConfigPatch,
    /// The entries that the patch sets, or why it is unusable.
    pub entries: Result<Entries, PatchError>,
}

impl ParsedPatch {
    /// Parses `patch`. A patch in a Secret counts as unusable, so it keeps its recorded values.
    pub fn new(patch: TalosConfigPatch) -> Self {
        let entries = match (dormancy(&patch), &patch.spec.patch_from) {
            (Some(why), _) => Err(why),
            (None, None) => entries(&patch.spec.patch, &Consent::of(&patch.spec)),
            (None, Some(_)) => Err(PatchError::Secret(
                "the patch is stored in a Secret, which only the agent reads".to_owned(),
            )),
        };
        Self { patch, entries }
    }

    /// Whether the patch targets `machine`.
    pub fn reaches(&self, machine: &TalosMachine) -> bool {
        self.patch.metadata.namespace == machine.metadata.namespace
            && self.patch.spec.cluster_ref == machine.spec.cluster_ref
            && self.patch.spec.target.includes(machine)
    }

    /// Whether the wanted or recorded `value` of `entry` includes what this patch sets.
    pub fn contributes(&self, entry: &Entry, value: &str) -> bool {
        self.entries
            .as_ref()
            .is_ok_and(|entries| entries.contains_key(entry) || entry.is_container())
            && codec::layers(value, "")
                .iter()
                .any(|layer| self.sets(entry, layer))
    }

    /// Whether `own`, an entry in the record of `machine`, has a value that this patch no longer
    /// sets there.
    pub fn has_dropped(&self, own: &ConfigurationEntry, machine: &TalosMachine) -> bool {
        let Ok(entries) = &self.entries else {
            return false;
        };
        let is_dropped = |layer: &Layer| {
            let entry = layer.entry(&Entry::of(own));
            let is_set = entries.contains_key(&entry) || entries.implied.contains(&entry);
            layer.patch == self.name() && !(is_set && self.reaches(machine))
        };
        // Most entries belong to other patches, and need not be decoded.
        (own.patch == self.name() || (!own.patch.is_empty() && own.value.contains(self.name())))
            && codec::layers(&own.value, &own.patch).iter().any(is_dropped)
    }

    pub(crate) fn sets(&self, entry: &Entry, layer: &Layer) -> bool {
        let mut parts = self.entries.iter().flat_map(|entries| &entries.parts);
        parts.any(|part| part.value == layer.value && part.entry == layer.entry(entry))
    }

    pub(crate) fn name(&self) -> &str {
        self.patch.metadata.name.as_deref().unwrap_or_default()
    }
}

/// Why `patch` sets nothing until its spec changes, if the migration has made the patch inactive.
pub fn dormancy(patch: &TalosConfigPatch) -> Option<PatchError> {
    Some(if patch.inactive()?.never_applied {
        PatchError::Dormant
    } else {
        PatchError::RejectedEarlier
    })
}

/// The value that patches set for each entry, in its recorded form, and the last of these patches.
pub type Wanted = BTreeMap<Entry, (String, String)>;

/// The wanted value that decides `entry`: its own, or that of a deleted section above it.
pub fn governing<'w>(
    wanted: &'w Wanted,
    entry: &Entry,
) -> Option<(&'w Entry, &'w (String, String))> {
    wanted
        .get_key_value(entry)
        .or_else(|| wanted.iter().find(|(section, _)| section.contains(entry)))
}

/// Adds the values that `peer` runs where `values` has none, because the patches' current value is
/// unproven or held. Only patches that also target `machine` count.
pub fn inherit(
    values: &mut Wanted,
    patches: &[ParsedPatch],
    machine: &TalosMachine,
    peer: &TalosMachine,
) {
    let (wanted, patches) = (wanted(patches, machine), reaching(patches, machine));
    let running = on_record(peer).iter().filter(|own| {
        let is_staged = own.state == EntryState::Staged && own.previous.is_some();
        (own.state == EntryState::Applied || is_staged)
            && own.version.is_some()
            && !crate::is_unproven(peer, own)
    });
    for own in running {
        let Some((value, patch)) = boot::last_working(own) else {
            continue;
        };
        let entry = Entry::of(own);
        let is_author = |name: &str| patches.iter().any(|said| said.name() == name);
        let is_requested = wanted.contains_key(&entry)
            && codec::layers(value, patch)
                .iter()
                .all(|layer| is_author(&layer.patch));
        let overlaps =
            |other: &Entry| *other == entry || other.contains(&entry) || entry.contains(other);
        if is_requested && !values.keys().any(overlaps) {
            values.insert(entry, (value.clone(), patch.clone()));
        }
    }
}

/// The patches of `machine` in merge order: by priority, then by name.
pub(crate) fn reaching<'p>(
    patches: &'p [ParsedPatch],
    machine: &TalosMachine,
) -> Vec<&'p ParsedPatch> {
    let mut patches: Vec<_> = patches
        .iter()
        .filter(|said| said.reaches(machine))
        .collect();
    patches.sort_by_key(|said| (said.patch.spec.priority, said.name()));
    patches
}

/// `config` after Talos has merged the selected entries of `patches` into it, one after another.
/// Values that cannot be decrypted are left out.
pub(crate) fn patched<'p>(
    mut config: Config,
    patches: impl Iterator<Item = &'p ParsedPatch>,
    machine: &TalosMachine,
    seal: Option<&dyn Seal>,
    select: fn(&str) -> bool,
) -> Config {
    let applies = |entry: &Entry| select(&entry.map) && entry.applies_to(machine.spec.role);
    for entries in patches.flat_map(|parsed| &parsed.entries) {
        for part in entries.parts.iter().filter(|part| applies(&part.entry)) {
            if let Ok(text) = codec::open(&part.value, seal) {
                config.merge(&part.entry, &text);
            }
        }
        for document in entries.implied.iter().filter(|entry| applies(entry)) {
            if entries.replaces_fields_by(document, machine.spec.role) {
                config.set(document, config.get(document).or(Some(json!({}))));
            }
        }
    }
    config
}

/// Computes [`wanted`] once for all machines that have the same role and patches.
pub struct SharedWanted<'p> {
    patches: &'p [ParsedPatch],
    known: Vec<(MachineRole, Vec<bool>, Arc<Wanted>)>,
}

impl<'p> SharedWanted<'p> {
    /// Starts without results.
    pub fn new(patches: &'p [ParsedPatch]) -> Self {
        Self {
            patches,
            known: Vec::new(),
        }
    }

    /// The result of [`wanted`] for `machine`.
    pub fn of(&mut self, machine: &TalosMachine) -> Arc<Wanted> {
        let (role, patches) = (machine.spec.role, self.patches);
        let reached: Vec<_> = patches.iter().map(|said| said.reaches(machine)).collect();
        let mut known = self.known.iter();
        if let Some((.., wanted)) = known.find(|known| known.0 == role && known.1 == reached) {
            return Arc::clone(wanted);
        }
        let wanted = Arc::new(wanted(patches, machine));
        // The values of an unusable patch come from the machine's own record.
        let mut both = patches.iter().zip(&reached);
        if both.all(|(said, is_reached)| !is_reached || said.entries.is_ok()) {
            self.known.push((role, reached, Arc::clone(&wanted)));
        }
        wanted
    }
}

/// Combines the patches of `machine`. An unusable patch keeps its recorded values.
pub fn wanted(patches: &[ParsedPatch], machine: &TalosMachine) -> Wanted {
    let patches = reaching(patches, machine);
    let mut layers: Vec<Placed> = Vec::new();
    let replaces_section = |document: &Entry| {
        let mut all = patches.iter().flat_map(|said| &said.entries);
        all.any(|entries| entries.replaces_fields_by(document, machine.spec.role))
    };
    for said in &patches {
        if let Ok(entries) = &said.entries {
            for document in &entries.implied {
                if replaces_section(document)
                    || layers
                        .iter()
                        .any(|(entry, layer, _)| entry == document && layer.value == codec::ABSENT)
                {
                    layers.push((document.clone(), Layer::new(said.name(), "{}"), None));
                }
            }
            let parts = entries
                .parts
                .iter()
                .filter(|part| part.entry.applies_to(machine.spec.role));
            for part in parts {
                let layer = Layer::new(said.name(), &part.value);
                layers.push((part.entry.clone(), layer, Some(part.form())));
            }
            continue;
        }
        for old in on_record(machine)
            .iter()
            .filter(|old| !old.patch.is_empty())
        {
            // The first record format does not tell which patches a document was merged from.
            let may_be_own = old.version.is_none()
                && old.is_document()
                && old.state == EntryState::Applied
                && !is_sealed(&old.value)
                && said.patch.spec.patch_from.is_none()
                && !matches!(said.entries, Err(PatchError::Dormant));
            let is_explained = || {
                patches
                    .iter()
                    .any(|other| other.contributes(&Entry::of(old), &old.value))
            };
            // That format also had an entry for each list item, with the item as its key.
            let item = (Entry::of(old).key != old.key)
                .then(|| serde_json::json!([ichor_yaml_edit::item(&old.key)]).to_string());
            for layer in codec::layers(item.as_ref().unwrap_or(&old.value), &old.patch) {
                if layer.patch == said.name() || (may_be_own && !is_explained()) {
                    let kept = Layer::new(said.name(), &layer.value);
                    layers.push((layer.entry(&Entry::of(old)), kept, None));
                }
            }
        }
    }
    order_deletions(&mut layers);
    // A deleted section absorbs the entries below it.
    let deleted: Vec<_> = layers
        .iter()
        .map(|(entry, ..)| entry)
        .filter(|entry| entry.is_container())
        .cloned()
        .collect();
    let mut all: BTreeMap<Entry, Vec<Layer>> = BTreeMap::new();
    for (mut entry, mut layer, _) in layers {
        if let Some(section) = deleted
            .iter()
            .filter(|section| section.contains(&entry))
            .min()
        {
            layer.at = Some((entry.map, entry.key));
            entry = section.clone();
        }
        let overrides = layer.at.is_none() && codec::overrides(&entry, &layer.value);
        let stack = all.entry(entry).or_insert_with(|| Vec::with_capacity(1));
        if overrides {
            stack.clear();
        }
        stack.push(layer);
    }
    all.into_iter()
        .map(|(entry, stack)| (entry, codec::join(stack)))
        .collect()
}

/// The values that `machine` should have now: its patches, without changes that have failed on one
/// of `others`, and without any change while a boot is being verified or reverted.
pub fn due(patches: &[ParsedPatch], machine: &TalosMachine, others: &[&TalosMachine]) -> Wanted {
    let mut wanted = without_failed_trials(patches, machine, others);
    withhold_lost_pulls(&mut wanted, machine, others);
    boot::constrain(wanted, patches, machine, others)
}

/// Withholds new registry settings while one of `others` cannot pull images with them. Otherwise all
/// other changes of `machine` would queue behind them.
fn withhold_lost_pulls(wanted: &mut Wanted, machine: &TalosMachine, others: &[&TalosMachine]) {
    let damaged = others
        .iter()
        .filter(|other| is_of_one_cluster(other, machine));
    let records = damaged
        .filter_map(|other| other.damage())
        .filter(|record| !record.skipped);
    let records = records.filter(|record| record.registries.iter().any(|probe| probe.lost));
    let suspects: Vec<_> = records.flat_map(|record| &record.entries).collect();
    if suspects.is_empty() || machine.damage().is_some() {
        return;
    }
    let mut new = changes(wanted, on_record(machine));
    new.retain(|(entry, _)| registries::is_part(&entry.map));
    let is_suspect =
        |(entry, value): &Change| value.is_some() && suspects.contains(&&entry.title());
    // A mirror may work only together with its CA or password.
    if new.iter().any(is_suspect) {
        let recorded = read_record(on_record(machine));
        for (entry, _) in new {
            withhold(wanted, &entry, &recorded, current);
        }
    }
}

fn without_failed_trials(
    patches: &[ParsedPatch],
    machine: &TalosMachine,
    others: &[&TalosMachine],
) -> Wanted {
    let mut all = wanted(patches, machine);
    let own = on_record(machine);
    if changes(&all, own).is_empty() {
        return all;
    }
    let own = read_record(own);
    // A merged value in the first record format cannot be compared until it is migrated.
    let is_requested = |wanted: &Wanted, entry: &Entry, theirs: &ConfigurationEntry| {
        is_still_wanted(wanted, entry, theirs)
            || (theirs.version.is_none() && entry.is_merged() && wanted.contains_key(entry))
    };
    for other in others {
        let failed = on_record(other)
            .iter()
            .filter(|theirs| theirs.state == EntryState::Failed);
        let failed: Vec<_> = failed.map(|theirs| (Entry::of(theirs), theirs)).collect();
        if failed.is_empty()
            || other.metadata.uid == machine.metadata.uid
            || !is_of_one_cluster(other, machine)
        {
            continue;
        }
        // The entries failed together, so once one of them is edited the rest may work.
        let their_wanted = wanted(patches, other);
        if !failed
            .iter()
            .all(|(entry, theirs)| is_requested(&their_wanted, entry, theirs))
        {
            continue;
        }
        for (entry, theirs) in failed {
            if is_requested(&all, &entry, theirs)
                || adds_layer_of(&all, &own, &entry, owned_value(theirs))
            {
                withhold(&mut all, &entry, &own, current);
            }
        }
    }
    all
}

/// Whether `wanted` gives a machine a part of the `failed` value that it does not have yet. Whole
/// values differ between machines if one of them also has a patch of its own for the entry.
pub(crate) fn adds_layer_of(
    wanted: &Wanted,
    recorded: &Record<'_>,
    entry: &Entry,
    failed: Option<&str>,
) -> bool {
    let parts = |value: Option<&str>| -> Vec<_> {
        let layers = codec::layers_of(value).into_iter();
        layers.map(|layer| (layer.at, layer.value)).collect()
    };
    let working = recorded.get(entry).and_then(|old| boot::last_working(old));
    let present = parts(working.map(|(value, _)| value.as_str()));
    let failed = parts(failed);
    parts(wanted.get(entry).map(|(value, _)| value.as_str()))
        .iter()
        .any(|part| failed.contains(part) && !present.contains(part))
}

/// The recorded value of an entry and its patch. `None` while the entry is being reverted.
pub(crate) fn current(own: &ConfigurationEntry) -> Option<(&String, &String)> {
    (!own.patch.is_empty()).then_some((&own.value, &own.patch))
}

/// Replaces the wanted value of `entry` by the one that `pick` takes from the record.
pub(crate) fn withhold(
    wanted: &mut Wanted,
    entry: &Entry,
    recorded: &Record<'_>,
    pick: fn(&ConfigurationEntry) -> Option<(&String, &String)>,
) {
    let outermost = recorded
        .keys()
        .chain(wanted.keys())
        .filter(|section| section.contains(entry))
        .min()
        .unwrap_or(entry)
        .clone();
    let is_covered = |other: &Entry| *other == outermost || outermost.contains(other);
    wanted.retain(|other, _| !is_covered(other));
    for (other, own) in recorded.iter().filter(|(other, _)| is_covered(other)) {
        wanted.extend(
            pick(own).map(|(value, patch)| (other.clone(), (value.clone(), patch.clone()))),
        );
    }
}

/// Whether patches still ask for the recorded value, or for its removal.
pub(crate) fn is_still_wanted(wanted: &Wanted, entry: &Entry, own: &ConfigurationEntry) -> bool {
    wanted.get(entry).map(|(value, _)| value.as_str()) == owned_value(own)
}

/// Whether the failed entries of a record are tried again. They failed together, so once one of them
/// is edited the rest may work.
pub fn retries<'r>(
    wanted: &Wanted,
    recorded: impl IntoIterator<Item = &'r ConfigurationEntry>,
) -> bool {
    recorded.into_iter().any(|own| {
        own.state == EntryState::Failed && !is_still_wanted(wanted, &Entry::of(own), own)
    })
}

/// An entry and its new value. `None` restores the former value.
pub type Change = (Entry, Option<String>);

/// Whether the status of `machine` lists `change` as held.
pub fn is_held(machine: &TalosMachine, (entry, value): &Change) -> bool {
    let mut held = machine.held_changes().iter();
    held.any(|held| (&held.map, &held.key, &held.value) == (&entry.map, &entry.key, value))
}

/// The entries that are `wanted` but not recorded, or recorded but no longer wanted.
pub fn changes(wanted: &Wanted, recorded: &[ConfigurationEntry]) -> Vec<Change> {
    let recorded = read_record(recorded);
    let is_new = |(entry, (value, patch)): &(&Entry, &(String, String))| {
        let old = recorded.get(*entry);
        old.is_none_or(|old| old.value != *value || old.patch != *patch)
    };
    let new = wanted.iter().filter(is_new);
    let new = new.map(|(entry, (value, _))| (entry.clone(), Some(value.clone())));
    // A staged removal has already been sent.
    let gone = recorded.iter().filter(|(entry, old)| {
        !wanted.contains_key(*entry) && (old.state != EntryState::TakenBack || old.is_open())
    });
    new.chain(gone.map(|(entry, _)| (entry.clone(), None)))
        .collect()
}

/// An entry in which a machine differs from its patches. Values are safe to show, or encrypted.
#[derive(Debug)]
pub struct Difference {
    /// The entry's name.
    pub title: String,
    /// The value of the patches. `None` if no patch sets the entry any longer.
    pub wanted: Option<String>,
    /// `Conflict`: changed outside Ichor. `Failed`: the value made the machine unhealthy.
    /// `Staged`: the value needs a reboot. In any other state, the change is pending.
    pub state: EntryState,
    /// The value that was set outside Ichor.
    pub found: Option<String>,
    /// Whether the value stays in place, because the patch that adopted it is gone.
    pub adopted: bool,
}

impl Difference {
    fn new(map: &str, key: &str, state: EntryState, wanted: Option<&str>) -> Self {
        Self {
            title: title(map, key),
            wanted: wanted.map(|value| safe_to_show(map, key, value)),
            state,
            found: None,
            adopted: false,
        }
    }
}

fn safe_to_show(map: &str, key: &str, value: &str) -> String {
    if is_sealed(value) {
        value.to_owned()
    } else {
        shown(map, key, value)
    }
}

/// The differences according to the machine's record, without changes that failed on one of `others`.
pub fn differences(
    patches: &[ParsedPatch],
    machine: &TalosMachine,
    others: &[&TalosMachine],
) -> Vec<Difference> {
    let recorded = on_record(machine);
    let changes = changes(&due(patches, machine, others), recorded);
    let unsettled = recorded.iter().filter(|own| {
        let changes = changes.iter().any(|(entry, _)| is_of(own, entry));
        own.state == EntryState::Conflict || (own.state != EntryState::Applied && !changes)
    });
    let unsettled = unsettled.map(|own| {
        let state = match own.state {
            EntryState::TakenBack if !own.is_open() => EntryState::Staged,
            state => state,
        };
        let found = own.found.as_deref();
        Difference {
            found: found.map(|value| safe_to_show(&own.map, &own.key, value)),
            ..Difference::new(&own.map, &own.key, state, owned_value(own))
        }
    });
    let is_gone = |name: &String| {
        !patches
            .iter()
            .any(|said| said.name() == name && said.reaches(machine))
    };
    let new = changes.iter().map(|change @ (entry, wanted)| {
        let state = if boot::contains(machine.pending_boot_changes(), change) {
            EntryState::Staged
        } else {
            EntryState::Sending
        };
        Difference {
            adopted: recorded
                .iter()
                .any(|own| is_of(own, entry) && own.adopted_by.iter().any(is_gone)),
            ..Difference::new(&entry.map, &entry.key, state, wanted.as_deref())
        }
    });
    let failure = boot::active_failure(patches, machine);
    let reverted = failure.iter().flat_map(|failure| &failure.changes);
    let reverted = reverted.map(|change| {
        let value = change.value.as_deref();
        Difference::new(&change.map, &change.key, EntryState::Failed, value)
    });
    unsettled.chain(new).chain(reverted).collect()
}
