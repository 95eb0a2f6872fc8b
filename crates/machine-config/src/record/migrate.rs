//! Converts entries of the first record format, without changing what the machine should have.
//!
//! That format had an entry for each list item, stored the patches of a document already merged,
//! stored long strings whole, and used [`Rules::Legacy`].

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::config_record::RECORD_VERSION;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use serde_json::Value;

use super::codec::{self, KeyError, Layer};
use super::slot::{Content, Slot, Store};
use super::{applied, owned_value};
use crate::decode::{Decoder, Document, Mode};
use crate::entry::moved_into;
use crate::merge::Rules;
use crate::schema::{self, Shape};
use crate::yaml::Node;
use crate::{Entry, boot, patch_text, read, wanted, yaml};

/// The kinds without a name that the first format created from a document without fields.
const CREATED_WITHOUT_FIELDS: [&str; 10] = [
    "EnvironmentConfig",
    "EventSinkConfig",
    "FilesystemTrimConfig",
    "NetworkDefaultActionConfig",
    "OOMConfig",
    "ResolverConfig",
    "TimeSyncConfig",
    "UdevRulesConfig",
    "WatchdogTimerConfig",
    "ZswapConfig",
];

/// Whether the release that wrote the first format read the patch `text` differently from Talos.
///
/// That release ignored most documents without fields, and all but the last with one kind and name.
/// Except in documents with moved settings, it also read values without their field's type, so that
/// `on` became `true`.
pub fn had_other_meaning(text: &str) -> bool {
    let mut seen = BTreeSet::new();
    let mut differs = |node: &Node| {
        let written = yaml::render(node);
        let (_, untyped) = patch_text::documents(&written).ok()?.pop()?;
        let kind = untyped["kind"].as_str()?;
        let has_fields = untyped.as_object()?.iter().any(|(key, value)| {
            !["apiVersion", "kind"].contains(&key.as_str()) && !value.is_null()
        });
        if has_fields && moved_into(kind).next().is_some() {
            return None;
        }
        let entry = Entry::new(kind, untyped["name"].as_str().unwrap_or_default());
        let was_read = (has_fields || CREATED_WITHOUT_FIELDS.contains(&kind)) && seen.insert(entry);
        Some(!was_read || read(&yaml::render_value(&untyped)) != read(&written))
    };
    let nodes = patch_text::check(text).and_then(|_| yaml::parse(text));
    nodes.is_ok_and(|nodes| nodes.iter().any(|node| differs(node) == Some(true)))
}

/// Entries that need an unavailable key stay as they are.
pub(crate) fn migrate(
    store: &Store<'_>,
    recorded: &[ConfigurationEntry],
) -> Vec<ConfigurationEntry> {
    let wanted = wanted(store.context.patches, store.context.machine);
    let mut groups: BTreeMap<Entry, Vec<&ConfigurationEntry>> = BTreeMap::new();
    for own in recorded {
        groups.entry(Entry::of(own)).or_default().push(own);
    }
    let mut migrated = Vec::new();
    for (entry, group) in groups {
        let (first, slot) = (group[0], store.slot(&entry, group.first().copied()));
        let actual = slot.actual();
        let result = if first.version.is_some() {
            Ok(first.clone())
        } else {
            let own = if first.key == entry.key {
                single(slot, first, &actual)
            } else {
                list(slot, &group, &actual)
            };
            own.and_then(|own| align(slot, own, wanted.get(&entry)))
        };
        match result {
            Ok(own) => migrated.push(own),
            Err(KeyError::Lost) => migrated.push(ConfigurationEntry {
                version: Some(RECORD_VERSION),
                ..first.clone()
            }),
            Err(KeyError::Unavailable) => migrated.extend(group.into_iter().cloned()),
        }
    }
    migrated
}

