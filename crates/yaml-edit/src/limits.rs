//! Bounds the size of untrusted YAML files, without expanding their aliases.

use std::collections::HashMap;

use granit_parser::{Event, Parser};

/// The largest file, in bytes. Bundles of CustomResourceDefinitions reach several MiB.
pub const SIZE: usize = 16 << 20;
const VALUES: usize = 500_000;
const DEPTH: usize = 128;

/// Why a file is not known to be within the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Too many bytes, before or after expansion.
    #[error("exceeds the size limit of {} MiB, counting expanded YAML aliases", SIZE >> 20)]
    Size,
    /// Too many keys and values.
    #[error("exceeds the limit of {VALUES} keys and values, counting expanded YAML aliases")]
    Values,
    /// Nested too deeply.
    #[error("exceeds the depth limit of {DEPTH} levels")]
    Depth,
    /// The rest of the file cannot be measured.
    #[error("is not valid YAML")]
    Syntax,
}

/// The size of YAML content with its aliases expanded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Extent {
    /// The length of all keys and values.
    pub bytes: usize,
    /// The number of keys and values.
    pub values: usize,
    /// The nesting depth.
    pub depth: usize,
}

/// Measures a stream of parser events.
#[derive(Debug, Default)]
pub struct Meter {
    anchors: HashMap<usize, Extent>,
    open: Vec<(usize, Extent)>,
    total: Extent,
}

impl Meter {
    /// Adds an event, whose tag counts as `tag_bytes`, and returns the total. `None` for an alias
    /// inside its own anchor, which is infinitely deep.
    pub fn add(&mut self, event: &Event<'_>, tag_bytes: usize) -> Option<Extent> {
        let one = |bytes: usize, depth| Extent {
            bytes: bytes + tag_bytes,
            values: 1,
            depth,
        };
        match event {
            Event::SequenceStart(_, anchor, _) | Event::MappingStart(_, anchor, _) => {
                self.count(one(0, 1));
                self.open.push((*anchor, one(0, 1)));
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let (anchor, node) = self.open.pop()?;
                self.complete(anchor, node);
            }
            Event::Scalar(text, _, anchor, _) => {
                self.count(one(text.len(), 0));
                self.complete(*anchor, one(text.len(), 0));
            }
            Event::Alias(anchor) => {
                let node = *self.anchors.get(anchor)?;
                self.count(node);
                self.complete(0, node);
            }
            _ => {}
        }
        Some(self.total)
    }

    /// Adds an event and applies the limits for files.
    pub(super) fn check(&mut self, event: &Event<'_>) -> Result<(), Error> {
        match self.add(event, 0).ok_or(Error::Depth)? {
            total if total.depth > DEPTH => Err(Error::Depth),
            total if total.values > VALUES => Err(Error::Values),
            total if total.bytes > SIZE => Err(Error::Size),
            _ => Ok(()),
        }
    }

    fn count(&mut self, node: Extent) {
        self.total.bytes += node.bytes;
        self.total.values += node.values;
        self.total.depth = self.total.depth.max(self.open.len() + node.depth);
    }

    fn complete(&mut self, anchor: usize, node: Extent) {
        if anchor != 0 {
            self.anchors.insert(anchor, node);
        }
        if let Some((_, parent)) = self.open.last_mut() {
            parent.bytes += node.bytes;
            parent.values += node.values;
            parent.depth = parent.depth.max(node.depth + 1);
        }
    }
}

/// Checks `text` before it goes to a parser that expands aliases.
pub fn check(text: &str) -> Result<(), Error> {
    if text.len() > SIZE {
        return Err(Error::Size);
    }
    let mut meter = Meter::default();
    Parser::new_from_str(text)
        .try_for_each(|event| meter.check(&event.map_err(|_| Error::Syntax)?.0))
}
