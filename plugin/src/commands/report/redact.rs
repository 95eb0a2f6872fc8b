//! Removes patch values and possible secrets from objects and logs.
//!
//! A string is kept unchanged only if its field holds an identifier. Any other string, including
//! that of a field that this release does not know, is treated as free text.

use ichor_api::names;
use serde_json::{Map, Value};

use super::words::{MASK, Words, is_own};

/// Fields that hold names, addresses and states. So do those that end with `ID` or `Version`.
const IDENTIFIERS: [&str; 30] = [
    "action",
    "address",
    "done",
    "etcdMemberName",
    "extensions",
    "finalizers",
    "hardwareUUID",
    "holder",
    "holderIdentity",
    "id",
    "kind",
    "leader",
    "machine",
    "machines",
    "name",
    "namespace",
    "node",
    "nodeName",
    "operation",
    "patch",
    "phase",
    "platform",
    "reason",
    "remaining",
    "role",
    "state",
    "step",
    "type",
    "uid",
    "version",
];
/// Fields that hold values of a machine's configuration.
const VALUES: [&str; 7] = [
    "before",
    "endangeredKernelArgs",
    "found",
    "outdatedEtcdArgs",
    "replaces",
    "saved",
    "value",
];
/// Maps whose keys users choose.
const LABELS: [&str; 3] = ["annotations", "labels", "matchLabels"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    Identifier,
    Value,
    /// Is sometimes a patch value, and otherwise a name that messages need.
    Hidden,
    Labels,
    Text,
}

impl Field {
    /// The class of `key` in `object`, which is the value of the field `parent`.
    fn of(key: &str, parent: &str, object: &Map<String, Value>) -> Self {
        // Elsewhere, `patch` is the name of a TalosConfigPatch.
        if VALUES.contains(&key) || (parent, key) == ("spec", "patch") {
            Self::Value
        } else if ["configuredImage", "removing"].contains(&key)
            || (key == "key" && object.contains_key("map"))
        {
            Self::Hidden
        } else if LABELS.contains(&key) {
            Self::Labels
        } else if IDENTIFIERS.contains(&key) || key.ends_with("ID") || key.ends_with("Version") {
            Self::Identifier
        } else {
            Self::Text
        }
    }
}

/// Excludes sentences and URLs.
fn is_identifier(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._/:[]+".contains(c);
    text.chars().all(is_plain) && !text.contains("://")
}

/// Redacts objects, after it has learned the names and values in all of them.
#[derive(Debug, Default)]
pub(super) struct Redactor {
    pub words: Words,
}

impl Redactor {
    /// Records the identifiers and the patch values of `objects`.
    pub fn learn(&mut self, objects: &Value) {
        self.learn_field("", Field::Text, objects);
    }

    fn learn_field(&mut self, name: &str, field: Field, value: &Value) {
        match (field, value) {
            (_, Value::Array(items)) => {
                for item in items {
                    self.learn_field(name, field, item);
                }
            }
            (Field::Identifier, Value::String(text)) if is_identifier(text) => {
                self.words.allow(text);
            }
            (Field::Text, Value::String(id)) if name == "schematic" => self.words.shorten(id),
            (Field::Value, Value::String(text)) => {
                // Aliases and nesting are bounded by the parser's default limits.
                match serde_saphyr::from_multiple::<Value>(text) {
                    Ok(documents) => self.deny(&Value::Array(documents)),
                    Err(_) => self.words.deny(text),
                }
            }
            (Field::Identifier | Field::Text, Value::Object(object)) => {
                for (key, value) in object.iter().filter(|(key, _)| *key != "managedFields") {
                    self.learn_field(key, Field::of(key, name, object), value);
                }
            }
            _ => {}
        }
    }

    fn deny(&mut self, value: &Value) {
        match value {
            Value::String(text) => self.words.deny(text),
            Value::Number(number) => self.words.deny(&number.to_string()),
            Value::Array(items) => {
                for item in items {
                    self.deny(item);
                }
            }
            Value::Object(object) => {
                let settings = object
                    .iter()
                    .filter(|(key, _)| !["apiVersion", "kind"].contains(&key.as_str()));
                for (_, value) in settings {
                    self.deny(value);
                }
            }
            Value::Null | Value::Bool(_) => {}
        }
    }

    /// A copy of `objects` that is safe to publish.
    pub fn objects(&self, objects: &Value) -> Value {
        self.field("", Field::Text, objects)
    }

    fn field(&self, name: &str, field: Field, value: &Value) -> Value {
        match (field, value) {
            (_, Value::Array(items)) => items
                .iter()
                .map(|item| self.field(name, field, item))
                .collect(),
            (Field::Value | Field::Hidden, _) => MASK.into(),
            (Field::Identifier, Value::String(text)) if is_identifier(text) => value.clone(),
            (_, Value::String(text)) => self.words.filter(text).into(),
            (Field::Labels, Value::Object(labels)) => {
                let label = |(key, value): (&String, &Value)| {
                    // Other tools copy whole manifests into annotations.
                    let value = if name == "annotations" && !key.starts_with(names::GROUP) {
                        MASK.into()
                    } else {
                        self.field("", Field::Text, value)
                    };
                    (self.words.filter(key), value)
                };
                Value::Object(labels.iter().map(label).collect())
            }
            (_, Value::Object(object)) => {
                let kept = object.iter().filter(|(key, _)| *key != "managedFields");
                let field = |(key, value): (&String, &Value)| {
                    let value = self.field(key, Field::of(key, name, object), value);
                    // A later release may add a map whose keys users choose.
                    let is_field = key.chars().all(|c| c.is_ascii_alphabetic()) || is_own(key);
                    if is_field {
                        (key.clone(), value)
                    } else {
                        (self.words.filter(key), value)
                    }
                };
                Value::Object(kept.map(field).collect())
            }
            _ => value.clone(),
        }
    }

    /// Filters each line of a text, so that an unmatched quote affects only its own line.
    pub fn lines(&self, text: &str) -> String {
        text.lines()
            .map(|line| self.words.filter(line) + "\n")
            .collect()
    }

    /// Filters a log. The agent writes JSON, except when it panics.
    pub fn log(&self, log: &str) -> String {
        let line = |line: &str| match serde_json::from_str(line) {
            Ok(record @ Value::Object(_)) => self.record(&record).to_string() + "\n",
            _ => self.words.filter(line) + "\n",
        };
        log.lines().map(line).collect()
    }

    /// No field of a log record is trusted to hold an identifier.
    fn record(&self, value: &Value) -> Value {
        match value {
            Value::String(text) => self.words.filter(text).into(),
            Value::Number(number) if self.words.filter(&number.to_string()) == MASK => MASK.into(),
            Value::Array(items) => items.iter().map(|item| self.record(item)).collect(),
            Value::Object(object) => {
                let known = object.iter().filter(|(key, _)| is_own(key));
                Value::Object(
                    known
                        .map(|(key, value)| (key.clone(), self.record(value)))
                        .collect(),
                )
            }
            other => other.clone(),
        }
    }
}