fn single(
    mut slot: Slot<'_>,
    old: &ConfigurationEntry,
    actual: &Content,
) -> Result<ConfigurationEntry, KeyError> {
    // Only documents were encrypted. Any other text is literal, whatever it looks like.
    slot.is_secret &= old.is_document();
    let read = |text: &String| -> Result<Content, KeyError> {
        let value = match slot.ty.shape {
            _ if old.is_document() => slot
                .open(Some(text))?
                .value
                .map(|value| typed(slot.entry, value)),
            _ if slot.entry.is_merged() => slot.open(Some(text))?.value,
            Shape::Any => Some(crate::checks::coerce(slot.entry, text.as_str().into())),
            _ => Some(text.as_str().into()),
        };
        Ok(slot.shortened(value))
    };
    let found = |text: &String| Ok(slot.close(&read(text)?)?.unwrap_or_default());
    let ours = |text: &String| {
        let text = codec::encode(slot.entry, &read(text)?.value.unwrap_or_default());
        if slot.is_secret {
            slot.seal(&text)
        } else {
            Ok(text)
        }
    };
    let mut new = ConfigurationEntry {
        value: ours(&old.value)?,
        before: old.before.as_ref().map(found).transpose()?,
        found: old.found.as_ref().map(found).transpose()?,
        replaces: old.replaces.iter().map(found).collect::<Result<_, _>>()?,
        version: Some(RECORD_VERSION),
        preexisting: old.before.as_ref() == Some(&old.value),
        ..old.clone()
    };
    let original = slot.open(new.before.as_deref())?;
    let mut running = original.clone();
    if let Some(previous) = &mut new.previous {
        previous.value = previous.value.as_ref().map(ours).transpose()?;
        running = slot.merged(&original, previous.value.as_deref())?;
    }
    new.saved = slot.save(&[&original, &running], &[actual])?;
    Ok(new)
}

/// The first format stored documents without their types, such as the string "1" as a number.
fn typed(entry: &Entry, content: Value) -> Value {
    let untyped = Document {
        kind: entry.map.clone(),
        name: entry.key.clone(),
        content: content.clone(),
    };
    let node = Node::from(&untyped.whole());
    let document = Decoder::new(Mode::Machine).document(schema::newest(), &node);
    document.map_or(content, |document| document.content)
}

/// Combines the entries for the items of one list.
fn list(
    slot: Slot<'_>,
    items: &[&ConfigurationEntry],
    actual: &Content,
) -> Result<ConfigurationEntry, KeyError> {
    use EntryState::{Applied, Conflict, Failed, Sending, Staged, TakenBack, Tried};
    let layers = |include: fn(&ConfigurationEntry) -> bool| -> Vec<Layer> {
        let each = items.iter().filter(|own| include(own)).map(|own| {
            let item = slot.shortened(Some(Value::Array(vec![ichor_yaml_edit::item(&own.key)])));
            Layer::new(&own.patch, &item.value.unwrap_or_default().to_string())
        });
        each.collect()
    };
    let original = slot.subtract(actual, &layers(|own| own.before.is_none()));
    let owned = layers(|own| !own.patch.is_empty());
    let has_arrived = slot.apply(&original, &owned)?.has_items_of(actual);
    let (value, patch) = codec::join(if owned.is_empty() {
        layers(|_| true)
    } else {
        owned
    });
    let mut new = applied(slot.entry, &value, &patch);
    let state = [Tried, Conflict, Failed, Sending, TakenBack, Staged]
        .into_iter()
        .find(|state| items.iter().any(|own| own.state == *state));
    new.state = match state.unwrap_or(Applied) {
        TakenBack if !patch.is_empty() => Sending,
        state => state,
    };
    new.before = slot.close(&original)?;
    new.preexisting = items.iter().all(|own| own.before.is_some());
    new.boot_id = items.iter().find_map(|own| own.boot_id.clone());
    if new.is_on_its_way() && !has_arrived {
        new.replaces.extend(slot.close(actual)?);
    }
    if items.iter().any(|own| own.previous.is_some()) {
        let running = slot.apply(&original, &layers(|own| boot::last_working(own).is_some()))?;
        let previous = new
            .previous
            .insert(slot.previous(&original, &running, None, &patch)?);
        previous.superseded = items.iter().copied().any(boot::is_superseded);
    }
    Ok(new)
}

/// Takes over the current form of the patches' value if it means the same as the recorded one.
fn align(
    slot: Slot<'_>,
    mut own: ConfigurationEntry,
    wanted: Option<&(String, String)>,
) -> Result<ConfigurationEntry, KeyError> {
    let legacy = Slot {
        rules: Rules::Legacy,
        ..slot
    };
    let original = slot.open(own.before.as_deref())?;
    let expected = legacy.merged(&original, Some(&own.value))?;
    if let Some((value, patch)) = wanted.filter(|_| owned_value(&own).is_some())
        && legacy.merged(&original, Some(value)).is_ok_and(|merged| {
            merged.has_items_of(&expected) || slot.same_lines(&merged, &expected)
        })
    {
        (own.value, own.patch) = (value.clone(), patch.clone());
    }
    own.legacy_merge = !slot
        .merged(&original, Some(&own.value))?
        .has_items_of(&expected);
    Ok(own)
}
