//! Sets a list or a map by editing only the parts that differ, so that the rest keeps its comments.

use itertools::Itertools as _;
use serde_json::{Map, Value, json};

use super::layout::{Entry, Kind, Node};
use super::value::slot;
use super::{Edit, File, render, verified};

impl File<'_> {
    /// Like [`set`](Self::set), for a value that is a list or a map.
    pub fn set_structure(&self, document: usize, path: &[&str], value: &Value) -> Option<String> {
        let old = self.values();
        let mut new = old.clone();
        *slot(new.get_mut(document)?, path)? = value.clone();
        let root = self.documents.get(document)?;
        let edits = self.changes(root, &old[document], &new[document], false)?;
        verified(self.edited(edits)?, &new)
    }

    /// The edits in text order. `None` if the node's whole entry or item must be replaced, which
    /// never happens within a flow collection.
    fn changes(&self, node: &Node, old: &Value, new: &Value, in_flow: bool) -> Option<Vec<Edit>> {
        if old == new {
            return Some(Vec::new());
        }
        let whole = || vec![(node.range.clone(), self.flow(new))];
        match (&node.kind, old, new) {
            (Kind::Map { flow, entries }, Value::Object(old), Value::Object(new))
                if !entries.is_empty() && !new.is_empty() =>
            {
                if *flow {
                    Some(self.flow_map(entries, old, new).unwrap_or_else(whole))
                } else {
                    self.block_map(entries, old, new)
                }
            }
            (Kind::List { flow, items }, Value::Array(old), Value::Array(new))
                if !items.is_empty() && !new.is_empty() =>
            {
                if *flow {
                    Some(whole())
                } else {
                    self.block_list(items, old, new)
                }
            }
            (Kind::Scalar(..), Value::String(_), Value::String(_)) => Some(whole()),
            _ => in_flow.then(whole),
        }
    }

    fn flow_map(
        &self,
        entries: &[Entry],
        old: &Map<String, Value>,
        new: &Map<String, Value>,
    ) -> Option<Vec<Edit>> {
        let mut edits = Vec::new();
        for Entry { key, value, .. } in entries {
            edits.extend(self.changes(value, old.get(key)?, new.get(key)?, true)?);
        }
        let end = entries.last()?.end();
        for (key, value) in new.iter().filter(|(key, _)| !old.contains_key(*key)) {
            let key = self.flow(&key.as_str().into());
            edits.push((end..end, format!(", {key}: {}", self.flow(value))));
        }
        Some(edits)
    }

    fn block_map(
        &self,
        entries: &[Entry],
        old: &Map<String, Value>,
        new: &Map<String, Value>,
    ) -> Option<Vec<Edit>> {
        let first = entries.first()?.place.start;
        let column = first - self.line_start(first);
        let (mut edits, mut end) = (Vec::new(), first);
        for entry in entries {
            end = self.line_end(entry.end());
            let (start, key) = (entry.place.start, entry.key.as_str());
            match (old.get(key), new.get(key)) {
                (Some(old), Some(new)) => {
                    let below = self.changes(&entry.value, old, new, false);
                    edits.extend(below.unwrap_or_else(|| {
                        let lines = self.in_block(&json!({key: new}), column);
                        vec![(start..end, lines.trim_start().to_owned())]
                    }));
                }
                (Some(_), None) => {
                    let line = self.line_start(start);
                    // The first entry of a list item shares its line with the dash.
                    if !self.text[line..start].trim().is_empty() {
                        return None;
                    }
                    edits.push((line..end, String::new()));
                }
                (None, _) => {}
            }
        }
        for (key, value) in new {
            if old.get(key) != Some(value) && entries.iter().all(|entry| entry.key != *key) {
                edits.push((end..end, self.in_block(&json!({key: value}), column)));
            }
        }
        Some(edits)
    }

    fn block_list(&self, items: &[Node], old: &[Value], new: &[Value]) -> Option<Vec<Edit>> {
        let column = self.text[self.dash_line(items.first()?.range.start)?..].find('-')?;
        let lines = |item: &Value| self.in_block(&json!([item]), column);
        let (mut edits, mut rest, mut end) = (Vec::new(), new, None);
        for (index, (node, value)) in items.iter().zip(old).enumerate() {
            let place = self.dash_line(node.range.start)?..self.line_end(node.range.end);
            // Insert below the previous item, so that a comment stays above the item that it describes.
            let above = end.replace(place.end).unwrap_or(place.start);
            let same = rest.iter().position(|item| item == value);
            let similar = || rest.iter().position(|item| is_edited(value, item));
            let Some(at) = same
                .or_else(similar)
                .filter(|at| same.is_some() || !old[index..].contains(&rest[*at]))
            else {
                edits.push((place, String::new()));
                continue;
            };
            edits.extend(rest[..at].iter().map(|item| (above..above, lines(item))));
            let below = self.changes(node, value, &rest[at], false);
            edits.extend(below.unwrap_or_else(|| vec![(place, lines(&rest[at]))]));
            rest = &rest[at + 1..];
        }
        let end = end?;
        edits.extend(rest.iter().map(|item| (end..end, lines(item))));
        Some(edits)
    }

    /// Renders `value` as whole lines in block style.
    fn in_block(&self, value: &Value, column: usize) -> String {
        self.indented(&block(value).join("\n"), column)
    }

    fn flow(&self, value: &Value) -> String {
        match value {
            _ if self.is_json() => render::json(value),
            Value::Array(items) => {
                format!("[{}]", items.iter().map(|item| self.flow(item)).join(", "))
            }
            Value::Object(map) => {
                let entries =
                    ordered(map).map(|(key, value)| format!("{key}: {}", self.flow(value)));
                format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
            }
            scalar => render::inline(scalar),
        }
    }
}

