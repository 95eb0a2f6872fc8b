//! Finds the documents and fields that no tested version of Talos has.
//!
//! They belong to a newer Talos, and may be keys. Their types are unknown, so their scalars keep
//! their spelling.

pub mod guards;

use std::collections::BTreeSet;

use serde_json::Value;

use crate::decode::untyped;
use crate::merge::DIRECTIVE;
use crate::schema::{self, LEGACY, Shape, Type};
use crate::yaml::{self, HEADER, Node};
use crate::{Entry, title};

/// The unknown parts of one configuration.
#[derive(Debug, Default)]
pub struct Unknown(Vec<Part>);

#[derive(Debug)]
struct Part {
    /// The fields that identify the document.
    header: Node,
    /// Empty for a whole document. A list is one part if any of its items has an unknown field.
    steps: Vec<String>,
    value: Node,
}

impl Unknown {
    /// Removes the unknown parts from `documents`.
    pub fn take(documents: &mut Vec<Node>) -> Self {
        let mut parts = Vec::new();
        documents.retain_mut(|document| {
            let text = |key| document.get(key).and_then(Node::text);
            let ty = match text("kind") {
                None => schema::newest_tested().field(LEGACY),
                Some(kind) if text("apiVersion") == Some("v1alpha1") => {
                    schema::newest_tested().field(kind)
                }
                Some(_) => None,
            };
            let (header, mut found) = (header(document), Vec::new());
            match ty {
                Some(ty) => take_fields(ty, document, &[], &mut found),
                None => found.push((Vec::new(), document.clone())),
            }
            parts.extend(found.into_iter().map(|(steps, value)| Part {
                header: header.clone(),
                steps,
                value,
            }));
            ty.is_some()
        });
        Self(parts)
    }

    /// Adds the parts to `documents`, in place of any values at their paths.
    pub fn restore(&self, documents: &mut Vec<Node>) {
        for part in &self.0 {
            let is_its = |own: &Node| !part.steps.is_empty() && header(own) == part.header;
            let at = documents.iter().position(is_its).unwrap_or_else(|| {
                documents.push(part.header.clone());
                documents.len() - 1
            });
            let steps = part.steps.iter();
            let place = steps.fold(&mut documents[at], |node, key| node.slot(key));
            place.clone_from(&part.value);
        }
    }

    /// The name of each part, without its value.
    pub fn paths(&self) -> BTreeSet<String> {
        self.0.iter().map(Part::path).collect()
    }

    /// The names of the lists that are parts as a whole, and so include known settings.
    pub fn lists(&self) -> impl Iterator<Item = String> {
        let lists = self.0.iter().filter(|part| part.known_type().is_some());
        lists.map(Part::path)
    }

    /// The names of the parts that `other` lacks, or has with another value.
    pub fn not_in(&self, other: &Self) -> BTreeSet<String> {
        let is_shared = |own: &Part| {
            let mut all = other.0.iter();
            all.any(|its| its.path() == own.path() && its.value.is_same(&own.value))
        };
        let rest = self.0.iter().filter(|own| !is_shared(own));
        rest.map(Part::path).collect()
    }
}

impl Part {
    fn known_type(&self) -> Option<&'static Type> {
        self.steps.first()?;
        let kind = self.header.at("kind").text().unwrap_or(LEGACY);
        let root = schema::newest_tested().field(kind)?;
        self.steps.iter().try_fold(root, |ty, key| ty.field(key))
    }

    fn path(&self) -> String {
        let text = |key| self.header.at(key).string();
        let document = title(text("kind"), text("name"));
        let steps = self.steps.iter().map(|step| title(step, ""));
        let all: Vec<_> = std::iter::once(document).chain(steps).collect();
        all.join(".").trim_start_matches('.').to_owned()
    }
}

fn header(document: &Node) -> Node {
    let field = |key: &str| {
        let text = document.get(key)?.text()?.to_owned();
        Some((key.to_owned(), Node::Scalar { text, plain: false }))
    };
    Node::Map(HEADER.into_iter().filter_map(field).collect())
}

