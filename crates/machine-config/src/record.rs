//! A machine's record, `status.configuration`.

pub(crate) mod codec;
pub(crate) mod index;
pub(crate) mod migrate;
pub(crate) mod regroup;
pub(crate) mod slot;

use std::collections::BTreeMap;

use ichor_api::TalosMachine;
use ichor_api::config_record::{LeftBehind, RECORD_VERSION};
use ichor_api::machine::{ConfigurationEntry, EntryState};

use self::codec::{Seal, is_sealed};
use crate::{Entry, Wanted, risk, schema};

pub(crate) type Record<'r> = BTreeMap<Entry, &'r ConfigurationEntry>;

/// The record of `machine`.
pub fn on_record(machine: &TalosMachine) -> &[ConfigurationEntry] {
    let status = machine.status.as_ref();
    status.map_or(&[], |status| &status.configuration)
}

/// All of `status.leftBehind`.
pub fn remembered(machine: &TalosMachine) -> &[LeftBehind] {
    let status = machine.status.as_ref();
    status.map_or(&[], |status| &status.left_behind)
}

/// The formerly adopted values that `machine` has, but that a new machine would not get.
pub fn left_behind(machine: &TalosMachine) -> impl Iterator<Item = &LeftBehind> {
    remembered(machine).iter().filter(|left| !left.masked)
}

pub(crate) fn read_record(recorded: &[ConfigurationEntry]) -> Record<'_> {
    recorded.iter().map(|own| (Entry::of(own), own)).collect()
}

/// Whether `recorded` is the record of `entry`.
pub fn is_of(recorded: &ConfigurationEntry, entry: &Entry) -> bool {
    recorded.map == entry.map
        && (recorded.key == entry.key
            || (recorded.version.is_none() && Entry::of(recorded) == *entry))
}

/// Whether the patch `name` contributes to the recorded value.
pub fn is_from_patch(recorded: &ConfigurationEntry, name: &str) -> bool {
    recorded.patch == name
        || codec::layers(&recorded.value, &recorded.patch)
            .iter()
            .any(|layer| layer.patch == name)
}

/// Whether a newer release of Ichor wrote the record.
pub fn is_newer(recorded: &[ConfigurationEntry]) -> bool {
    recorded
        .iter()
        .any(|own| own.version > Some(RECORD_VERSION))
}

/// Whether `entry` holds an encrypted value.
pub fn is_secret(entry: &ConfigurationEntry) -> bool {
    let previous = entry.previous.iter().flat_map(|previous| &previous.value);
    let mut values = previous
        .chain([&entry.value])
        .chain(&entry.before)
        .chain(&entry.replaces)
        .chain(&entry.saved);
    values.any(|value| is_sealed(value))
}

/// The entries whose next value was encrypted with a lost key, and can therefore never be applied.
pub fn undecryptable<'r>(
    recorded: &'r [ConfigurationEntry],
    wanted: &Wanted,
    seal: &dyn Seal,
) -> Vec<&'r ConfigurationEntry> {
    let is_lost = |value: &String| {
        codec::layers(value, "")
            .iter()
            .any(|layer| codec::open(&layer.value, Some(seal)).is_err())
    };
    let lost = recorded.iter().filter(|own| is_secret(own)).filter(|own| {
        match wanted.get(&Entry::of(own)) {
            Some((value, _)) => own.is_on_its_way() && is_lost(value),
            None => own.before.as_ref().is_some_and(is_lost),
        }
    });
    lost.collect()
}

/// The value that patches set, or `None` while the entry is being reverted.
pub(crate) fn owned_value(own: &ConfigurationEntry) -> Option<&str> {
    (!own.patch.is_empty()).then_some(own.value.as_str())
}

/// Whether a patch has given the machine a kind or field in `recorded` that Talos `version` lacks.
pub fn is_too_new(recorded: &ConfigurationEntry, version: &str) -> bool {
    let (entry, empty) = (Entry::of(recorded), serde_json::json!({}));
    let lacks_kind =
        entry.is_document() && risk::needs_talos(&entry, &empty, Some(version)).is_some();
    let is_tested = schema::minor(Some(version)) < Some(schema::first_untested());
    recorded.state == EntryState::Applied
        && owned_value(recorded).is_some_and(|value| value != codec::ABSENT)
        && (lacks_kind || (is_tested && !recorded.unknown.is_empty()))
}

/// The record of a machine that runs all of `wanted`, and had no such values before.
pub fn assumed_record(wanted: &crate::Wanted) -> Vec<ConfigurationEntry> {
    let each = wanted.iter();
    each.map(|(entry, (value, patch))| applied(entry, value, patch))
        .collect()
}

/// An applied entry without a former value.
pub(crate) fn applied(entry: &Entry, value: &str, patch: &str) -> ConfigurationEntry {
    ConfigurationEntry {
        map: entry.map.clone(),
        key: entry.key.clone(),
        value: value.to_owned(),
        before: None,
        replaces: Vec::new(),
        found: None,
        patch: patch.to_owned(),
        state: EntryState::Applied,
        boot_id: None,
        previous: None,
        version: Some(RECORD_VERSION),
        adopted_by: Vec::new(),
        successors: Vec::new(),
        saved: Vec::new(),
        legacy_merge: false,
        preexisting: false,
        unknown: Vec::new(),
        canary: false,
    }
}
