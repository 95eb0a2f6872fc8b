//! Converts parsed nodes to values, so that the result of an edit can be checked.

use std::collections::HashMap;

use granit_parser::ScalarStyle;
use serde_json::{Map, Value};

use super::layout::{Kind, Node};

/// The value of a document. The parser has already bounded its expanded size and depth.
pub(super) fn resolve(root: &Node) -> Value {
    let anchored = root.descendants().filter(|node| node.anchor != 0);
    expand(root, &anchored.map(|node| (node.anchor, node)).collect())
}

fn expand(node: &Node, anchors: &HashMap<usize, &Node>) -> Value {
    match &node.kind {
        Kind::Scalar(text, ScalarStyle::Plain) if !node.is_tagged => match text.as_str() {
            "" | "~" | "null" | "Null" | "NULL" => Value::Null,
            "true" | "True" | "TRUE" => true.into(),
            "false" | "False" | "FALSE" => false.into(),
            text => text.parse().map_or_else(|_| text.into(), Value::Number),
        },
        Kind::Scalar(text, _) => text.as_str().into(),
        Kind::Alias(anchor) => anchors
            .get(anchor)
            .map_or(Value::Null, |node| expand(node, anchors)),
        Kind::List { items, .. } => items.iter().map(|item| expand(item, anchors)).collect(),
        Kind::Map { entries, .. } => {
            let (mut map, mut merged) = (Map::new(), Vec::new());
            for entry in entries {
                match expand(&entry.value, anchors) {
                    Value::Array(maps) if entry.is_merge() => merged.extend(maps),
                    value if entry.is_merge() => merged.push(value),
                    value => drop(map.insert(entry.key.clone(), value)),
                }
            }
            for (key, value) in merged.iter().filter_map(Value::as_object).flatten() {
                map.entry(key).or_insert_with(|| value.clone());
            }
            Value::Object(map)
        }
    }
}

/// The value at `path`, created as null if it is missing.
pub(super) fn slot<'v>(root: &'v mut Value, path: &[&str]) -> Option<&'v mut Value> {
    path.iter().try_fold(root, |value, step| {
        if value.is_object() || value.is_null() {
            Some(&mut value[*step])
        } else {
            value.get_mut(step.parse::<usize>().ok()?)
        }
    })
}
