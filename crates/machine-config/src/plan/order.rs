//! The order of documents. Talos appends a document when a patch creates it, also after deleting it.
//!
//! A deleted document is therefore restored at the end of the configuration. Reordering named documents within a
//! patch does not reorder them on a running machine.

use serde_json::Value;

use super::{PlanError, parse};
use crate::Entry;
use crate::config::Config;
use crate::record::Record;
use crate::record::codec::ABSENT;
use crate::record::slot::Store;

/// The kinds whose documents Talos evaluates in order.
pub const ORDERED_KINDS: [&str; 2] = ["KubeAuthorizerConfig", "LinkAliasConfig"];

type Changes = [(Entry, Option<Value>)];

/// The position among all patches at which `document` is last created. `None` if it keeps its place.
fn created_at(store: &Store<'_>, document: &Entry, mut exists: bool) -> Option<usize> {
    let parts = store.entries().flat_map(|entries| &entries.parts);
    let mut position = None;
    for (index, part) in parts
        .enumerate()
        .filter(|(_, part)| part.entry == *document)
    {
        if !exists && part.value != ABSENT {
            position = Some(index);
        }
        exists = part.value != ABSENT;
    }
    position
}

/// Puts fields first, and documents in the order in which patches create them.
pub(super) fn sort_changes(store: &Store<'_>, changes: &mut Changes) {
    changes.sort_by_cached_key(|(entry, _)| {
        entry.is_document().then(|| created_at(store, entry, false))
    });
}

fn added<'c>(config: &'c Config, changes: &'c Changes) -> impl Iterator<Item = &'c Entry> {
    let entries = changes.iter().map(|(entry, _)| entry);
    entries.filter(|entry| entry.is_document() && config.find(&entry.map, &entry.key).is_none())
}

/// The order that Talos' own merge gives.
pub(super) fn on_base(store: &Store<'_>, changes: &Changes) -> Vec<Entry> {
    let config = store.config;
    let mut order = config.documents();
    order.extend(added(config, changes).cloned());
    order.sort_by_cached_key(|own| {
        created_at(store, own, config.find(&own.map, &own.key).is_some())
    });
    order
}

/// Places each new document before those that later patches create. No other document moves.
pub(super) fn on_running_machine(
    store: &Store<'_>,
    record: &Record<'_>,
    changes: &Changes,
) -> Vec<Entry> {
    let is_ordered = |entry: &Entry| ORDERED_KINDS.contains(&entry.map.as_str());
    let position = |entry: &Entry| created_at(store, entry, store.had_document(record, entry));
    let mut order = store.config.documents();
    order.retain(is_ordered);
    for new in added(store.config, changes).filter(|new| is_ordered(new)) {
        let later = order
            .iter()
            .position(|other| other.map == new.map && position(other) > position(new));
        order.insert(later.unwrap_or(order.len()), new.clone());
    }
    order
}

/// Moves documents to the end of `text` until those of each kind follow `order`.
pub(super) fn arrange(text: String, order: &[Entry]) -> Result<String, PlanError> {
    if order.is_empty() {
        return Ok(text);
    }
    let config = parse(&text)?;
    let position = |own: &Entry| config.find(&own.map, &own.key);
    let mut moved: Vec<&Entry> = Vec::new();
    for (index, own) in order
        .iter()
        .enumerate()
        .filter(|(_, own)| position(own).is_some())
    {
        let mut earlier = order[..index].iter().filter(|other| other.map == own.map);
        if earlier.any(|other| position(other) > position(own) || moved.contains(&other)) {
            moved.push(own);
        }
    }
    let Some(first) = moved.first() else {
        return Ok(text);
    };
    let mut rest = config.clone();
    for own in &moved {
        rest.put(own, "", None);
    }
    let mut whole = rest.clone();
    for own in &moved {
        whole.put(own, "", config.content(&own.map, &own.key).cloned());
    }
    rest.write(&config, &text)
        .and_then(|text| whole.write(&rest, &text))
        .ok_or_else(|| PlanError::Unwritable(first.title()))
}
