//! Reads YAML documents by Talos' types.

use itertools::Itertools as _;
use serde_json::{Map, Value, json};

use crate::merge::{DIRECTIVE, deletion};
use crate::patch_text::PatchError;
use crate::patch_text::limits::ENTRIES;
use crate::schema::{self, LEGACY, Shape, Type};
use crate::yaml::{self, Node};

/// A configuration document.
#[derive(Clone, PartialEq)]
pub(crate) struct Document {
    pub kind: String,
    pub name: String,
    /// The fields other than `apiVersion`, `kind` and `name`.
    pub content: Value,
}

impl Document {
    pub fn whole(&self) -> Value {
        let mut fields = self.content.as_object().cloned().unwrap_or_default();
        if self.kind != LEGACY {
            fields.insert("apiVersion".to_owned(), "v1alpha1".into());
            fields.insert("kind".to_owned(), self.kind.as_str().into());
        }
        if !self.name.is_empty() {
            fields.insert("name".to_owned(), self.name.as_str().into());
        }
        fields.into()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Reports and omits what does not fit the types, and accepts `$patch: delete`.
    Patch,
    /// Reports and omits what does not fit the types.
    Strict,
    /// Keeps what does not fit the types, because the machine may run a newer Talos.
    Machine,
}

pub(crate) struct Decoder<'n> {
    mode: Mode,
    path: Vec<Step<'n>>,
    /// The unknown kinds and fields that a patch may have.
    pub allowed: &'n [String],
    pub errors: Vec<PatchError>,
}

