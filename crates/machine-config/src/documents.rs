//! Reads, merges and writes whole configuration documents. Each document is one entry, whose value is
//! its content as JSON, without `apiVersion`, `kind` and `name`.

use ichor_yaml_edit::File;
use serde_json::{Map, Value};

use crate::patch_text;

/// Lists that Talos replaces; it adds to the others.
const REPLACED: [&str; 3] = ["domains", "ingress", "ports"];

/// There is one of each, without a name.
pub(super) const NAMELESS: [&str; 10] = [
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

/// The name of a document, empty where it has none, and what it says.
pub(super) fn content(mut document: Map<String, Value>) -> Option<(String, Value)> {
    document.remove("apiVersion");
    document.remove("kind");
    let name = match document.remove("name") {
        Some(Value::String(name)) => name,
        None => String::new(),
        Some(_) => return None,
    };
    Some((name, Value::Object(document)))
}

/// The whole document again.
pub(super) fn whole(kind: &str, name: &str, value: &str) -> Option<Value> {
    let mut document = Value::Object(serde_json::from_str(value).ok()?);
    document["apiVersion"] = "v1alpha1".into();
    document["kind"] = kind.into();
    if !name.is_empty() {
        document["name"] = name.into();
    }
    Some(document)
}

/// Whether it has anything in it that Talos takes for an order, or for nothing.
pub(super) fn is_plain(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Array(items) => items.iter().all(is_plain),
        Value::Object(map) => map
            .iter()
            .all(|(key, value)| key != "$patch" && is_plain(value)),
        _ => true,
    }
}

/// Whether it has a URL with a login in it, or a disk's passphrase.
pub(super) fn has_login(value: &Value) -> bool {
    match value {
        Value::String(text) => text.split_once("://").is_some_and(|(_, rest)| {
            let host = rest.split('/').next();
            host.is_some_and(|host| host.contains('@'))
        }),
        Value::Array(items) => items.iter().any(has_login),
        Value::Object(map) => map.contains_key("passphrase") || map.values().any(has_login),
        _ => false,
    }
}

/// The same of a document on a machine.
pub(super) fn tells_login(text: &str) -> bool {
    (text.contains('@') || text.contains("passphrase"))
        && serde_json::from_str(text).is_ok_and(|value| has_login(&value))
}

/// Whether each number, yes and no of it stands in `text` as it is written again: Talos may take it for a text.
pub(super) fn is_as_written(value: &Value, text: &str) -> bool {
    match value {
        Value::Number(_) | Value::Bool(_) => text.contains(&value.to_string()),
        Value::Array(items) => items.iter().all(|item| is_as_written(item, text)),
        Value::Object(map) => map.values().all(|value| is_as_written(value, text)),
        _ => true,
    }
}

/// What stands there once `patch` is laid on `before`, as Talos merges them. An item that is there already is
/// not added again.
pub(super) fn merged(before: Option<&str>, patch: &str) -> String {
    fn lay(on: &mut Value, patch: Value, key: &str) {
        match (on, patch) {
            (Value::Object(on), Value::Object(patch)) => {
                for (key, value) in patch {
                    lay(on.entry(&key).or_insert(Value::Null), value, &key);
                }
            }
            (Value::Array(on), Value::Array(patch)) if !REPLACED.contains(&key) => {
                for item in patch {
                    if !on.contains(&item) {
                        on.push(item);
                    }
                }
            }
            (on, patch) => *on = patch,
        }
    }
    let read = |text: &str| serde_json::from_str(text).ok();
    match (before.and_then(read), read(patch)) {
        (Some(mut value), Some(patch)) => {
            lay(&mut value, patch, "");
            value.to_string()
        }
        _ => patch.to_owned(),
    }
}

/// What a document says.
pub(super) fn stands(file: &File<'_>, kind: &str, name: &str) -> Option<String> {
    let text = file.document(file.named(kind, name)?)?;
    match patch_text::documents(text).ok()?.pop()? {
        (_, Value::Object(document)) => Some(content(document)?.1.to_string()),
        _ => None,
    }
}

/// The text with a document that says `value`, or without it.
pub(super) fn lay(file: &File<'_>, kind: &str, name: &str, value: Option<&str>) -> Option<String> {
    let at = file.named(kind, name);
    match value {
        Some(value) => Some(file.with_document(at, &whole(kind, name, value)?)),
        None => file.without(at?),
    }
}
