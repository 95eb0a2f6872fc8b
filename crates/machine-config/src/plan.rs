//! Computes the next configuration for a machine, and the record to write before sending it.

use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_yaml_edit::File;
use serde_json::Value;

use super::settings::{Effect, SETTINGS};
use super::{
    Change, Entry, Wanted, boot, documents, is_of, is_still_wanted, meant, read_record, title,
};
use crate::patch_text;

/// What a machine is given, and what is on record of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The record, to be written before anything is sent.
    pub entries: Vec<ConfigurationEntry>,
    /// The new configuration; none: the machine has it.
    pub text: Option<String>,
    /// When the machine runs with that.
    pub effect: Effect,
    /// Whether the machine tries something now. It is given nothing else until that is over.
    pub trial: Trial,
    /// Whether the machine has all that is on record as sent.
    pub arrived: bool,
}

impl Plan {
    /// Keeps the unverified entries of `recorded` open. A plan marks every entry that has arrived
    /// as applied, which is only true if the machine passes its health check first.
    pub fn keep_unverified(&mut self, recorded: &[ConfigurationEntry]) {
        for old in recorded.iter().filter(|old| old.is_open()) {
            match self.entries.iter_mut().find(|new| new.is_of(old)) {
                Some(new) if new.state == EntryState::Applied => {
                    new.state = EntryState::Sending;
                    new.replaces.clone_from(&old.replaces);
                    new.previous = old.previous.clone().filter(|_| boot::is_verifying(old));
                }
                None if old.patch.is_empty() && old.state != EntryState::Tried => {
                    self.entries.push(old.clone());
                }
                _ => {}
            }
        }
    }
}

/// Where a machine stands with what it tries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trial {
    /// It tries nothing.
    None,
    /// It runs with it for now; the plan is to keep it.
    Runs,
    /// Its patches say something else by now; the plan is to end it.
    Over,
}