/// Moves the unknown fields below `node`, which is at `path`, to `found`.
fn take_fields(ty: &Type, node: &mut Node, path: &[String], found: &mut Vec<(Vec<String>, Node)>) {
    let Node::Map(fields) = node else {
        return;
    };
    fields.retain_mut(|(key, value)| {
        let field = ty.field(key);
        if (path.is_empty() && HEADER.contains(&key.as_str()))
            || key == "$patch"
            || field.is_some_and(|field| is_known(field, value))
        {
            return true;
        }
        let path = [path, std::slice::from_ref(key)].concat();
        match (field, &*value) {
            (Some(field), Node::Map(_)) if matches!(field.shape, Shape::Struct | Shape::Map) => {
                take_fields(field, value, &path, found);
                *value != Node::Map(Vec::new())
            }
            _ => {
                found.push((path, value.clone()));
                false
            }
        }
    });
}

/// The unknown kinds and fields in `value`, each with its name in `spec.allow` and its content.
pub(crate) fn within<'v>(entry: &Entry, value: Option<&'v Value>) -> Vec<(String, &'v Value)> {
    fn below<'v>(ty: &Type, name: &str, value: &'v Value) -> Vec<(String, &'v Value)> {
        match value {
            _ if ty.is_unknown() => vec![(name.to_owned(), value)],
            _ if ty.knows(value) => Vec::new(),
            Value::Object(fields) => {
                let fields = fields.iter().filter(|(key, _)| *key != DIRECTIVE);
                let each = fields.flat_map(|(key, value)| match ty.shape {
                    Shape::Struct => below(ty.child(key), &format!("{name}.{key}"), value),
                    _ => below(ty.child(key), name, value),
                });
                each.collect()
            }
            Value::Array(items) => {
                let each = items.iter().map(|item| below(ty.element(), name, item));
                each.flatten().collect()
            }
            _ => Vec::new(),
        }
    }
    value.map_or_else(Vec::new, |value| below(entry.ty(), &entry.map, value))
}

/// Whether two values of `entry` differ in an unknown kind or field.
pub(crate) fn differ(entry: &Entry, a: Option<&Value>, b: Option<&Value>) -> bool {
    within(entry, a) != within(entry, b)
}

/// Whether the edit from `before` to `after` writes no unknown value in another way. As a string,
/// `1.10` differs from `1.1`.
pub fn keeps_spelling(before: &str, after: &str) -> bool {
    let scalars = |text| {
        let mut found = BTreeSet::new();
        for part in Unknown::take(&mut yaml::parse(text).unwrap_or_default()).0 {
            let ty = part.known_type();
            add_scalars(ty, &part.path(), &part.value, &mut found);
        }
        found
    };
    let old = scalars(before);
    if old.is_empty() {
        return true;
    }
    let new = scalars(after);
    old.difference(&new).all(|(path, text, _)| {
        let mut added = new.difference(&old);
        !added.any(|(other, written, _)| other == path && untyped(written) == untyped(text))
    })
}

/// The path and the text of a scalar, and whether quotes make a number or a boolean a string.
type Spelling = (String, String, bool);

/// Adds the unknown scalars at and below `node`. `ty` is `None` if `node` is unknown.
fn add_scalars(ty: Option<&Type>, path: &str, node: &Node, found: &mut BTreeSet<Spelling>) {
    match node {
        Node::Map(fields) => {
            for (key, value) in fields {
                let field = ty.and_then(|ty| ty.field(key));
                add_scalars(field, &format!("{path}.{key}"), value, found);
            }
        }
        Node::List(items) => {
            for item in items {
                add_scalars(ty.map(Type::element), path, item, found);
            }
        }
        Node::Scalar { text, plain } if ty.is_none() => {
            let is_quoted = !plain && !untyped(text).is_string();
            found.insert((path.to_owned(), text.clone(), is_quoted));
        }
        Node::Null | Node::Scalar { .. } => {}
    }
}

fn is_known(ty: &Type, node: &Node) -> bool {
    let mut items = node.elements().iter();
    items.all(|item| is_known(ty.element(), item))
        && node.members().iter().all(|(key, value)| {
            key == "$patch" || ty.field(key).is_some_and(|field| is_known(field, value))
        })
}
