//! Limits on a patch, checked without expanding its YAML aliases.

use std::collections::HashSet;

use granit_parser::{ErrorKind, Event, Parser};
use ichor_api::config_patch::PATCH_LIMIT;
use ichor_yaml_edit::limits::Meter;

/// Deeper than any machine configuration, and shallow enough for every parser's stack.
pub(super) const DEPTH: usize = 100;
pub(super) const VALUES: usize = 50_000;
const ALIASES: usize = 1_000;
/// The parser copies a collection once for each anchor or merge key that encloses it.
const NESTING: usize = 5;
/// Indentation makes a deeply nested document much longer than its source.
pub(crate) const RENDERED: usize = 4 * PATCH_LIMIT;
/// Each entry is recorded in the status of every machine that the patch reaches.
pub(crate) const ENTRIES: usize = 100;

/// A limit that a patch exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    /// The length of the text.
    #[error(
        "the patch exceeds the size limit of {PATCH_LIMIT} bytes. Split it into several patches"
    )]
    Size,
    /// The length of all keys and values, with aliases expanded.
    #[error(
        "the patch exceeds the expanded size limit of {PATCH_LIMIT} bytes. Use fewer YAML aliases"
    )]
    ExpandedSize,
    /// The number of keys and values, with aliases expanded.
    #[error(
        "the patch exceeds the limit of {VALUES} keys and values, counting expanded YAML aliases"
    )]
    Values,
    /// The nesting depth, with aliases expanded.
    #[error("the patch exceeds the depth limit of {DEPTH} levels")]
    Depth,
    /// The number of aliases.
    #[error("the patch exceeds the limit of {ALIASES} YAML aliases")]
    Aliases,
    /// The number of anchors and merge keys inside each other.
    #[error("the patch exceeds the limit of {NESTING} nested YAML anchors and merge keys")]
    Nesting,
    /// The length of the documents as they are written to a machine.
    #[error("the patch exceeds the rendered size limit of {RENDERED} bytes. Use less nesting")]
    RenderedSize,
    /// The number of settings and documents.
    #[error("the patch exceeds the limit of {ENTRIES} entries. Split it into several patches")]
    Entries,
}

/// Checks `text` up to its first syntax error, which the caller's own parser reports.
pub fn check(text: &str) -> Result<(), Limit> {
    if text.len() > PATCH_LIMIT {
        return Err(Limit::Size);
    }
    let mut meter = Meter::default();
    // For each open collection, how often the parser copies it.
    let mut open: Vec<usize> = Vec::new();
    let mut anchored_merge_keys = HashSet::new();
    let (mut follows_merge_key, mut aliases) = (false, 0);
    let text = text.trim_start_matches('\u{feff}');
    for event in Parser::new_from_str(text) {
        let event = match event {
            Ok((event, _)) => event,
            Err(error) if matches!(error.kind(), ErrorKind::RecursionLimitExceeded) => {
                return Err(Limit::Depth);
            }
            Err(_) => break,
        };
        let tag_bytes = event
            .tag()
            .map_or(0, |tag| tag.handle().len() + tag.suffix().len());
        let total = meter.add(&event, tag_bytes).ok_or(Limit::Depth)?;
        let mut copies = open.last().copied().unwrap_or_default();
        follows_merge_key = match event {
            Event::SequenceStart(_, anchor, _) | Event::MappingStart(_, anchor, _) => {
                copies += usize::from(anchor != 0) + usize::from(follows_merge_key);
                open.push(copies);
                false
            }
            Event::SequenceEnd | Event::MappingEnd => {
                open.pop();
                false
            }
            // Any tag counts, because `!!merge` has several spellings.
            Event::Scalar(value, _, anchor, tag) if value == "<<" || tag.is_some() => {
                anchored_merge_keys.insert(anchor);
                true
            }
            Event::Scalar(..) => false,
            Event::Alias(anchor) => {
                aliases += 1;
                anchored_merge_keys.contains(&anchor)
            }
            _ => continue,
        };
        for (is_exceeded, limit) in [
            (total.depth > DEPTH, Limit::Depth),
            (copies > NESTING, Limit::Nesting),
            (aliases > ALIASES, Limit::Aliases),
            (total.values > VALUES, Limit::Values),
            (total.bytes > PATCH_LIMIT, Limit::ExpandedSize),
        ] {
            if is_exceeded {
                return Err(limit);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Anchors `first`, then adds levels that each hold 30 aliases of the level before.
    fn nested(first: &str, levels: usize, wrap: fn(String) -> String) -> String {
        let level = |n: usize| {
            let aliases = vec![format!("*a{}", n - 1); 30].join(", ");
            format!("a{n}: &a{n} {}", wrap(format!("[{aliases}]")))
        };
        let levels: Vec<_> = (1..=levels).map(level).collect();
        format!("a0: &a0 {first}\n{}\n", levels.join("\n"))
    }

    #[test]
    fn each_limit_is_reported_by_name() {
        let long = nested(&"x".repeat(2000), 3, |list| list);
        let deep = |inner: &str| format!("{}{inner}{}", "[".repeat(60), "]".repeat(60));
        for (text, limit) in [
            ("#".repeat(PATCH_LIMIT + 1), Limit::Size),
            (format!("\u{feff}---\n{long}"), Limit::ExpandedSize),
            (format!("{long}]: invalid"), Limit::ExpandedSize),
            (long, Limit::ExpandedSize),
            (
                nested("{k: v}", 4, |list| format!("{{<<: {list}}}")),
                Limit::Values,
            ),
            (
                format!("a: &a {}\nb: {}", deep("x"), deep("*a")),
                Limit::Depth,
            ),
            (
                format!("{}x{}", "&a [".repeat(6), "]".repeat(6)),
                Limit::Nesting,
            ),
            (
                format!("{}{{}}{}", "{<<: ".repeat(6), "}".repeat(6)),
                Limit::Nesting,
            ),
            (
                nested(&format!("!{} x", "t".repeat(2000)), 2, |list| list),
                Limit::ExpandedSize,
            ),
            ("a: &a [*a]".to_owned(), Limit::Depth),
            (
                format!("- &a x\n{}", "- *a\n".repeat(ALIASES + 1)),
                Limit::Aliases,
            ),
        ] {
            assert_eq!(check(&text), Err(limit));
        }
    }

    #[test]
    fn large_values_and_moderate_aliases_are_accepted() {
        assert_eq!(check(&"x".repeat(PATCH_LIMIT)), Ok(()));
        assert_eq!(check(&nested("{k: v}", 2, |list| list)), Ok(()));
    }
}