#[derive(derive_more::Display)]
enum Step<'n> {
    #[display(".{_0}")]
    Field(&'n str),
    #[display("[{_0}]")]
    Key(&'n str),
    #[display("[{_0}]")]
    Item(usize),
}

/// Checks a whole machine configuration against the types of a Talos version, and for forms that
/// Talos rejects together. A version that is newer than all tested ones may have further fields.
pub fn validate(text: &str, talos_version: &str) -> Result<(), PatchError> {
    let mut nodes = yaml::parse(text)?;
    if schema::minor(Some(talos_version)) >= Some(schema::first_untested()) {
        crate::unknown::Unknown::take(&mut nodes);
    }
    let mut decoder = Decoder::new(Mode::Strict);
    for node in &nodes {
        decoder.document(schema::of(Some(talos_version)), node);
    }
    let conflicts = crate::forms::conflicts(text).into_iter();
    let conflicts = conflicts.map(|found| PatchError::at(&found.other.title(), &found.to_string()));
    decoder.errors.extend(conflicts);
    PatchError::all(decoder.errors)
}

impl<'n> Decoder<'n> {
    pub fn new(mode: Mode) -> Self {
        Self {
            mode,
            path: Vec::new(),
            allowed: &[],
            errors: Vec::new(),
        }
    }

    pub fn document(&mut self, kinds: &Type, node: &'n Node) -> Option<Document> {
        let text = |key| node.get(key).and_then(Node::text);
        let (kind, name) = (
            text("kind").unwrap_or(LEGACY),
            text("name").unwrap_or_default(),
        );
        self.path = Vec::from_iter(text("kind").map(Step::Field));
        let Node::Map(fields) = node else {
            return self.refuse("the document must be a mapping");
        };
        let ty = kinds.child(kind);
        if self.mode != Mode::Machine && kind != LEGACY {
            if ty.is_unknown() && !self.allows(kind, char::is_ascii_uppercase) {
                return self.refuse_unknown("kind", &kinds.suggest(kind));
            } else if text("apiVersion") != Some("v1alpha1") {
                return self.refuse("apiVersion must be v1alpha1");
            } else if ty.is("named") && name.is_empty() {
                return self.refuse("the field name is required");
            } else if !ty.is("named") && !ty.is_unknown() && node.get("name").is_some() {
                return self.refuse("this kind of Talos document must not have a name");
            }
        }
        let content = if self.deletes(node) {
            deletion()
        } else {
            let is_header = |key: &str| yaml::HEADER.contains(&key);
            self.fields(ty, fields.iter().filter(|(key, _)| !is_header(key)))?
        };
        Some(Document {
            kind: kind.to_owned(),
            name: name.to_owned(),
            content,
        })
    }

    fn deletes(&self, node: &Node) -> bool {
        self.mode == Mode::Patch && node.get(DIRECTIVE).and_then(Node::text) == Some("delete")
    }

    /// The name of the current kind or field in `spec.allow`.
    fn name(&self) -> String {
        let fields = self.path.iter().filter_map(|step| match step {
            Step::Field(name) => Some(*name),
            Step::Key(_) | Step::Item(_) => None,
        });
        fields.collect::<Vec<_>>().join(".")
    }

    /// Whether `spec.allow` names the current kind or field. Entries tell the two apart by the initial of `key`.
    fn allows(&self, key: &str, is_initial: fn(&char) -> bool) -> bool {
        key.chars().next().as_ref().is_some_and(is_initial)
            && key.bytes().all(|byte| byte.is_ascii_alphanumeric())
            && self.allowed.contains(&self.name())
    }

    fn refuse_unknown<T>(&mut self, what: &str, suggestion: &str) -> Option<T> {
        let (minor, name) = (schema::first_untested(), self.name());
        let is_plain = name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.');
        if self.mode != Mode::Patch || !suggestion.is_empty() || !is_plain || name.len() > 253 {
            return self.refuse(&format!("unknown {what}{suggestion}"));
        }
        let others = self.allowed.iter().filter(|allowed| **allowed != name);
        let similar = schema::suggest(&name, others.map(String::as_str));
        self.refuse(&format!(
            "unknown {what}{similar} (for Talos 1.{minor} or later, add {name} to spec.allow)"
        ))
    }

    fn refuse<T>(&mut self, problem: &str) -> Option<T> {
        // Beyond the limit the patch is rejected anyway, and each error would cost memory.
        if self.errors.len() <= ENTRIES {
            let path = self.path.iter().join("");
            let error = PatchError::at(path.trim_start_matches('.'), problem);
            self.errors.push(error);
        }
        None
    }

    fn fields(
        &mut self,
        ty: &Type,
        fields: impl Iterator<Item = &'n (String, Node)>,
    ) -> Option<Value> {
        let (mut map, errors) = (Map::new(), self.errors.len());
        for (key, node) in fields {
            if self.errors.len() > ENTRIES {
                return None;
            }
            self.path.push(if ty.shape == Shape::Struct {
                Step::Field(key)
            } else {
                Step::Key(key)
            });
            let is_checked = self.mode != Mode::Machine;
            let value = if is_checked && [DIRECTIVE, "$$patch"].contains(&key.as_str()) {
                self.refuse("the only directive is $patch: delete")
            } else if is_checked
                && ty.field(key).is_none()
                && !self.allows(key, char::is_ascii_lowercase)
            {
                self.refuse_unknown("field", &ty.suggest(key))
            } else if ty.shape == Shape::Struct && *node == Node::Null {
                None
            } else {
                self.value(ty.child(key), node)
            };
            if let Some(value) = value {
                map.insert(key.clone(), value);
            }
            self.path.pop();
        }
        (!map.is_empty() || self.errors.len() == errors).then(|| map.into())
    }

    fn value(&mut self, ty: &Type, node: &'n Node) -> Option<Value> {
        let value = match (ty.shape, node) {
            (_, Node::Map(fields)) if self.deletes(node) => return self.deletion(ty, fields),
            (Shape::Struct | Shape::Map | Shape::Any, Node::Map(fields)) => {
                return self.fields(ty, fields.iter());
            }
            (Shape::List | Shape::Any, Node::List(items)) => {
                let (mut list, errors) = (Vec::new(), self.errors.len());
                for (index, item) in items.iter().enumerate() {
                    self.path.push(Step::Item(index));
                    // Go's decoder skips a null in a list of strings.
                    if *item != Node::Null || ty.element().shape != Shape::Text {
                        list.extend(self.value(ty.element(), item));
                    }
                    self.path.pop();
                }
                return (self.errors.len() == errors).then(|| list.into());
            }
            (Shape::Argument, Node::List(items)) => items.iter().map(Node::text).collect(),
            (Shape::Any, Node::Null) => Some(Value::Null),
            (Shape::Text | Shape::Argument, Node::Null) => Some("".into()),
            (_, Node::Scalar { text, plain: true })
                if self.mode == Mode::Patch && ty.is_unknown() && is_ambiguous(text) =>
            {
                return self.refuse("the type of this value is unknown. Put a string in quotes, and write a number or a boolean in its shortest form");
            }
            (_, Node::Scalar { text, plain }) => scalar(ty, text, *plain),
            _ => None,
        };
        match value {
            None if self.mode == Mode::Machine => self.value(&Type::default(), node),
            None => self.refuse(&format!("must be {}", expected(ty))),
            value => value,
        }
    }

    fn deletion(&mut self, ty: &Type, fields: &'n [(String, Node)]) -> Option<Value> {
        let Some(list) = self
            .path
            .iter()
            .position(|step| matches!(step, Step::Item(_)))
        else {
            return Some(deletion());
        };
        if list + 1 < self.path.len() {
            return self.refuse(
                "Talos cannot delete inside a list item. Delete the item and add it again",
            );
        }
        let selector = fields.iter().find(|(key, _)| key != DIRECTIVE);
        match selector.filter(|(key, _)| ty.child(key).shape == Shape::Text) {
            Some((key, Node::Scalar { text, .. })) => Some(json!({DIRECTIVE: "delete", key: text})),
            _ => self.refuse("the first field of a deleted item must be a string field that identifies it, such as name"),
        }
    }
}

fn scalar(ty: &Type, text: &str, plain: bool) -> Option<Value> {
    match ty.shape {
        Shape::Text if ty.is("trimmed") => Some(
            text.trim_start_matches(['\t', '\n', '\u{b}', '\u{c}', '\r'])
                .into(),
        ),
        Shape::Text if ty.flag("format") == Some("duration") => {
            crate::compare::nanoseconds(text).map(|_| text.into())
        }
        Shape::Any | Shape::Port if plain => Some(untyped(text)),
        Shape::Text | Shape::Argument | Shape::Any | Shape::Port => Some(text.into()),
        Shape::Bool => match text {
            "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Some(true.into()),
            "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => Some(false.into()),
            _ => Some(untyped(text)).filter(|value| plain && value.is_boolean()),
        },
        Shape::Int | Shape::Uint if plain => {
            let (min, max) = range(ty);
            let value = untyped(text);
            (min..=max)
                .contains(&value.as_number()?.as_i128()?)
                .then_some(value)
        }
        _ => None,
    }
}

fn range(ty: &Type) -> (i128, i128) {
    let bits = ty.flag("bits").and_then(|bits| bits.parse::<u32>().ok());
    let count = 1_i128 << bits.unwrap_or(64);
    if ty.shape == Shape::Int {
        (-count / 2, count / 2 - 1)
    } else {
        (0, count - 1)
    }
}

/// Resolves an unquoted scalar as Go's YAML library does where no type is given.
pub(crate) fn untyped(text: &str) -> Value {
    match text {
        "true" | "True" | "TRUE" => true.into(),
        "false" | "False" | "FALSE" => false.into(),
        _ if text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) => {
            number(&text.replace('_', "")).unwrap_or_else(|| text.into())
        }
        _ => text.into(),
    }
}