/// Works out what a machine needs that runs with `active`, boots with `text` and is in the boot `boot`.
///
/// # Errors
/// A sentence, where an entry cannot be written without touching something else.
pub fn plan(
    recorded: &[ConfigurationEntry],
    wanted: &Wanted,
    active: &str,
    text: &str,
    boot: &str,
) -> Result<Plan, String> {
    let unreadable = || "the machine configuration is not valid YAML".to_owned();
    let file = File::read(text).ok_or_else(unreadable)?;
    if file.find(Some("SideroLinkConfig")).is_some() {
        return Err("patches are not applied because Omni manages the machine. Change the configuration in Omni".to_owned());
    }
    if let Some(entries) = boot::observe(recorded, text, boot) {
        return Ok(Plan {
            entries,
            text: None,
            effect: Effect::Live,
            trial: Trial::None,
            arrived: false,
        });
    }
    if let Some(kept) = keep(recorded, wanted, active, text)? {
        return Ok(kept);
    }
    let mut arrived = true;
    let mut record = Vec::new();
    let mut changes: Vec<(Effect, Change)> = Vec::new();
    let recorded = read_record(recorded);
    // What failed was tried together: where some of it changes, the rest may be good.
    let is_same = recorded
        .iter()
        .all(|(entry, old)| old.state != EntryState::Failed || is_still_wanted(wanted, entry, old));
    let keys: std::collections::BTreeSet<&Entry> = recorded.keys().chain(wanted.keys()).collect();
    for entry in keys {
        let now = stands(&file, entry);
        let setting = &SETTINGS[entry.0];
        if setting.is_document() && now.as_deref().is_some_and(documents::tells_login) {
            return Err(format!(
                "cannot patch {}: the document on the machine contains URL credentials or a disk passphrase, which the TalosMachine status would expose. Edit the document directly: talosctl edit machineconfig",
                title(setting.path, &entry.1)
            ));
        }
        let before = recorded.get(entry).copied();
        let original = before.map_or(now.as_deref(), |old| old.before.as_deref());
        let merged = |value: Option<&String>| setting.merged(original, value.map(String::as_str));
        let target = merged(wanted.get(entry).map(|(value, _)| value));
        let previous = before.and_then(|old| old.previous.clone()).or_else(|| {
            let at_boot =
                now != target && boot::takes_effect_at_boot(&file, entry, before, target.is_none());
            at_boot.then(|| boot::running_value(setting, before, now.as_deref()))
        });
        let boot_effect = previous.as_ref().map(|previous| {
            // Canceling a staged change needs no boot. It is applied live, because a live change
            // may have copied the staged value to the active configuration.
            if !previous.superseded && merged(previous.value.as_ref()) == target {
                Effect::Live
            } else {
                Effect::AtBoot
            }
        });
        let has_booted =
            before.is_some_and(|old| boot::is_verifying(old) && meant(entry, old) == target);
        let needs_boot = boot_effect == Some(Effect::AtBoot) && !has_booted;
        let new = |value: &str, patch: &str, first: Option<String>, state| ConfigurationEntry {
            map: setting.path.to_owned(),
            key: entry.1.clone(),
            value: value.to_owned(),
            before: first,
            replaces: if matches!(state, EntryState::Sending | EntryState::TakenBack) {
                let open = before.filter(|old| old.is_on_its_way());
                let mut all = open.map_or_else(Vec::new, |old| old.replaces.clone());
                all.extend(now.clone().filter(|now| !all.contains(now)));
                all
            } else {
                Vec::new()
            },
            found: None,
            patch: patch.to_owned(),
            state,
            boot_id: previous.as_ref().map(|_| boot.to_owned()),
            previous: previous.clone(),
        };
        // Whether what stands there is no work of somebody else.
        let is_known = before.is_some_and(|old| {
            let sent = old.is_open() || old.state == EntryState::TakenBack;
            arrived &= !sent || now == meant(entry, old);
            // It did not arrive, or another tool wrote from what the machine ran with.
            let is_lost =
                now == old.before || now.as_ref().is_some_and(|n| old.replaces.contains(n));
            let value = setting.laid(old.before.as_deref(), &old.value);
            if boot::is_verifying(old) {
                // The machine booted with the change, so any other value was written since.
                return now == meant(entry, old);
            }
            now == Some(value) || (is_lost && old.is_on_its_way())
        });
        match (wanted.get(entry), before) {
            (Some((value, patch)), None) => {
                let laid = Some(setting.laid(now.as_deref(), value));
                let state = if now == laid {
                    EntryState::Applied
                } else {
                    changes.push((boot_effect.unwrap_or(setting.effect), (entry.clone(), laid)));
                    EntryState::Sending
                };
                record.push(new(value, patch, now.clone(), state));
            }
            (Some((value, patch)), Some(old)) => {
                let laid = Some(setting.laid(old.before.as_deref(), value));
                let state = if now == laid {
                    if needs_boot {
                        EntryState::Staged
                    } else {
                        EntryState::Applied
                    }
                } else if is_known && is_same && old.state == EntryState::Failed {
                    EntryState::Failed
                } else if is_known {
                    changes.push((boot_effect.unwrap_or(setting.effect), (entry.clone(), laid)));
                    record.push(new(value, patch, old.before.clone(), EntryState::Sending));
                    continue;
                } else {
                    EntryState::Conflict
                };
                // A patch that was changed to what somebody else had set there gives that back.
                let is_theirs = old.state == EntryState::Conflict && old.value != *value;
                let theirs = now.clone().filter(|_| is_theirs && now == laid);
                let waits = state == EntryState::Staged
                    || (state == EntryState::Conflict && old.boot_id.is_some());
                record.push(ConfigurationEntry {
                    value: value.clone(),
                    patch: patch.clone(),
                    state,
                    before: theirs.or_else(|| old.before.clone()),
                    found: now.clone().filter(|_| state == EntryState::Conflict),
                    boot_id: waits.then(|| boot.to_owned()),
                    previous: old.previous.clone().filter(|_| waits),
                    replaces: if waits || state == EntryState::Failed {
                        old.replaces.clone()
                    } else {
                        Vec::new()
                    },
                    ..old.clone()
                });
            }
            // No patch names it any more: what stood there comes back, where nobody else has written.
            (None, Some(old)) if is_known && now != old.before => {
                if is_same && old.state == EntryState::Failed && old.patch.is_empty() {
                    record.push(old.clone());
                    continue;
                }
                // What it was never seen to be well with goes for good.
                let effect = match setting.taken_back() {
                    Effect::Tried
                        if old.state == EntryState::Sending
                            && old
                                .replaces
                                .iter()
                                .all(|had| Some(had) == old.before.as_ref()) =>
                    {
                        Effect::Live
                    }
                    effect => effect,
                };
                changes.push((
                    boot_effect.unwrap_or(effect),
                    (entry.clone(), old.before.clone()),
                ));
                let back = new(&old.value, "", old.before.clone(), EntryState::TakenBack);
                record.push(back);
            }
            (None, Some(old)) if needs_boot && now == old.before => {
                record.push(ConfigurationEntry {
                    patch: String::new(),
                    state: EntryState::TakenBack,
                    found: None,
                    boot_id: Some(boot.to_owned()),
                    ..old.clone()
                });
            }
            (None, _) => {}
        }
    }
    let first = changes.iter().map(|(effect, _)| *effect).min();
    changes.retain(|(effect, _)| Some(*effect) == first);
    let changes: Vec<Change> = changes.into_iter().map(|(_, change)| change).collect();
    if first == Some(Effect::Tried) {
        for own in &mut record {
            if changes.iter().any(|(entry, _)| is_of(own, entry)) {
                own.state = EntryState::Tried;
            }
        }
    }
    Ok(Plan {
        entries: record,
        effect: first.unwrap_or(Effect::Live),
        text: lay_all(text, &changes)?,
        trial: Trial::None,
        arrived,
    })
}

