//! The text form of recorded values.
//!
//! | Text | Meaning |
//! |---|---|
//! | `{"$patch":"delete"}` | The entry is absent. |
//! | `{"sealed":"..."}` | An encrypted value. |
//! | `{"patches":[...]}` | Several [`Layer`]s, in merge order. |
//! | `{"$value":...}` | A value that would be mistaken for another form. |
//! | Anything else | A string, or JSON if the entry can have another type. |
//!
//! Long strings inside a value are replaced by their hash. A hash that does not come from a public
//! patch is stored only inside an encrypted value, so that nobody can test guesses against it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::config::leaves;
use crate::entry::Entry;
use crate::merge::{self, Rules, deletion};
use crate::risk::{self, Sensitivity};
use crate::schema::Shape;

pub(crate) const ABSENT: &str = r#"{"$patch":"delete"}"#;
const SEALED: &str = r#"{"sealed":"#;
const LAYERS: &str = r#"{"patches":"#;
const ESCAPED: &str = r#"{"$value":"#;
const HASH: &str = "$sha256:";
const LONG: usize = 1024;

/// Encrypts recorded values.
pub trait Seal: Sync {
    /// Encrypts deterministically, so that encrypted values can be compared.
    fn seal(&self, text: &str) -> String;
    /// Returns `None` if the text was encrypted with another key.
    fn open(&self, sealed: &str) -> Option<String>;
}

/// Why a recorded value cannot be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyError {
    Unavailable,
    Lost,
}

/// One patch's contribution to an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layer {
    #[serde(rename = "name")]
    pub patch: String,
    /// The map and key of the value, if it lies below the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<(String, String)>,
    pub value: String,
}

impl Layer {
    pub fn new(patch: &str, value: &str) -> Self {
        Self {
            patch: patch.to_owned(),
            at: None,
            value: value.to_owned(),
        }
    }

    /// The entry that the value is for, if the layer is recorded under `owner`.
    pub fn entry(&self, owner: &Entry) -> Entry {
        self.at
            .as_ref()
            .map_or_else(|| owner.clone(), |(map, key)| Entry::new(map, key))
    }
}

/// The layers of a recorded value whose last patch is `patch`.
pub(crate) fn layers(value: &str, patch: &str) -> Vec<Layer> {
    let list = value
        .strip_prefix(LAYERS)
        .and_then(|rest| rest.strip_suffix('}'));
    list.and_then(|list| serde_json::from_str(list).ok())
        .unwrap_or_else(|| vec![Layer::new(patch, value)])
}

/// The layers of a recorded value, if there is one. A single layer does not name its patch.
pub(crate) fn layers_of(value: Option<&str>) -> Vec<Layer> {
    value.map_or_else(Vec::new, |value| layers(value, ""))
}

/// The layers of an item of [`Wanted`](crate::Wanted), if there is one.
pub(crate) fn wanted_layers(wanted: Option<&(String, String)>) -> Vec<Layer> {
    wanted.map_or_else(Vec::new, |(value, patch)| layers(value, patch))
}

/// `base` after Talos has merged each layer of the unencrypted `value` into it.
pub(crate) fn merged(entry: &Entry, base: Option<Value>, value: Option<&str>) -> Option<Value> {
    layers_of(value).iter().fold(base, |base, layer| {
        merge::apply(entry.ty(), base, &decode(entry, &layer.value), Rules::Talos)
    })
}

/// The recorded value for `layers`, and the last patch.
pub(crate) fn join(mut layers: Vec<Layer>) -> (String, String) {
    if matches!(layers[..], [Layer { at: None, .. }]) {
        let only = layers.remove(0);
        return (only.value, only.patch);
    }
    (
        json!({"patches": layers}).to_string(),
        layers.pop().map(|last| last.patch).unwrap_or_default(),
    )
}

/// Whether the value is a scalar that replaces whatever lies below it.
pub(crate) fn overrides(entry: &Entry, value: &str) -> bool {
    let is_zero = value.is_empty()
        || (value == "0" && !matches!(entry.ty().shape, Shape::Text | Shape::Argument));
    !is_zero && !value.starts_with(['{', '['])
}

