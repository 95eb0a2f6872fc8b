//! Keeps recorded and wanted entries from overlapping.
//!
//! While a patch deletes a section such as `machine.network`, that section is one entry. This module
//! combines the records below it, and splits them again, so that no former value is lost.

use std::borrow::Cow;

use ichor_api::machine::{ConfigurationEntry, EntryState};
use itertools::Itertools as _;
use serde_json::{Value, json};

use super::codec::{self, KeyError};
use super::slot::{Content, DELETED_PATCH, Slot, Store};
use super::{applied, is_secret};
use crate::entry::moved_into;
use crate::{Entry, Wanted, boot, config};

pub(crate) fn regroup<'r>(
    store: &Store<'_>,
    recorded: &'r [ConfigurationEntry],
    wanted: &Wanted,
) -> Result<Cow<'r, [ConfigurationEntry]>, KeyError> {
    let mut record = Cow::Borrowed(recorded);
    for whole in recorded.iter().filter(|whole| !whole.unknown.is_empty()) {
        let moved = moved_parts(store, whole, recorded)?;
        record.to_mut().extend(moved);
    }
    let must_split = |own: &ConfigurationEntry| {
        own.key.is_empty() && {
            let entry = Entry::of(own);
            entry.is_container() && wanted.keys().any(|below| entry.contains(below))
        }
    };
    while let Some(index) = record.iter().position(must_split) {
        let whole = record.to_mut().remove(index);
        let entry = Entry::of(&whole);
        let values = history(store.slot(&entry, Some(&whole)), &whole)?;
        let keys = config::keys_of(&values.each_ref().map(Content::get));
        for key in keys.into_iter().filter(|key| !key.is_empty()) {
            let values = values
                .each_ref()
                .map(|content| content.get()?.get(key).cloned());
            let part = derive(
                store,
                &entry.child(key),
                std::slice::from_ref(&whole),
                values,
            )?;
            record.to_mut().extend(part);
        }
    }
    for entry in wanted.keys().filter(|entry| entry.is_container()) {
        let parts: Vec<_> = record
            .to_mut()
            .extract_if(.., |own| entry.contains(&Entry::of(own)))
            .collect();
        let actual = store.slot(entry, None).actual().value;
        let actual = actual.unwrap_or_else(|| json!({}));
        let mut values = [actual.clone(), actual.clone(), actual];
        for part in &parts {
            let below = Entry::of(part);
            let steps = &below.steps()[entry.steps().len()..];
            let contents = history(store.slot(&below, Some(part)), part)?;
            for (whole, content) in values.iter_mut().zip(contents) {
                config::remove(whole, steps);
                if let Some(value) = content.value {
                    config::insert(whole, steps, value);
                }
            }
        }
        record
            .to_mut()
            .extend(derive(store, entry, &parts, values.map(Some))?);
    }
    Ok(record)
}

/// The records of the moved settings in a document that an earlier release recorded as an unknown one.
fn moved_parts(
    store: &Store<'_>,
    whole: &ConfigurationEntry,
    recorded: &[ConfigurationEntry],
) -> Result<Vec<ConfigurationEntry>, KeyError> {
    let document = Entry::of(whole);
    let read = |text: &str| {
        codec::open(text, store.context.seal).map(|text| codec::decode(&document, &text))
    };
    let mut pending = Vec::new();
    for (field, entry) in moved_into(&whole.map) {
        let former = whole.before.as_deref().map_or(Ok(Value::Null), read)?;
        for layer in codec::layers(&whole.value, &whole.patch) {
            let value = read(&layer.value)?.get(field).cloned();
            pending.extend(value.map(|value| (entry.clone(), former[field].clone(), value)));
        }
    }
    let mut parts: Vec<ConfigurationEntry> = Vec::new();
    while let Some((entry, former, value)) = pending.pop() {
        if let Some(fields) = value.as_object().filter(|_| entry.is_container()) {
            let fields = fields.iter();
            pending.extend(fields.map(|(k, v)| (entry.child(k), former[k].clone(), v.clone())));
        } else if !(recorded.iter().chain(&parts)).any(|other| Entry::of(other) == entry) {
            let actual = store.slot(&entry, None).actual().value;
            let former = Some(former).filter(|value| !value.is_null());
            let values = [former, actual.clone(), actual];
            parts.extend(derive(store, &entry, std::slice::from_ref(whole), values)?);
        }
    }
    Ok(parts)
}

/// The former, the last working and the current value of an entry.
fn history(slot: Slot<'_>, recorded: &ConfigurationEntry) -> Result<[Content; 3], KeyError> {
    let actual = slot.actual();
    let original = if recorded.state == EntryState::Conflict {
        actual.clone()
    } else {
        slot.original(recorded, &actual)?
    };
    let running = match &recorded.previous {
        Some(previous) => slot.merged(&original, previous.value.as_deref())?,
        None => actual.clone(),
    };
    Ok([original, running, actual])
}

/// The record of `entry` with the given [`history`], or `None` if Ichor has not changed it.
fn derive(
    store: &Store<'_>,
    entry: &Entry,
    sources: &[ConfigurationEntry],
    values: [Option<Value>; 3],
) -> Result<Option<ConfigurationEntry>, KeyError> {
    let slot = Slot {
        is_secret: sources.iter().any(is_secret),
        ..store.slot(entry, None)
    };
    let [original, running, actual] = values.map(|value| slot.content(value));
    if original == actual && running == actual {
        return Ok(None);
    }
    let patch = sources
        .iter()
        .map(|own| own.patch.as_str())
        .find(|patch| !patch.is_empty())
        .unwrap_or(DELETED_PATCH);
    let mut new = applied(entry, &slot.exactly(&actual, patch)?, patch);
    new.before = slot.close(&original)?;
    new.saved = slot.save(&[&original, &running], &[&actual])?;
    let adopters = sources.iter().flat_map(|source| &source.adopted_by);
    new.adopted_by = adopters.cloned().sorted().dedup().collect();
    if running != actual {
        let previous = new
            .previous
            .insert(slot.previous(&original, &running, None, patch)?);
        previous.superseded = sources.iter().any(boot::is_superseded);
        new.boot_id = sources.iter().find_map(|own| own.boot_id.clone());
        new.state = EntryState::Staged;
    }
    if sources.iter().any(ConfigurationEntry::is_open) {
        new.state = EntryState::Sending;
    }
    Ok(Some(new))
}
