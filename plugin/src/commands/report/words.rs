//! Removes from free text every word that could be a secret.
//!
//! A message can quote a value from a Secret, or from a patch that no longer exists, so searching
//! for known secrets is not enough. A word is kept only if it is known to be harmless.

use std::collections::{BTreeSet, HashSet};
use std::sync::LazyLock;

use k8s_openapi::jiff::Timestamp;

/// What replaces a word.
pub(super) const MASK: &str = "***";

/// The words that a report may disclose, in lowercase. Add only words of Ichor's own messages.
static VOCABULARY: LazyLock<HashSet<&str>> =
    LazyLock::new(|| include_str!("vocabulary.txt").lines().collect());

/// Punctuation around a word.
const PUNCTUATION: &[char] = &[
    '(', ')', '[', ']', '{', '}', ',', '.', ';', ':', '\'', '"', '`',
];
/// What separates the names in a URL, a path, an image or a list.
const SEPARATORS: &[char] = &['/', ':', ','];
/// Shorter values are as likely to be a count or an ordinary word of the message.
const SHORTEST_VALUE: usize = 4;
/// How much of a schematic ID is kept.
const SHORT_ID: usize = 8;

/// Decides which words are kept.
#[derive(Debug, Default)]
pub(super) struct Words {
    /// Names, addresses and IDs of the objects.
    names: HashSet<String>,
    /// Patch values of one word, which are hidden even if they are ordinary words.
    values: HashSet<String>,
    /// Patch values of several words.
    phrases: BTreeSet<String>,
    /// IDs of which only the start is kept.
    shortened: BTreeSet<String>,
}

impl Words {
    /// Keeps `name` wherever it appears.
    pub fn allow(&mut self, name: &str) {
        self.names
            .extend((!name.is_empty()).then(|| name.to_owned()));
        let parts = name.split(SEPARATORS).filter(|part| !part.is_empty());
        self.names.extend(parts.map(str::to_owned));
    }

    /// Keeps enough of a schematic ID to compare machines. With the whole ID, anybody can download
    /// the schematic, whose kernel arguments may contain tokens.
    pub fn shorten(&mut self, id: &str) {
        if let Some(start) = id.get(..SHORT_ID) {
            self.allow(start);
            self.shortened.insert(id.to_owned());
        }
    }

    /// Hides `value` wherever it appears, unless it is also a name.
    pub fn deny(&mut self, value: &str) {
        let lines = value
            .lines()
            .map(|line| line.trim().trim_matches(PUNCTUATION));
        for line in lines.filter(|line| line.len() >= SHORTEST_VALUE) {
            if line.contains(char::is_whitespace) {
                self.phrases.insert(line.to_owned());
            } else {
                self.values.insert(line.to_owned());
            }
        }
    }

    /// `text` with only its harmless words.
    pub fn filter(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for phrase in &self.phrases {
            if text.contains(phrase) {
                text = text.replace(phrase, MASK);
            }
        }
        for id in &self.shortened {
            text = text.replace(id, &id[..SHORT_ID]);
        }
        // Every second part is in quotes.
        let parts = text
            .split(['"', '`'])
            .zip([false, true].into_iter().cycle());
        let parts = parts.map(|(part, is_quoted)| {
            if is_quoted && !self.may_be_quoted(part) {
                MASK.to_owned()
            } else {
                part.split_inclusive(char::is_whitespace)
                    .map(|token| self.token(token))
                    .collect()
            }
        });
        parts.collect::<Vec<String>>().join("\"")
    }

    /// Messages put values in quotes, so there even ordinary words are hidden.
    fn may_be_quoted(&self, text: &str) -> bool {
        text.is_empty()
            || self.names.contains(text)
            || ["kubectl ", "talosctl "]
                .iter()
                .any(|c| text.starts_with(c))
    }

