//! Label and field selectors, and strategic merge patches.

use json_patch::merge;
use serde_json::Value;

/// The namespace and the selectors of a list or a watch. Empty parts select everything.
#[derive(Clone, Debug, Default)]
pub struct Selector {
    pub namespace: String,
    pub labels: String,
    pub fields: String,
}

impl Selector {
    pub fn matches(&self, object: &Value) -> bool {
        let metadata = &object["metadata"];
        let field = |path: &str| path.split('.').fold(object, |value, key| &value[key]);
        (self.namespace.is_empty() || metadata["namespace"] == self.namespace)
            && holds(&self.labels, |key| metadata["labels"][key].as_str())
            && holds(&self.fields, |path| {
                Some(field(path).as_str().unwrap_or_default())
            })
    }
}

fn holds<'a>(selector: &str, value: impl Fn(&str) -> Option<&'a str>) -> bool {
    selector
        .split(',')
        .filter(|term| !term.is_empty())
        .all(|term| {
            if let Some((key, other)) = term.split_once("!=") {
                value(key) != Some(other)
            } else if let Some((key, wanted)) = term.split_once('=') {
                value(key) == Some(wanted.trim_start_matches('='))
            } else if let Some(key) = term.strip_prefix('!') {
                value(key).is_none()
            } else {
                value(term).is_some()
            }
        })
}

/// Whether `object` has all of the `matchLabels` in the selector of `owner`.
pub fn selects(owner: &Value, object: &Value) -> bool {
    let wanted = owner["spec"]["selector"]["matchLabels"].as_object();
    let labels = &object["metadata"]["labels"];
    owner["metadata"]["namespace"] == object["metadata"]["namespace"]
        && wanted.is_some_and(|wanted| wanted.iter().all(|(key, value)| labels[key] == *value))
}

/// Like a JSON merge patch, but merges `status.conditions` by type.
pub fn merge_strategically(target: &mut Value, patch: &Value) {
    let mut conditions = items(&target["status"]["conditions"]).to_vec();
    let changed = items(&patch["status"]["conditions"]);
    for new in changed {
        match conditions.iter_mut().find(|old| old["type"] == new["type"]) {
            Some(old) => merge(old, new),
            None => conditions.push(new.clone()),
        }
    }
    conditions.retain(|condition| condition["$patch"] != "delete");
    merge(target, patch);
    if !changed.is_empty() {
        target["status"]["conditions"] = conditions.into();
    }
}

/// The items of a list, or none for any other value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A string, or the empty string for any other value.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
