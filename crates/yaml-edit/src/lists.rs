//! Adds and removes list items.

use serde_json::Value;

use super::layout::Kind;
use super::value::slot;
use super::{File, render, verified};

impl File<'_> {
    /// Appends `item` to a list, in the format that [`item`] decodes.
    ///
    /// Returns `None` if anything else would change.
    pub fn with_item(&self, document: usize, path: &[&str], item: &str) -> Option<String> {
        let item = self::item(item);
        let new = render::inline(&item);
        let mut expected = self.values();
        match slot(expected.get_mut(document)?, path)? {
            Value::Array(items) => items.push(item),
            Value::Null => return self.set(document, path, &Value::Array(vec![item])),
            _ => return None,
        }
        let list = self.node(document, path)?;
        let Kind::List { flow, items } = &list.kind else {
            return None;
        };
        let edited = match items.last().map(|last| &last.range) {
            None => self.replaced(list.range.clone(), &format!("[{new}]")),
            Some(last) if *flow => self.replaced(last.end..last.end, &format!(", {new}")),
            Some(last) => {
                let (indent, _) = self.text[self.dash_line(last.start)?..].split_once('-')?;
                self.inserted(last.end, &format!("{indent}- {new}{}", self.end()))
            }
        };
        verified(edited, &expected)
    }

    /// Removes the item at `index` from a list. Removing the only item leaves `[]`.
    ///
    /// Returns `None` if the item is missing or anything else would change.
    pub fn without_item(&self, document: usize, path: &[&str], index: usize) -> Option<String> {
        let list = self.node(document, path)?;
        let Kind::List { flow, items } = &list.kind else {
            return None;
        };
        let own = &items.get(index)?.range;
        let mut edited = match (*flow, items.get(index + 1), index.checked_sub(1)) {
            (true, Some(next), _) => self.replaced(own.start..next.range.start, ""),
            (true, None, Some(before)) => self.replaced(items[before].range.end..own.end, ""),
            (true, None, None) => self.replaced(list.range.clone(), "[]"),
            (false, ..) => self.replaced(self.dash_line(own.start)?..self.line_end(own.end), ""),
        };
        if !flow && items.len() == 1 {
            edited = File::read(&edited)?.set(document, path, &Value::Array(Vec::new()))?;
        }
        let mut expected = self.values();
        let values = slot(&mut expected[document], path)?.as_array_mut()?;
        values.get(index)?;
        values.remove(index);
        verified(edited, &expected)
    }

    /// The start of the line with the dash of the item that starts at `at`.
    pub(super) fn dash_line(&self, mut at: usize) -> Option<usize> {
        loop {
            let start = self.line_start(at);
            if self.text[start..at].trim_start().starts_with('-') {
                return Some(start);
            }
            at = self.text[..start].rfind('\n')?;
        }
    }
}

/// Decodes a list item: a map if `text` is a JSON object, or else a string.
pub fn item(text: &str) -> Value {
    let map = serde_json::from_str(text).ok();
    let map = map.filter(|value| matches!(value, Value::Object(_)));
    map.unwrap_or_else(|| Value::String(text.to_owned()))
}
