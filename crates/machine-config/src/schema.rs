//! Talos' configuration types, as `tests/support/go/conformance/types` generates them from its Go types.

use std::iter::Peekable;
use std::sync::LazyLock;

use ichor_failpoint::hides_newest_talos;
use serde_json::Value;

/// The name of the document that has no `kind`.
pub const LEGACY: &str = "v1alpha1";

/// The tested minor versions of Talos 1, oldest first. Each is parsed on first use.
static VERSIONS: [(u32, LazyLock<Type>); 2] = [
    (
        13,
        LazyLock::new(|| load(include_str!("../types/v1.13.txt"))),
    ),
    (
        14,
        LazyLock::new(|| load(include_str!("../types/v1.14.txt"))),
    ),
];

/// The newest tested version, and what is known of the next one.
static NEWEST: LazyLock<Type> = LazyLock::new(|| {
    load(concat!(
        include_str!("../types/v1.14.txt"),
        include_str!("../types/v1.15-partial.txt")
    ))
});

/// A value for which Talos has no type.
static ANY: Type = untyped("*");
/// A kind or field that only a newer Talos can have, and everything below it.
static UNKNOWN: Type = untyped("?");

const fn untyped(name: &'static str) -> Type {
    Type {
        name,
        shape: Shape::Any,
        children: Vec::new(),
        keeps_zero: true,
        flags: Vec::new(),
    }
}

/// The YAML form of a type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shape {
    /// A mapping with known fields.
    Struct,
    /// A mapping with any keys.
    Map,
    /// A sequence.
    List,
    /// Any scalar, read as a string.
    Text,
    /// A boolean.
    Bool,
    /// A signed integer.
    Int,
    /// An unsigned integer.
    Uint,
    /// A port number, or a range as a string.
    Port,
    /// A string or a list of strings, replaced as a whole.
    Argument,
    /// Anything.
    #[default]
    Any,
}

/// The type of a document, field or element.
#[derive(Debug, Default)]
pub struct Type {
    /// The kind or field name.
    pub name: &'static str,
    /// The YAML form.
    pub shape: Shape,
    /// The fields of a struct, or the element of a list or map.
    pub children: Vec<Type>,
    /// Whether a zero value differs from an absent one.
    pub keeps_zero: bool,
    flags: Vec<(&'static str, &'static str)>,
}

impl Type {
    /// The value of a flag that the generator wrote.
    pub fn flag(&self, name: &str) -> Option<&'static str> {
        self.flags
            .iter()
            .find(|(flag, _)| *flag == name)
            .map(|(_, value)| *value)
    }

    /// Whether the generator wrote the flag.
    pub fn is(&self, name: &str) -> bool {
        self.flag(name).is_some()
    }

    /// The type below `key`. `None` for an unknown field.
    pub fn field(&self, key: &str) -> Option<&Self> {
        match self.shape {
            Shape::Struct => self.children.iter().rev().find(|child| child.name == key),
            Shape::Map | Shape::Any => Some(self.element()),
            _ => None,
        }
    }

    /// The type below `key`. An unknown field may hold anything.
    pub fn child(&self, key: &str) -> &Self {
        match self.field(key) {
            Some(field) => field,
            None if self.shape == Shape::Struct => &UNKNOWN,
            None => &ANY,
        }
    }

    /// Whether the type is that of an unknown kind or field, or of a value below one.
    pub(crate) fn is_unknown(&self) -> bool {
        self.name == UNKNOWN.name
    }

    /// The type of a list item or map value.
    pub fn element(&self) -> &Self {
        self.children
            .first()
            .filter(|child| child.name == "*")
            .unwrap_or(if self.is_unknown() { &UNKNOWN } else { &ANY })
    }

    /// The field that identifies `item`, if this list merges by key. Talos compares `physical` by
    /// its address in memory, so two selectors with that field are never equal.
    pub(crate) fn key_of(&self, item: &Value) -> Option<&'static str> {
        self.declared_key_of(item)
            .filter(|key| item[key].get("physical").is_none())
    }

    /// The first key field of this list that `item` has.
    pub(crate) fn declared_key_of(&self, item: &Value) -> Option<&'static str> {
        self.flag("keys")?
            .split(',')
            .find(|key| item.get(key).is_some_and(|value| value != ""))
    }

    /// Whether a patch replaces the value instead of merging into it.
    pub(crate) fn is_atomic(&self) -> bool {
        self.shape == Shape::Argument || self.is("replace")
    }

    /// Whether `value` is a mapping or a list where this type requires one.
    pub(crate) fn fits(&self, value: &Value) -> bool {
        match self.shape {
            Shape::Struct | Shape::Map => value.is_object(),
            Shape::List => value.is_array(),
            _ => true,
        }
    }

    /// Whether this type has every field in `value`.
    pub(crate) fn knows(&self, value: &Value) -> bool {
        match value {
            _ if self.is_unknown() => false,
            Value::Object(map) => map.iter().all(|(key, value)| {
                key == "$patch" || self.field(key).is_some_and(|field| field.knows(value))
            }),
            Value::Array(items) => items.iter().all(|item| self.element().knows(item)),
            _ => true,
        }
    }

    /// A sentence that suggests the field with the name nearest to `name`, or nothing.
    pub(crate) fn suggest(&self, name: &str) -> String {
        suggest(name, self.children.iter().map(|child| child.name))
    }
}

