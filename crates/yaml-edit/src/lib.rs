//! Edits YAML text in place, for manifests in Git and Talos machine configurations.
//!
//! An edit keeps the comments and formatting of the rest of the file. The result is parsed
//! again, and is used only if it differs from the original by exactly the requested change.

mod documents;
mod fields;
mod layout;
pub mod limits;
mod lists;
mod render;
mod rewrite;
mod structures;
#[cfg(test)]
mod tests;
mod value;

use std::ops::Range;

use serde_json::Value;

use self::layout::Node;
pub use self::lists::item;
pub use self::render::{block, inline, manifest};

/// A range of the text, and its replacement.
type Edit = (Range<usize>, String);

/// A YAML file and the positions of its documents.
#[derive(Debug)]
pub struct File<'t> {
    text: &'t str,
    documents: Vec<Node>,
}

impl<'t> File<'t> {
    /// Parses `text`. Returns `None` for invalid YAML, complex keys or input beyond [`limits`].
    pub fn read(text: &'t str) -> Option<Self> {
        let documents = layout::read(text)?;
        Some(Self { text, documents })
    }

    /// The first document of `kind`. `None` finds the first document without a kind.
    pub fn find(&self, kind: Option<&str>) -> Option<usize> {
        let is_it = |root: &Node| root.get("kind").and_then(Node::text) == kind;
        self.documents.iter().position(is_it)
    }

    /// The source text of a document.
    pub fn document(&self, document: usize) -> Option<&'t str> {
        self.text.get(self.documents.get(document)?.range.clone())
    }

    /// The scalar at `path` in a document. A number selects a list item.
    pub fn text(&self, document: usize, path: &[&str]) -> Option<&str> {
        self.node(document, path)?.text()
    }

    /// The file's line ending.
    fn end(&self) -> &'static str {
        let first = self.text.split_inclusive('\n').next().unwrap_or_default();
        if first.ends_with("\r\n") {
            "\r\n"
        } else {
            "\n"
        }
    }

    fn replaced(&self, place: Range<usize>, by: &str) -> String {
        format!(
            "{}{by}{}",
            &self.text[..place.start],
            &self.text[place.end..]
        )
    }

    /// The text after `edits`, which are in text order.
    fn edited(&self, edits: Vec<Edit>) -> Option<String> {
        let (mut text, mut copied) = (String::new(), 0);
        for (place, by) in edits {
            text.push_str(self.text.get(copied..place.start)?);
            if place.start == self.text.len() && !text.ends_with('\n') {
                text.push_str(self.end());
            }
            text.push_str(&by);
            copied = place.end;
        }
        Some(text + &self.text[copied..])
    }

    /// The value of each document, with aliases and merge keys resolved.
    pub fn values(&self) -> Vec<Value> {
        self.documents.iter().map(value::resolve).collect()
    }

    /// The line, from 1, on which the value at `path` starts. A number selects a list item.
    pub fn line(&self, document: usize, path: &[&str]) -> Option<usize> {
        let start = self.node(document, path)?.range.start;
        Some(self.text.get(..start)?.matches('\n').count() + 1)
    }

    fn node(&self, document: usize, path: &[&str]) -> Option<&Node> {
        let root = self.documents.get(document)?;
        path.iter().try_fold(root, |node, step| node.child(step))
    }

    fn line_start(&self, at: usize) -> usize {
        layout::line_start(self.text, at)
    }

    /// The end of the line on which a node ends at `at`. A block scalar already includes its
    /// newline.
    fn line_end(&self, at: usize) -> usize {
        let from = at - usize::from(self.text[..at].ends_with('\n'));
        let end = self.text[from..].find('\n');
        end.map_or(self.text.len(), |n| from + n + 1)
    }

    /// Moves the lines of `text` to `column`, and gives them the file's line ending.
    fn indented(&self, text: &str, column: usize) -> String {
        let pad = " ".repeat(column);
        let line = |line: &str| match line {
            "" => self.end().to_owned(),
            line => format!("{pad}{line}{}", self.end()),
        };
        text.lines().map(line).collect()
    }

    /// Inserts `lines` below the line that contains `at`.
    fn inserted(&self, at: usize, lines: &str) -> String {
        let at = self.line_end(at);
        let open = !self.text[..at].ends_with('\n');
        self.replaced(
            at..at,
            &format!("{}{lines}", if open { self.end() } else { "" }),
        )
    }
}

/// Returns `edited` if its documents have exactly the `expected` values.
fn verified(edited: String, expected: &[Value]) -> Option<String> {
    let matches = File::read(&edited)?.values() == expected;
    matches.then_some(edited)
}
