//! Parses YAML into a tree that records the byte range of every node.

use std::ops::Range;

use granit_parser::{Event, Options, Parser, ScalarStyle, StructureStyle};

use super::limits::{Meter, SIZE};

/// A node and its position in the text.
#[derive(Debug)]
pub(super) struct Node {
    /// From the node's anchor or tag, if any, to its end. A block collection ends with its last
    /// child, and a block scalar includes its trailing blank lines.
    pub range: Range<usize>,
    pub kind: Kind,
    /// The parser's ID of the node's anchor, or 0.
    pub anchor: usize,
    pub is_tagged: bool,
}

/// An entry of a map.
#[derive(Debug)]
pub(super) struct Entry {
    pub key: String,
    pub place: Range<usize>,
    pub value: Node,
}

impl Entry {
    /// The end of the value, or of the key if that is later.
    pub fn end(&self) -> usize {
        self.value.range.end.max(self.place.end)
    }

    /// Whether the key is `<<` without quotes.
    pub fn is_merge(&self) -> bool {
        self.key == "<<" && self.place.len() == self.key.len()
    }
}

#[derive(Debug)]
pub(super) enum Kind {
    Scalar(String, ScalarStyle),
    /// `*name`, with the ID of its anchor.
    Alias(usize),
    /// `flow` is true for flow style (`{}` or `[]`).
    Map {
        flow: bool,
        entries: Vec<Entry>,
    },
    List {
        flow: bool,
        items: Vec<Node>,
    },
}

impl Node {
    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&Self> {
        match &self.kind {
            Kind::Map { entries, .. } => {
                let mut entries = entries.iter();
                entries.find(|e| e.key == key).map(|e| &e.value)
            }
            _ => None,
        }
    }

    /// The value of a key, or the list item with that index.
    pub fn child(&self, step: &str) -> Option<&Self> {
        match &self.kind {
            Kind::List { items, .. } => items.get(step.parse::<usize>().ok()?),
            _ => self.get(step),
        }
    }

    /// This node and all nodes below it.
    pub fn descendants(&self) -> impl Iterator<Item = &Self> {
        let mut pending = vec![self];
        std::iter::from_fn(move || {
            let node = pending.pop()?;
            match &node.kind {
                Kind::Map { entries, .. } => pending.extend(entries.iter().map(|e| &e.value)),
                Kind::List { items, .. } => pending.extend(items),
                Kind::Scalar(..) | Kind::Alias(_) => {}
            }
            Some(node)
        })
    }

    pub fn text(&self) -> Option<&str> {
        match &self.kind {
            Kind::Scalar(text, _) => Some(text),
            _ => None,
        }
    }
}

struct Frame {
    start: usize,
    anchor: usize,
    is_tagged: bool,
    node: Kind,
    key: Option<(String, Range<usize>)>,
}