/// A hint such as ` (did you mean version?)` if a `known` name is similar, or else an empty string.
pub fn suggest<'n>(name: &str, known: impl Iterator<Item = &'n str>) -> String {
    let name: String = name.to_lowercase().chars().take(100).collect();
    let nearest = known
        .map(|known| (strsim::osa_distance(&name, &known.to_lowercase()), known))
        .min();
    let nearest = nearest.filter(|(distance, _)| *distance <= name.len().div_ceil(3).min(3));
    nearest.map_or_else(String::new, |(_, known)| {
        format!(" (did you mean {known}?)")
    })
}

/// The tested minor versions, oldest first, each with a struct of all document kinds.
pub fn versions() -> impl Iterator<Item = (u32, &'static Type)> {
    tested().iter().map(|(minor, kinds)| (*minor, &**kinds))
}

fn tested() -> &'static [(u32, LazyLock<Type>)] {
    &VERSIONS[..VERSIONS.len() - usize::from(hides_newest_talos())]
}

/// The kinds of the newest tested version, which has all the fields of the older ones.
pub fn newest_tested() -> &'static Type {
    &tested()[tested().len() - 1].1
}

/// The first minor version that can have unknown kinds and fields.
pub(crate) fn first_untested() -> u32 {
    tested()[tested().len() - 1].0 + 1
}

/// All known kinds.
pub fn newest() -> &'static Type {
    if hides_newest_talos() {
        newest_tested()
    } else {
        &NEWEST
    }
}

/// The kinds of the tested version that is nearest to `version`, or all known kinds for a newer one.
pub(crate) fn of(version: Option<&str>) -> &'static Type {
    let found = minor(version).and_then(|minor| tested().iter().find(|(known, _)| *known >= minor));
    found.map_or_else(newest, |(_, kinds)| kinds)
}

/// Whether the dotted `path`, which may begin with a kind, leads to an unknown kind or field.
pub(crate) fn is_unknown(path: &str) -> bool {
    let root = if path.starts_with(char::is_uppercase) {
        newest()
    } else {
        newest().child(LEGACY)
    };
    path.split_terminator('.')
        .fold(root, Type::child)
        .is_unknown()
}

/// Whether a test hides the kind with which `path` begins, so that no table may describe that kind.
pub(crate) fn is_hidden(path: &str) -> bool {
    let kind = || path.split('.').next().unwrap_or_default();
    hides_newest_talos() && path.starts_with(char::is_uppercase) && is_unknown(kind())
}

/// The minor number of a version such as `v1.13.4`.
pub(crate) fn minor(version: Option<&str>) -> Option<u32> {
    version?.split('.').nth(1)?.parse().ok()
}

fn load(text: &'static str) -> Type {
    let mut lines = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .peekable();
    Type {
        shape: Shape::Struct,
        children: children(&mut lines, 0),
        ..Type::default()
    }
}

fn children(lines: &mut Peekable<impl Iterator<Item = &'static str>>, depth: usize) -> Vec<Type> {
    let mut all = Vec::new();
    while let Some(line) = lines.next_if(|line| line.len() - line.trim_start().len() == depth) {
        let mut words = line.split_whitespace();
        let name = words.next().unwrap_or_default();
        let shape = match words.next().unwrap_or_default() {
            "struct" => Shape::Struct,
            "map" | "object" => Shape::Map,
            "list" => Shape::List,
            "text" => Shape::Text,
            "bool" => Shape::Bool,
            "int" => Shape::Int,
            "uint" => Shape::Uint,
            "port" => Shape::Port,
            "argument" => Shape::Argument,
            _ => Shape::Any,
        };
        let mut flags: Vec<_> = words
            .map(|word| word.split_once('=').unwrap_or((word, "")))
            .collect();
        flags.shrink_to_fit();
        let keeps_zero = depth == 0 || name == "*" || flags.contains(&("pointer", ""));
        all.push(Type {
            name,
            shape,
            children: children(lines, depth + 1),
            keeps_zero,
            flags,
        });
    }
    all.shrink_to_fit();
    all
}