/// Whether `new` is probably an edit of the list item `old`, because its leading field is the same.
fn is_edited(old: &Value, new: &Value) -> bool {
    let (Some(old), Some(new)) = (old.as_object(), new.as_object()) else {
        return false;
    };
    ordered(old).next() == ordered(new).next()
}

/// The rendered keys with their values: maps, then scalars, then lists, which can be long.
fn ordered(map: &Map<String, Value>) -> impl Iterator<Item = (String, &Value)> {
    map.iter()
        .sorted_by_key(|(key, value)| (value.is_array(), !value.is_object(), key.as_str()))
        .map(|(key, value)| (render::inline(&key.as_str().into()), value))
}

fn block(value: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    match value {
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                let own = block(item).into_iter().enumerate();
                lines.extend(
                    own.map(|(n, line)| format!("{} {line}", if n == 0 { '-' } else { ' ' })),
                );
            }
        }
        Value::Object(map) if !map.is_empty() => {
            for (key, value) in ordered(map) {
                let pad = match value {
                    Value::Array(items) if !items.is_empty() => "",
                    Value::Object(map) if !map.is_empty() => "  ",
                    _ => {
                        lines.push(format!("{key}: {}", render::inline(value)));
                        continue;
                    }
                };
                lines.push(format!("{key}:"));
                lines.extend(block(value).iter().map(|line| format!("{pad}{line}")));
            }
        }
        _ => lines.push(render::inline(value)),
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "\
spec:
  list:
    # The large ones.
    - target: {role: worker}
      image: a # pinned
      names:
        - b # storage
        - d
    - target: {role: controlplane}
      image: a
  other: 1
";

    fn set(text: &str, value: &Value) -> Option<String> {
        File::read(text)?.set_structure(0, &["spec", "list"], value)
    }

    #[test]
    fn only_the_differing_lines_of_a_list_change() {
        let worker = json!({"target": {"role": "worker"}, "image": "a", "names": ["b", "d"]});
        let last = json!({"target": {"role": "controlplane"}, "image": "a"});
        let with = |item: &Value, key: &str, value: Value| {
            let mut item = item.clone();
            item[key] = value;
            item
        };
        let named = json!({"target": {"machines": ["m"]}, "image": "a"});
        let bare = with(&last, "target", json!({"role": "worker"}));
        for (list, from, to) in [
            (
                json!([with(&worker, "image", json!("z")), last]),
                "a # pinned",
                "z # pinned",
            ),
            (
                json!([with(&worker, "names", json!(["b", "c", "d"])), last]),
                "- d\n",
                "- c\n        - d\n",
            ),
            (
                json!([with(&worker, "names", json!(["b"])), last]),
                "        - d\n",
                "",
            ),
            (
                json!([bare, last]),
                "      names:\n        - b # storage\n        - d\n",
                "",
            ),
            (
                json!([worker, with(&last, "names", json!(["e"]))]),
                "  other",
                "      names:\n      - e\n  other",
            ),
            (
                json!([worker, named, last]),
                "- d\n",
                "- d\n    - target:\n        machines:\n        - m\n      image: a\n",
            ),
            (
                json!([worker]),
                "    - target: {role: controlplane}\n      image: a\n",
                "",
            ),
        ] {
            let expected = LIST.replacen(from, to, 1);
            assert_eq!(set(LIST, &list).unwrap(), expected);
            let windows = set(&LIST.replace('\n', "\r\n"), &list).unwrap();
            assert_eq!(windows, expected.replace('\n', "\r\n"));
        }
    }

    #[test]
    fn a_new_list_follows_the_style_around_it() {
        let list = json!([{"a": ["x"]}]);
        for (text, expected) in [
            ("spec:\n  b: 1", "spec:\n  b: 1\n  list:\n  - a:\n    - x\n"),
            ("spec:\n  list: []\n", "spec:\n  list:\n  - a:\n    - x\n"),
            ("spec: {b: 1} # c\n", "spec: {b: 1, list: [{a: [x]}]} # c\n"),
            ("spec:\n  list: [y]\n", "spec:\n  list: [{a: [x]}]\n"),
            (
                r#"{"spec": {"b": 1}}"#,
                r#"{"spec": {"b": 1, "list": [{"a":["x"]}]}}"#,
            ),
        ] {
            assert_eq!(set(text, &list).as_deref(), Some(expected));
        }
        assert_eq!(set("spec:\n  list: &l [y]\n  b: *l\n", &list), None);
    }
}