    /// Filters one word with its punctuation and the space after it.
    fn token(&self, token: &str) -> String {
        let is_edge = |c: char| c.is_whitespace() || PUNCTUATION.contains(&c);
        let start = token.len() - token.trim_start_matches(is_edge).len();
        let word = token[start..].trim_end_matches(is_edge);
        let kept = if token[..start].contains('\'') && !self.may_be_quoted(word) {
            MASK.to_owned()
        } else if self.is_harmless(word) {
            word.to_owned()
        } else {
            let key = word.split_once('=').map(|(key, _)| key);
            match key.filter(|key| self.is_harmless(key) && !self.values.contains(word)) {
                Some(key) => format!("{key}={MASK}"),
                None => MASK.to_owned(),
            }
        };
        format!("{}{kept}{}", &token[..start], &token[start + word.len()..])
    }

    /// A word is hidden as a whole, so that no fragment of a key or of a URL's password remains.
    fn is_harmless(&self, word: &str) -> bool {
        if self.names.contains(word) || ["&&", "|"].contains(&word) {
            return true;
        }
        if self.values.contains(word) {
            return false;
        }
        if word.ends_with('Z') && word.parse::<Timestamp>().is_ok() {
            return true;
        }
        let word = word
            .split_once("://")
            .filter(|(scheme, _)| is_own(scheme))
            .map_or(word, |(_, rest)| rest);
        let is_known = |part: &str| self.names.contains(part);
        // A port, a tag or a Rust path. Any other colon may be in `user:password` or an address.
        let is_plain = |segment: &str| match segment.split_once(':') {
            None => true,
            Some(_) if is_known(segment) || (segment.contains("::") && is_own(segment)) => true,
            Some((name, rest)) => {
                !rest.contains(':')
                    && (is_known(name) || (rest.starts_with('v') && is_quantity(rest)))
            }
        };
        word.split(['/', ',']).all(is_plain)
            && word.split(SEPARATORS).all(|part| {
                is_known(part)
                    || (!self.values.contains(part) && (is_quantity(part) || is_own(part)))
            })
    }
}

/// Whether `text` consists of Ichor's words, as `spec.talos.version` and `--dry-run` do.
pub(super) fn is_own(text: &str) -> bool {
    let mut words = text.split(['.', '-', '_', '\'', '[', ']', ':']);
    words.all(|word| word.is_empty() || VOCABULARY.contains(word.to_ascii_lowercase().as_str()))
}

/// Whether `text` is a version, or a short number with an optional unit, such as `2m30s`.
fn is_quantity(text: &str) -> bool {
    const UNITS: [&str; 15] = [
        "", ".", "%", "ms", "s", "m", "h", "d", "B", "Ki", "Mi", "Gi", "KiB", "MiB", "GiB",
    ];
    let (number, most) = text.strip_prefix('v').map_or((text, 5), |rest| (rest, 6));
    number.starts_with(|c: char| c.is_ascii_digit())
        && number.bytes().filter(u8::is_ascii_digit).count() <= most
        // Four numbers are an address.
        && number.matches('.').count() < 3
        && number.split(|c: char| c.is_ascii_digit()).all(|unit| UNITS.contains(&unit))
}

#[cfg(test)]
mod tests {
    use super::is_own;

    #[test]
    fn a_report_keeps_every_documented_reason() {
        let page = include_str!("../../../../docs/reference/conditions.md");
        let first_cells = page
            .lines()
            .filter_map(|row| row.strip_prefix("| `")?.split('|').next());
        let names: Vec<_> = first_cells
            .flat_map(|cell| cell.split('`').step_by(2))
            .flat_map(|name| name.split(|c: char| !c.is_ascii_alphanumeric()))
            .collect();
        assert!(names.len() > 50);
        let hidden: Vec<_> = names.into_iter().filter(|name| !is_own(name)).collect();
        assert!(
            hidden.is_empty(),
            "add these to vocabulary.txt in lowercase: {hidden:?}"
        );
    }
}