/// The non-empty documents of a file. `None` if it cannot be parsed or uses YAML features that
/// manifests do not.
pub(super) fn read(text: &str) -> Option<Vec<Node>> {
    // Edits find line boundaries by `\n`, so a lone `\r` would hide a line from them.
    let has_lone_return = text.split('\r').skip(1).any(|rest| !rest.starts_with('\n'));
    if text.len() > SIZE || has_lone_return {
        return None;
    }
    let mut meter = Meter::default();
    let mut options = Options::default();
    options.emit_anchor_events = true;
    options.set_emit_comments(true);
    let mut stack: Vec<Frame> = Vec::new();
    let mut roots = Vec::new();
    // The end of the last token. A block scalar's span omits its header, which is searched from
    // here.
    let mut told = 0;
    let mut events = Parser::new_from_str_with_options(text, options).peekable();
    while let Some(event) = events.next() {
        let (event, span) = event.ok()?;
        meter.check(&event).ok()?;
        let range = span.byte_range()?;
        let tag = span.tag_start().and_then(|tag| tag.byte_offset());
        let is_tagged = tag.is_some();
        let mut start = tag.unwrap_or(range.start);
        let begins = matches!(
            event,
            Event::Scalar(..) | Event::MappingStart(..) | Event::SequenceStart(..)
        );
        if begins && let Some(Ok((Event::Anchor(..), at))) = events.peek() {
            start = start.min(at.byte_range()?.start);
        }
        let done = match event {
            Event::Comment(..) => {
                told = told.max(range.end);
                continue;
            }
            Event::MappingStart(style, anchor, _) => {
                let flow = style == StructureStyle::Flow;
                let entries = Vec::new();
                stack.push(Frame {
                    start,
                    anchor,
                    is_tagged,
                    node: Kind::Map { flow, entries },
                    key: None,
                });
                continue;
            }
            Event::SequenceStart(style, anchor, _) => {
                let flow = style == StructureStyle::Flow;
                let items = Vec::new();
                stack.push(Frame {
                    start,
                    anchor,
                    is_tagged,
                    node: Kind::List { flow, items },
                    key: None,
                });
                continue;
            }
            Event::MappingEnd | Event::SequenceEnd => close(stack.pop()?, range.end),
            Event::Scalar(said, style, anchor, _) => {
                let end = match style {
                    ScalarStyle::Literal | ScalarStyle::Folded => {
                        start = start.min(told + text.get(told..range.start)?.find(['|', '>'])?);
                        // Exclude the next line's indentation.
                        start + text.get(start..range.end)?.trim_end_matches(' ').len()
                    }
                    // The parser reports an absent value at the next token. Its range is empty.
                    _ => start + text.get(start..range.end)?.trim_ascii_end().len(),
                };
                told = told.max(end);
                if let Some(Frame {
                    node: Kind::Map { .. },
                    key: key @ None,
                    ..
                }) = stack.last_mut()
                {
                    *key = Some((said.into_owned(), start..end));
                    continue;
                }
                Node {
                    range: start..end,
                    kind: Kind::Scalar(said.into_owned(), style),
                    anchor,
                    is_tagged,
                }
            }
            Event::Alias(anchor) => Node {
                range,
                kind: Kind::Alias(anchor),
                anchor: 0,
                is_tagged,
            },
            _ => continue,
        };
        match stack.last_mut() {
            None => roots.push(done),
            Some(Frame {
                node: Kind::List { items, .. },
                ..
            }) => items.push(done),
            Some(Frame {
                node: Kind::Map { entries, .. },
                key,
                ..
            }) => {
                let (key, place) = key.take()?;
                let mut value = done;
                // An absent value is located after the key's colon.
                if value.range.is_empty() {
                    let colon = place.end + text.get(place.end..)?.find(':')? + 1;
                    value.range = colon..colon;
                }
                entries.push(Entry { key, place, value });
            }
            Some(_) => return None,
        }
    }
    roots.retain(|root| !root.range.is_empty());
    // An indented document parses on its own only with the indentation of its first line.
    for root in &mut roots {
        let line = line_start(text, root.range.start);
        if text[line..root.range.start].trim_ascii().is_empty() {
            root.range.start = line;
        }
    }
    Some(roots)
}

/// The start of the line that contains `at`, after any byte order mark.
pub(super) fn line_start(text: &str, at: usize) -> usize {
    let line = text[..at].rsplit('\n').next().unwrap_or_default();
    at - line.trim_start_matches('\u{feff}').len()
}

fn close(frame: Frame, end: usize) -> Node {
    let last = match &frame.node {
        Kind::Map {
            flow: false,
            entries,
        } => entries.last().map(Entry::end),
        Kind::List { flow: false, items } => items.last().map(|item| item.range.end),
        _ => Some(end),
    };
    Node {
        range: frame.start..last.unwrap_or(frame.start).max(frame.start),
        kind: frame.node,
        anchor: frame.anchor,
        is_tagged: frame.is_tagged,
    }
}
