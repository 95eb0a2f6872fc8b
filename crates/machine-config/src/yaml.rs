//! A YAML tree that keeps scalars as written, because Talos reads them by the type of their field.

use std::collections::{HashMap, HashSet};

use granit_parser::{Event, Options, Parser, ScalarStyle};
use ichor_yaml_edit::{block, inline};
use itertools::Itertools as _;
use serde_json::Value;

use crate::patch_text::PatchError;
use crate::patch_text::limits::Limit;

/// The memory that a tree may use, with its aliases expanded.
const MAX_BYTES: usize = 32 << 20;
const MAX_DEPTH: usize = 110;

/// The fields that identify a document.
pub(crate) const HEADER: [&str; 3] = ["apiVersion", "kind", "name"];

/// A YAML value with its aliases and merge keys resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    /// `null`, `~` or no value.
    Null,
    /// A string, number or boolean.
    Scalar {
        /// The content.
        text: String,
        /// Whether the scalar is unquoted, and may therefore be a number or a boolean.
        plain: bool,
    },
    /// A sequence.
    List(Vec<Node>),
    /// A mapping, in its original order.
    Map(Vec<(String, Node)>),
}

impl Node {
    /// The value of `key` in a mapping.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let (_, node) = self.members().iter().find(|(name, _)| name == key)?;
        Some(node)
    }

    /// The value to which `keys` lead.
    pub fn follow(&self, keys: impl IntoIterator<Item = impl AsRef<str>>) -> Option<&Self> {
        keys.into_iter()
            .try_fold(self, |node, key| node.get(key.as_ref()))
    }

    /// The value at a dotted path. A missing value is null, as for Go's decoders.
    pub fn at(&self, path: &str) -> &Self {
        self.follow(path.split('.')).unwrap_or(&Self::Null)
    }

    /// The content of a scalar, or else an empty string.
    pub fn string(&self) -> &str {
        self.text().unwrap_or_default()
    }

    /// The items of a list. Other nodes have none.
    pub fn elements(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            _ => &[],
        }
    }

    /// The fields of a mapping. Other nodes have none.
    pub fn members(&self) -> &[(String, Self)] {
        match self {
            Self::Map(fields) => fields,
            _ => &[],
        }
    }

    /// The fields of a mapping, or the items of a list with empty keys.
    pub fn children(&self) -> impl Iterator<Item = (&str, &Self)> {
        let fields = self
            .members()
            .iter()
            .map(|(key, node)| (key.as_str(), node));
        fields.chain(self.elements().iter().map(|item| ("", item)))
    }

    /// Every scalar value.
    pub fn scalars(&self) -> Vec<&str> {
        let below = self.children().flat_map(|(_, child)| child.scalars());
        below.chain(self.text()).collect()
    }

    /// Whether the value is not null.
    pub fn is_set(&self) -> bool {
        *self != Self::Null
    }

    /// Whether Go decodes the value as true.
    pub fn is_true(&self) -> bool {
        ["true", "yes", "on", "y"].contains(&self.string().to_lowercase().as_str())
    }

    /// Whether the value is null or an empty string, list or map.
    pub fn is_blank(&self) -> bool {
        self.string().is_empty() && self.children().next().is_none()
    }

    /// Sets the value at a dotted path, unless `value` is blank.
    pub fn put(&mut self, path: &str, value: &Self) {
        if !value.is_blank() {
            path.split('.').fold(self, Self::slot).clone_from(value);
        }
    }

    /// The content of a scalar.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }

    /// The value of `key`, which is created if necessary. Any other node first becomes a mapping.
    pub fn slot(&mut self, key: &str) -> &mut Self {
        match self {
            Self::Map(fields) => {
                let index = fields
                    .iter()
                    .position(|(name, _)| name == key)
                    .unwrap_or(fields.len());
                if index == fields.len() {
                    fields.push((key.to_owned(), Self::Null));
                }
                &mut fields[index].1
            }
            other => {
                *other = Self::Map(Vec::new());
                other.slot(key)
            }
        }
    }

    /// Whether the values are equal, apart from quotes and the order of keys.
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Map(own), Self::Map(its)) => {
                own.len() == its.len()
                    && own
                        .iter()
                        .all(|(key, own)| other.get(key).is_some_and(|its| own.is_same(its)))
            }
            (Self::List(own), Self::List(its)) => {
                own.len() == its.len() && own.iter().zip(its).all(|(own, its)| own.is_same(its))
            }
            _ => self == other || self.text().is_some_and(|text| other.text() == Some(text)),
        }
    }

    /// The approximate memory use, and the depth.
    fn extent(&self) -> (usize, usize) {
        let (mut bytes, mut depth) = (size_of::<Self>() + self.string().len(), 0);
        for (key, child) in self.children() {
            let (child_bytes, child_depth) = child.extent();
            bytes += key.len() + child_bytes;
            depth = usize::max(depth, child_depth + 1);
        }
        (bytes, depth)
    }
}

