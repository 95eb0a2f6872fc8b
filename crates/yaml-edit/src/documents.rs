//! Adds, replaces and removes whole documents.

use std::ops::Range;

use serde_json::Value;

use super::{File, render, verified};

impl File<'_> {
    /// Replaces a document with `new`, or appends `new` if `document` is `None`.
    pub fn with_document(&self, document: Option<usize>, new: &Value) -> String {
        let text = render::manifest(new);
        let Some(document) = document.filter(|at| *at < self.documents.len()) else {
            let end = if self.text.ends_with('\n') { "" } else { "\n" };
            return format!("{}{end}---\n{text}", self.text);
        };
        // Without the final line break, a comment after the old document stays.
        self.spliced(document, text.trim_end(), new)
            .unwrap_or_else(|| self.with_text(document, &text))
    }

    /// Replaces a document with the text of another.
    pub fn with_text(&self, document: usize, new: &str) -> String {
        let Some(old) = self.documents.get(document) else {
            return self.text.to_owned();
        };
        let value = File::read(new).and_then(|file| file.values().pop());
        let spliced = value.and_then(|value| self.spliced(document, new, &value));
        // Nearby comments or blank lines would change the meaning of `new`, so they go too.
        spliced.unwrap_or_else(|| {
            let end = if new.ends_with('\n') { "" } else { "\n" };
            self.replaced(self.section(&old.range), &format!("---\n{new}{end}"))
        })
    }

    fn spliced(&self, document: usize, new: &str, value: &Value) -> Option<String> {
        let place = self.documents.get(document)?.range.clone();
        let edited = match (
            self.text[place.clone()].ends_with('\n'),
            new.ends_with('\n'),
        ) {
            (true, false) => self.replaced(place, &format!("{new}\n")),
            (false, true) => self.replaced(place.start..self.line_end(place.end), new),
            _ => self.replaced(place, new),
        };
        let mut expected = self.values();
        expected[document] = value.clone();
        verified(edited, &expected)
    }

    /// Removes a document. Returns `None` if it is the only one or cannot be removed safely.
    pub fn without(&self, document: usize) -> Option<String> {
        if self.documents.len() < 2 {
            return None;
        }
        let own = &self.documents.get(document)?.range;
        let mut place = self.section(own);
        // Comments above the first document describe the file.
        if document == 0 {
            place.start = self.line_start(own.start);
        }
        let mut expected = self.values();
        expected.remove(document);
        verified(self.replaced(place, ""), &expected)
    }

    /// A document with its `---` line and comments, up to the next document marker.
    fn section(&self, document: &Range<usize>) -> Range<usize> {
        let mut start = self.text.len() - self.text.trim_start_matches('\u{feff}').len();
        let mut at = start;
        for line in self.text[start..].split_inclusive('\n') {
            match line.split([' ', '\t', '\r', '\n']).next() {
                Some("---" | "...") if at > document.start => break,
                Some("---") => start = at,
                Some("...") => start = at + line.len(),
                _ => {}
            }
            at += line.len();
        }
        start..at
    }
}
