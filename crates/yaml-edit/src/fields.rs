//! Sets and removes fields of a document.

use granit_parser::ScalarStyle;
use serde_json::Value;

use super::layout::{Entry, Kind, Node};
use super::value::slot;
use super::{File, render, verified};

impl File<'_> {
    /// Sets a scalar or adds a field. A number in `path` selects a list item.
    ///
    /// Returns `None` if anything else would change, as when an alias shares the field.
    pub fn set(&self, document: usize, path: &[&str], value: &Value) -> Option<String> {
        let mut expected = self.values();
        *slot(expected.get_mut(document)?, path)? = value.clone();
        // A block scalar reads better, but can absorb the comments and blank lines after it.
        [false, true].into_iter().find_map(|on_one_line| {
            verified(self.written(document, path, value, on_one_line)?, &expected)
        })
    }

    /// Writes out the aliases that tie the scalar at `path` to other fields, so that
    /// [`set`](Self::set) can change it alone. No value changes.
    pub fn unshared(&self, document: usize, path: &[&str]) -> Option<String> {
        let (root, own) = (self.documents.get(document)?, self.node(document, path)?);
        let (anchored, mut aliases) = if let Kind::Alias(anchor) = own.kind {
            (
                root.descendants().find(|node| node.anchor == anchor)?,
                vec![own],
            )
        } else {
            let refers = |node: &&Node| matches!(node.kind, Kind::Alias(to) if to == own.anchor);
            (own, root.descendants().filter(refers).collect())
        };
        let literal = match &anchored.kind {
            _ if anchored.is_tagged => return None,
            Kind::Scalar(text, ScalarStyle::Plain) => text.clone(),
            Kind::Scalar(text, _) => render::json(&text.as_str().into()),
            _ => return None,
        };
        aliases.sort_by_key(|alias| alias.range.start);
        let edits = aliases
            .iter()
            .map(|alias| (alias.range.clone(), literal.clone()));
        verified(self.edited(edits.collect())?, &self.values())
    }

    pub(super) fn is_json(&self) -> bool {
        self.text.trim_start().starts_with(['{', '['])
    }

    fn written(
        &self,
        document: usize,
        path: &[&str],
        value: &Value,
        on_one_line: bool,
    ) -> Option<String> {
        let mut node = self.documents.get(document)?;
        let (mut column, mut in_flow, mut rest) = (0, false, path);
        while let [step, below @ ..] = rest {
            let (flow, first) = match &node.kind {
                Kind::Map { flow, entries } => (flow, entries.first().map(|e| e.place.start)),
                Kind::List { flow, items } => (flow, items.first().map(|item| item.range.start)),
                _ => break,
            };
            in_flow |= *flow;
            column = first.map_or(column, |at| at - self.line_start(at));
            let Some(child) = node.child(step) else {
                break;
            };
            (node, rest) = (child, below);
        }
        match (rest, &node.kind) {
            ([], Kind::Scalar(_, style)) => {
                Some(self.scalar(node, *style, value, column, in_flow || on_one_line))
            }
            ([first, below @ ..], Kind::Map { entries, .. }) => {
                let entry = self.flow_entry(first, below, value);
                Some(match entries.last().map(Entry::end) {
                    None => self.replaced(node.range.clone(), &format!("{{{entry}}}")),
                    Some(at) if in_flow => self.replaced(at..at, &format!(", {entry}")),
                    Some(at) if on_one_line => {
                        self.inserted(at, &format!("{}{entry}{}", " ".repeat(column), self.end()))
                    }
                    Some(at) => self.inserted(at, &self.lines(rest, value, column)),
                })
            }
            // A null, such as `annotations:` without a value.
            (keys, Kind::Scalar(..)) => {
                let gap = if node.range.is_empty() { " " } else { "" };
                let new = format!("{gap}{}", self.in_brackets(keys, value));
                Some(self.replaced(node.range.clone(), &new))
            }
            _ => None,
        }
    }

    /// Replaces a scalar with `value`, keeping its style.
    fn scalar(
        &self,
        node: &Node,
        style: ScalarStyle,
        value: &Value,
        column: usize,
        on_one_line: bool,
    ) -> String {
        let place = node.range.clone();
        // The header of a block scalar follows its anchor and tag.
        let said = self.text[place.clone()].trim_start_matches(|c| !matches!(c, '|' | '>'));
        let text = value.as_str().unwrap_or_default();
        let is_block = matches!(style, ScalarStyle::Literal | ScalarStyle::Folded);
        let (header, body) = said.split_once('\n').unwrap_or((said, ""));
        let first = body.lines().find(|line| !line.trim().is_empty());
        let indent = match first.filter(|_| is_block) {
            Some(line) => line[..line.len() - line.trim_start_matches(' ').len()].to_owned(),
            None => " ".repeat(column + 2),
        };
        // A block with a single line, such as a short inline patch, stays a block.
        let wants_block =
            text.contains('\n') || (is_block && node.text().is_some_and(|old| !old.contains('\n')));
        if wants_block
            && !on_one_line
            && let Some((mark, lines)) = render::block(text, &indent, self.end())
        {
            if is_block {
                let header = header.trim_end_matches('\r');
                let behind =
                    header.trim_start_matches(|c: char| "|>+-".contains(c) || c.is_ascii_digit());
                let kept = header.len() - behind.len();
                // Keep the blank lines after the block as separators, unless `+` makes them
                // content.
                let blank = if header[..kept].contains('+') || mark == "|+" {
                    ""
                } else {
                    let content = body.trim_end();
                    let rest = &body[content.len()..];
                    rest.split_once('\n').map_or("", |(_, blank)| blank)
                };
                let new = format!("{mark}{behind}{}{lines}{blank}", self.end());
                return self.replaced(place, &new);
            }
            // Only a comment can follow the value. Move it after the block header.
            let line_end = self.text[place.end..]
                .find('\n')
                .map_or(self.text.len(), |n| place.end + n + 1);
            let comment = self.text[place.end..line_end].trim_end();
            let gap = if place.is_empty() { " " } else { "" };
            let new = format!("{gap}{mark}{comment}{}{lines}", self.end());
            return self.replaced(place.start..line_end, &new);
        }
        let mut new = match style {
            ScalarStyle::SingleQuoted
                if value.is_string() && !text.contains(render::needs_escape) =>
            {
                format!("'{}'", text.replace('\'', "''"))
            }
            ScalarStyle::DoubleQuoted => render::json(value),
            _ => self.inline(value),
        };
        if place.is_empty() {
            new.insert(0, ' ');
        }
        if is_block {
            new.push_str(self.end());
        }
        self.replaced(place, &new)
    }

    /// Renders `value` nested under `keys`, as whole lines.
    fn lines(&self, keys: &[&str], value: &Value, column: usize) -> String {
        let below = keys.iter().rev().fold(value.clone(), |value, key| {
            Value::Object([((*key).to_owned(), value)].into_iter().collect())
        });
        self.indented(&render::manifest(&below), column)
    }

    /// Renders `value` on one line, in the syntax of the file.
    fn inline(&self, value: &Value) -> String {
        if self.is_json() {
            render::json(value)
        } else {
            render::inline(value)
        }
    }

    /// Renders `value` nested under `keys`, on one line.
    fn in_brackets(&self, keys: &[&str], value: &Value) -> String {
        match keys {
            [] => self.inline(value),
            [first, below @ ..] => format!("{{{}}}", self.flow_entry(first, below, value)),
        }
    }

    fn flow_entry(&self, key: &str, below: &[&str], value: &Value) -> String {
        let key = self.inline(&key.into());
        format!("{key}: {}", self.in_brackets(below, value))
    }

    /// Removes a field, and each enclosing map that becomes empty.
    ///
    /// Returns `None` if the field is missing or anything else would change.
    pub fn unset(&self, document: usize, path: &[&str]) -> Option<String> {
        self.node(document, path)?;
        let root = self.documents.get(document)?;
        let map_at = |path: &[&str]| {
            let map = path.iter().try_fold(root, |node, key| node.get(key))?;
            match &map.kind {
                Kind::Map { flow, entries } => Some((flow, entries)),
                _ => None,
            }
        };
        let (mut last, mut above) = path.split_last()?;
        while map_at(above)?.1.len() == 1 && !above.is_empty() {
            (last, above) = above.split_last()?;
        }
        let (flow, entries) = map_at(above)?;
        let at = entries.iter().position(|entry| entry.key == *last)?;
        let (start, own_end) = (entries[at].place.start, entries[at].end());
        let place = match (*flow, entries.get(at + 1), at.checked_sub(1)) {
            (true, Some(next), _) => start..next.place.start,
            (true, None, Some(before)) => entries[before].end()..own_end,
            (true, None, None) => start..own_end,
            (false, ..) => self.line_start(start)..self.line_end(own_end),
        };
        let mut expected = self.values();
        let map = slot(&mut expected[document], above)?.as_object_mut()?;
        map.remove(*last)?;
        // The root, or a map with a merge key, cannot be removed with its last field.
        if map.is_empty() {
            return None;
        }
        verified(self.replaced(place, ""), &expected)
    }
}