impl From<&Value> for Node {
    fn from(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::String(text) => Self::Scalar {
                text: text.clone(),
                plain: false,
            },
            Value::Array(items) => Self::List(items.iter().map(Self::from).collect()),
            Value::Object(map) => {
                let fields = map
                    .iter()
                    .map(|(key, value)| (key.clone(), Self::from(value)));
                let fields = fields.sorted_by_key(|(key, _)| !HEADER.contains(&key.as_str()));
                Self::Map(fields.collect())
            }
            _ => Self::Scalar {
                text: value.to_string(),
                plain: true,
            },
        }
    }
}

/// Parses the documents of `text`, and skips empty ones. Errors never quote the text.
pub fn parse(text: &str) -> Result<Vec<Node>, PatchError> {
    let mut options = Options::default();
    options.set_emit_comments(false);
    let mut anchors: HashMap<usize, Node> = HashMap::new();
    let mut open: Vec<(usize, Vec<Node>)> = Vec::new();
    let (mut documents, mut bytes) = (Vec::new(), text.len());
    let invalid = |line: usize, cause: &str| PatchError::NotYaml {
        line: line as u64,
        cause: cause.to_owned(),
    };
    let source = text.trim_start_matches('\u{feff}');
    let is_unterminated = !source.trim_end_matches(' ').ends_with(['\n', '\r']);
    for event in Parser::new_from_str_with_options(source, options) {
        let (event, span) = event.map_err(|error| {
            let detailed = crate::patch_text::documents(text).err();
            detailed.unwrap_or_else(|| invalid(error.marker().line(), "syntax error"))
        })?;
        let (anchor, node) = match event {
            Event::SequenceStart(_, anchor, _) | Event::MappingStart(_, anchor, _) => {
                open.push((anchor, Vec::new()));
                if open.len() > MAX_DEPTH {
                    return Err(Limit::Depth.into());
                }
                continue;
            }
            Event::SequenceEnd => {
                let (anchor, items) = open.pop().unwrap_or_default();
                (anchor, Node::List(items))
            }
            Event::MappingEnd => {
                let (anchor, children) = open.pop().unwrap_or_default();
                let cause = "the mapping that ends here has a duplicate key, a key that is not a string, or an invalid merge key";
                let map = mapping(children).ok_or_else(|| invalid(span.start.line(), cause))?;
                (anchor, map)
            }
            Event::Scalar(mut text, style, anchor, tag) => {
                // Unlike this parser, Go's adds no line break to a block that ends the text without one.
                let is_block = matches!(style, ScalarStyle::Literal | ScalarStyle::Folded);
                if is_block
                    && is_unterminated
                    && text.ends_with('\n')
                    && span.end.byte_offset() == Some(source.len())
                {
                    text.to_mut().pop();
                }
                let plain = match tag.as_ref().map(|tag| tag.suffix()) {
                    None => style == ScalarStyle::Plain,
                    Some("binary") => {
                        return Err(invalid(span.start.line(), "!!binary is not supported"));
                    }
                    Some(tag) => ["int", "float", "bool", "null", "merge"].contains(&tag),
                };
                if plain && ["", "~", "null", "Null", "NULL"].contains(&&*text) {
                    (anchor, Node::Null)
                } else {
                    let text = text.into_owned();
                    (anchor, Node::Scalar { text, plain })
                }
            }
            Event::Alias(anchor) => (anchor, anchors.get(&anchor).ok_or(Limit::Depth)?.clone()),
            _ => continue,
        };
        bytes += size_of::<Node>();
        if anchor != 0 {
            let (size, depth) = node.extent();
            if open.len() + depth > MAX_DEPTH {
                return Err(Limit::Depth.into());
            }
            bytes += size;
            anchors.insert(anchor, node.clone());
        }
        if bytes > MAX_BYTES {
            return Err(Limit::ExpandedSize.into());
        }
        match open.last_mut() {
            Some((_, children)) => children.push(node),
            None if node == Node::Null => {}
            None => documents.push(node),
        }
    }
    Ok(documents)
}

