//! Applies many changes to a document in one pass.

use serde_json::{Value, json};

use super::layout::{Kind, Node};
use super::{Edit, File};

impl File<'_> {
    /// Rewrites the fields of a document that differ between `old` and `new`. `render` writes a
    /// mapping in block style.
    ///
    /// The caller decides how scalars are typed, and must therefore verify the result.
    pub fn rewritten(
        &self,
        document: usize,
        old: &Value,
        new: &Value,
        render: fn(&Value) -> String,
    ) -> Option<String> {
        let Some(edits) = self.edits(self.documents.get(document)?, old, new, render) else {
            return Some(self.with_text(document, &render(new)));
        };
        self.edited(edits)
    }

    /// The edits in text order, or `None` if the node must be replaced as a whole.
    fn edits(
        &self,
        node: &Node,
        old: &Value,
        new: &Value,
        render: fn(&Value) -> String,
    ) -> Option<Vec<Edit>> {
        let Kind::Map {
            flow: false,
            entries,
        } = &node.kind
        else {
            return None;
        };
        let (old, new) = (
            old.as_object()?,
            new.as_object().filter(|new| !new.is_empty())?,
        );
        let first = entries.first()?.place.start;
        let column = first - self.line_start(first);
        let lines = |key: &str, value: &Value| self.indented(&render(&json!({key: value})), column);
        let (mut edits, mut end) = (Vec::new(), first);
        for entry in entries {
            end = self.line_end(entry.end());
            let (old, new) = (old.get(&entry.key), new.get(&entry.key));
            if old == new {
                continue;
            }
            let below = old
                .zip(new)
                .and_then(|(old, new)| self.edits(&entry.value, old, new, render));
            edits.extend(below.unwrap_or_else(|| {
                let text = new.map(|new| lines(&entry.key, new)).unwrap_or_default();
                vec![(self.line_start(entry.place.start)..end, text)]
            }));
        }
        for (key, value) in new {
            if old.get(key) != Some(value) && node.get(key).is_none() {
                edits.push((end..end, lines(key, value)));
            }
        }
        Some(edits)
    }
}