/// What a machine is given that tries something: the same for good, where its patches still say so, or what it
/// boots with.
fn keep(
    recorded: &[ConfigurationEntry],
    wanted: &Wanted,
    active: &str,
    text: &str,
) -> Result<Option<Plan>, String> {
    if active == text {
        return Ok(None);
    }
    let mut tried: Vec<(Entry, &ConfigurationEntry)> = read_record(recorded).into_iter().collect();
    tried.retain(|(entry, own)| SETTINGS[entry.0].effect == Effect::Tried && own.is_open());
    if tried.is_empty() {
        return Ok(None);
    }
    let (Some(runs), Some(boots)) = (File::read(active), File::read(text)) else {
        return Ok(None);
    };
    tried.retain(|(entry, own)| {
        let value = meant(entry, own);
        stands(&runs, entry) == value && stands(&boots, entry) != value
    });
    if tried.is_empty() {
        return Ok(None);
    }
    let change = |(entry, own): &(Entry, &ConfigurationEntry)| (entry.clone(), meant(entry, own));
    let changes: Vec<Change> = tried.iter().map(change).collect();
    let mut entries = recorded.to_vec();
    for own in &mut entries {
        if tried.iter().any(|(_, tried)| tried.is_of(own)) {
            own.state = EntryState::Sending;
        }
    }
    let is_wanted = tried
        .iter()
        .all(|(entry, own)| is_still_wanted(wanted, entry, own));
    let (trial, text) = if is_wanted {
        (Trial::Runs, lay_all(text, &changes)?)
    } else {
        (Trial::Over, Some(text.to_owned()))
    };
    Ok(Some(Plan {
        entries,
        text,
        effect: Effect::Live,
        trial,
        arrived: tried.iter().all(|(_, own)| own.state == EntryState::Tried),
    }))
}

/// `text` with all `changes`; none: there are none.
fn lay_all(text: &str, changes: &[Change]) -> Result<Option<String>, String> {
    let Some(((setting, key), _)) = changes.first() else {
        return Ok(None);
    };
    let laid = || {
        let new = changes
            .iter()
            .try_fold(text.to_owned(), |text, change| lay(&text, change))?;
        // A value that does not read back would be sent again and again.
        let file = File::read(&new)?;
        if changes
            .iter()
            .any(|(entry, value)| value.is_some() && stands(&file, entry) != *value)
        {
            return None;
        }
        let entries: Vec<&Entry> = changes.iter().map(|(entry, _)| entry).collect();
        // An anchor of YAML stands for several.
        (rest(text, &entries)? == rest(&new, &entries)?).then_some(new)
    };
    let new = laid().ok_or_else(|| {
        let title = title(SETTINGS[*setting].path, key);
        format!("cannot set {title} without changing other settings, usually because the machine configuration has a list, YAML anchor or alias at that path. Replace it with plain values: talosctl edit machineconfig")
    })?;
    Ok(Some(new))
}