/// Builds a mapping from alternating keys and values.
fn mapping(children: Vec<Node>) -> Option<Node> {
    let (mut fields, mut merged) = (Vec::with_capacity(children.len() / 2), Vec::new());
    let mut children = children.into_iter();
    while let (Some(key), Some(value)) = (children.next(), children.next()) {
        let Node::Scalar { text, plain } = key else {
            return None;
        };
        match value {
            value if !(plain && text == "<<") => fields.push((text, value)),
            Node::List(maps) => merged.extend(maps),
            map => merged.push(map),
        }
    }
    let mut keys: Vec<&String> = fields.iter().map(|(key, _)| key).collect();
    keys.sort_unstable();
    if keys.windows(2).any(|pair| pair[0] == pair[1]) {
        return None;
    }
    if !merged.is_empty() {
        let mut seen: HashSet<String> = keys.into_iter().cloned().collect();
        for map in merged {
            let Node::Map(inherited) = map else {
                return None;
            };
            fields.extend(
                inherited
                    .into_iter()
                    .filter(|(key, _)| seen.insert(key.clone())),
            );
        }
    }
    Some(Node::Map(fields))
}

/// Writes one document in block style.
pub fn render(node: &Node) -> String {
    let mut out = String::new();
    write(node, 0, true, &mut out);
    out
}

/// Renders each of `documents`.
pub fn render_all(documents: &[Node]) -> String {
    documents.iter().map(render).join("---\n")
}

pub(crate) fn render_value(value: &Value) -> String {
    render(&value.into())
}

/// Like [`render_value`], without block scalars, which can absorb the comments that follow them.
pub(crate) fn render_quoted(value: &Value) -> String {
    let mut out = String::new();
    write(&value.into(), 0, false, &mut out);
    out
}

/// Continues the current line with `node`, and indents further lines by `indent`.
fn write(node: &Node, indent: usize, blocks: bool, out: &mut String) {
    let pad = " ".repeat(indent);
    match node {
        Node::Null => out.push_str("null\n"),
        Node::List(items) if items.is_empty() => out.push_str("[]\n"),
        Node::Map(fields) if fields.is_empty() => out.push_str("{}\n"),
        Node::Scalar { text, plain: true } if is_word(text) => out.extend([text, "\n"]),
        Node::Scalar { text, .. } => {
            let is_block = blocks && indent > 0 && text.contains('\n');
            match is_block.then(|| block(text, &pad, "\n")).flatten() {
                Some((mark, lines)) => out.extend([mark, "\n", &lines]),
                None => out.extend([&inline(&text.as_str().into()), "\n"]),
            }
        }
        Node::List(items) => {
            for (index, item) in items.iter().enumerate() {
                out.extend([if index == 0 { "" } else { &pad }, "- "]);
                write(item, indent + 2, blocks, out);
            }
        }
        Node::Map(fields) => {
            for (index, (key, value)) in fields.iter().enumerate() {
                let key = if key == "$patch" {
                    key.clone()
                } else {
                    inline(&key.as_str().into())
                };
                out.extend([if index == 0 { "" } else { &pad }, &key, ":"]);
                let (gap, indent) = match value {
                    Node::Map(fields) if !fields.is_empty() => (format!("\n{pad}  "), indent + 2),
                    Node::List(items) if !items.is_empty() => (format!("\n{pad}"), indent),
                    _ => (" ".to_owned(), indent + 2),
                };
                out.push_str(&gap);
                write(value, indent, blocks, out);
            }
        }
    }
}

/// Whether `text` can be written without quotes. This covers every number and boolean.
fn is_word(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "+-._/".contains(c))
}