/// Whether an unquoted scalar, such as `1.10`, could be a string that Ichor would write differently.
fn is_ambiguous(text: &str) -> bool {
    let value = untyped(text);
    let written = value.to_string();
    !value.is_string() && written != text && !text.starts_with("0o")
}

fn number(text: &str) -> Option<Value> {
    let digits = text
        .strip_prefix(['+', '-'])
        .unwrap_or(text)
        .to_ascii_lowercase();
    let mut bases = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)].into_iter();
    let magnitude = bases.find_map(|(prefix, base)| {
        let rest = digits
            .strip_prefix(prefix)
            .filter(|rest| !rest.starts_with('+'))?;
        u64::from_str_radix(rest, base).ok()
    });
    if let Some(magnitude) = magnitude {
        let sign = if text.starts_with('-') { -1 } else { 1 };
        return serde_json::Number::from_i128(sign * i128::from(magnitude)).map(Value::Number);
    }
    let float: f64 = text.parse().ok().filter(|float: &f64| float.is_finite())?;
    // Talos writes 1.0 as 1.
    let whole = float.to_string().parse::<i64>();
    Some(whole.map_or_else(|_| float.into(), Value::from))
}

fn expected(ty: &Type) -> String {
    let text = match ty.shape {
        Shape::Struct | Shape::Map => "a mapping",
        Shape::List => "a list",
        Shape::Bool => "true or false, without quotes",
        Shape::Int if ty.flag("bits") == Some("64") => "a whole number, without quotes",
        Shape::Int | Shape::Uint => {
            let (min, max) = range(ty);
            return format!("a whole number from {min} to {max}, without quotes");
        }
        Shape::Argument => "a string or a list of strings",
        _ if ty.flag("format") == Some("duration") => "a duration, such as 1m30s",
        _ => "a single value, not a list or mapping",
    };
    text.to_owned()
}