/// Whether somebody else has staged or tries a change: a machine runs with `active` and boots with
/// `persistent`, and more than what is on record lies between them.
pub fn is_in_between(active: &str, persistent: &str, recorded: &[ConfigurationEntry]) -> bool {
    let recorded = read_record(recorded);
    let ours = recorded.iter();
    let ours = ours.filter(|(_, own)| own.boot_id.is_some() || own.is_open());
    let ours: Vec<&Entry> = ours.map(|(entry, _)| entry).collect();
    let explained = || Some(rest(active, &ours)? == rest(persistent, &ours)?);
    active != persistent && explained() != Some(true)
}

/// The documents of a configuration without `entries`, and without what says nothing.
pub(super) fn rest(text: &str, entries: &[&Entry]) -> Option<Vec<Value>> {
    fn prune(value: &mut Value) {
        if let Value::Object(map) = value {
            map.values_mut().for_each(prune);
            map.retain(|_, value| {
                !value.is_null()
                    && value.as_object().is_none_or(|map| !map.is_empty())
                    && value.as_array().is_none_or(|items| !items.is_empty())
            });
        }
    }
    let documents = patch_text::documents(text).ok()?;
    let is_one = |document: &Value| {
        let mut all = entries
            .iter()
            .filter(|(setting, _)| SETTINGS[*setting].is_document());
        all.any(|(setting, name)| {
            document["kind"] == SETTINGS[*setting].path
                && document["name"].as_str().unwrap_or_default() == name
        })
    };
    let others = documents
        .into_iter()
        .filter(|(_, document)| !is_one(document));
    let each = others.map(|(_, mut document)| {
        let kind = document["kind"].as_str().map(str::to_owned);
        for (setting, key) in entries {
            let setting = &SETTINGS[*setting];
            let Some(way) = setting.way(kind.as_deref()) else {
                continue;
            };
            let mut way = way.iter();
            let map = way.try_fold(&mut document, |at, part| at.get_mut(part));
            match map {
                Some(Value::Object(map)) => drop(map.remove(key)),
                Some(Value::Array(items)) => {
                    items.retain(|item| ichor_yaml_edit::item_text(item).as_ref() != Some(key));
                }
                _ => {}
            }
        }
        prune(&mut document);
        document
    });
    Some(each.collect())
}

/// What stands in a configuration for an entry.
pub(super) fn stands(file: &File<'_>, entry: &Entry) -> Option<String> {
    if SETTINGS[entry.0].is_document() {
        return documents::stands(file, SETTINGS[entry.0].path, &entry.1);
    }
    places(file, entry).find_map(|(document, way)| value_at(file, document, &way, entry))
}

fn value_at(
    file: &File<'_>,
    document: usize,
    way: &[&str],
    (setting, key): &Entry,
) -> Option<String> {
    if SETTINGS[*setting].is_list() {
        let items = file.items(document, way);
        return items.contains(key).then(String::new);
    }
    let value = file.text(document, &[way, &[key.as_str()]].concat());
    value.map(str::to_owned)
}

/// The documents that may have an entry, each with the way to its map. Talos takes the first one's.
fn places(file: &File<'_>, entry: &Entry) -> impl Iterator<Item = (usize, Vec<&'static str>)> {
    let setting = &SETTINGS[entry.0];
    let moved = setting.moved.map(|(kind, _)| Some(kind));
    let kinds = moved.into_iter().chain([None]);
    kinds.filter_map(move |kind| Some((file.find(kind)?, setting.way(kind)?)))
}

/// `text` with an entry set, or without it; nothing where the way to it is no map.
fn lay(text: &str, (entry, value): &Change) -> Option<String> {
    let file = File::read(text)?;
    if stands(&file, entry) == *value {
        return Some(text.to_owned());
    }
    let setting = &SETTINGS[entry.0];
    let key = entry.1.as_str();
    if setting.is_document() {
        return documents::lay(&file, setting.path, key, value.as_deref());
    }
    let has =
        |(document, way): &(usize, Vec<&str>)| value_at(&file, *document, way, entry).is_some();
    let place = places(&file, entry).find(has);
    let (document, way) = place.or_else(|| places(&file, entry).next())?;
    let all = [way.as_slice(), &[key]].concat();
    match value {
        None if setting.is_list() && file.items(document, &way).len() == 1 => {
            file.unset(document, &way)
        }
        value if setting.is_list() => file.listed(document, &way, key, value.is_some()),
        Some(value) => file.set(document, &all, &setting.value(key, value)),
        None => file.unset(document, &all),
    }
}