pub(crate) fn encode(entry: &Entry, value: &Value) -> String {
    let text = value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned);
    if text.starts_with(SEALED) || text.starts_with(LAYERS) || decode(entry, &text) != *value {
        json!({"$value": value}).to_string()
    } else {
        text
    }
}

pub(crate) fn decode(entry: &Entry, text: &str) -> Value {
    let json = || serde_json::from_str::<Value>(text).ok();
    let value = match entry.ty().shape {
        _ if text == ABSENT => Some(deletion()),
        _ if text.starts_with(ESCAPED) => json().map(|mut escaped| escaped["$value"].take()),
        _ if entry.is_kubelet_string() => None,
        Shape::Text => None,
        Shape::Argument => json().filter(Value::is_array),
        _ => json(),
    };
    value.unwrap_or_else(|| text.into())
}

pub(crate) fn sealed(text: &str, seal: &dyn Seal) -> String {
    json!({"sealed": seal.seal(text)}).to_string()
}

/// Decrypts `text` if it is encrypted.
pub(crate) fn open(text: &str, seal: Option<&dyn Seal>) -> Result<String, KeyError> {
    if !text.starts_with(SEALED) {
        return Ok(text.to_owned());
    }
    let seal = seal.ok_or(KeyError::Unavailable)?;
    let value: Value = serde_json::from_str(text).unwrap_or_default();
    value["sealed"]
        .as_str()
        .and_then(|sealed| seal.open(sealed))
        .ok_or(KeyError::Lost)
}

/// Whether a recorded value is encrypted, wholly or in part.
pub fn is_sealed(value: &str) -> bool {
    value.starts_with(SEALED)
        || (value.starts_with(LAYERS)
            && layers(value, "")
                .iter()
                .any(|layer| layer.value.starts_with(SEALED)))
}

/// A recorded value for display, without anything that may be secret. It is not escaped for terminals.
pub fn shown(map: &str, key: &str, value: &str) -> String {
    let each = layers(value, "").into_iter().map(|layer| {
        let entry = layer.entry(&Entry::new(map, key));
        let value = decode(&entry, &layer.value);
        let text = if layer.value == ABSENT {
            "<deleted>".to_owned()
        } else if is_sealed(&layer.value)
            || risk::sensitivity(&entry, &value) != Sensitivity::Public
        {
            "<redacted>".to_owned()
        } else {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        if layer.at.is_some() {
            format!("{}: {text}", entry.title())
        } else {
            text
        }
    });
    each.collect::<Vec<_>>().join(" + ")
}

/// Long strings by their hash.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct LongStrings(pub BTreeMap<String, Arc<str>>);

impl LongStrings {
    pub fn add(&mut self, text: &str) -> String {
        let hash = format!("{HASH}{:x}", Sha256::digest(text));
        self.0.entry(hash.clone()).or_insert_with(|| text.into());
        hash
    }

    /// Replaces long strings by their hash. So that nobody can refer to another's string, this
    /// includes strings that look like a hash.
    pub fn shorten(&mut self, value: &mut Value) {
        each_string(value, &mut |text| {
            if text.len() > LONG || text.starts_with(HASH) {
                *text = self.add(text);
            }
        });
    }

    /// Reverses [`shorten`](Self::shorten). Returns `None` if a string is unknown.
    pub fn expanded(&self, mut value: Value) -> Option<Value> {
        let mut is_complete = true;
        each_string(&mut value, &mut |text| match self.0.get(text) {
            Some(long) => *text = long.to_string(),
            None => is_complete &= !text.starts_with(HASH),
        });
        is_complete.then_some(value)
    }
}

/// The hashes in a shortened value.
pub(crate) fn hashes(value: Option<&Value>) -> BTreeSet<&str> {
    let texts = value.into_iter().flat_map(leaves).filter_map(Value::as_str);
    texts.filter(|text| text.starts_with(HASH)).collect()
}

fn each_string(value: &mut Value, visit: &mut dyn FnMut(&mut String)) {
    match value {
        Value::String(text) => visit(text),
        Value::Array(items) => items.iter_mut().for_each(|item| each_string(item, visit)),
        Value::Object(map) => map.values_mut().for_each(|value| each_string(value, visit)),
        _ => {}
    }
}
