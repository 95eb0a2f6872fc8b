//! Sets aside the documents and fields that no supported version of Talos has.
//!
//! They belong to a newer Talos, and may be keys. Their types are unknown, so their scalars keep
//! their spelling.

use std::collections::BTreeSet;

use crate::decode::untyped;
use crate::schema::{self, LEGACY, Shape, Type};
use crate::title;
use crate::yaml::{self, Node};

const HEADER: [&str; 3] = ["apiVersion", "kind", "name"];

/// The unknown parts of one configuration.
#[derive(Debug, Default)]
pub struct Unknown(Vec<Part>);

#[derive(Debug)]
struct Part {
    /// The fields that identify the document.
    header: Vec<(String, Node)>,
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
                None => schema::newest().field(LEGACY),
                Some(kind) if text("apiVersion") == Some("v1alpha1") => {
                    schema::newest().field(kind)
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
                documents.push(Node::Map(part.header.clone()));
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
        let kind = self.header.iter().find(|(key, _)| key == "kind");
        let root = schema::newest().field(kind.and_then(|own| own.1.text()).unwrap_or(LEGACY))?;
        self.steps.iter().try_fold(root, |ty, key| ty.field(key))
    }

    /// Adds the unknown fields of this part to `found`. A whole document has an empty key.
    fn leaves<'n>(&'n self, found: &mut Vec<(&'n str, &'n Node)>) {
        match self.known_type() {
            Some(ty) => add_leaves(ty, &self.value, found),
            None => found.push((self.steps.last().map_or("", String::as_str), &self.value)),
        }
    }

    fn path(&self) -> String {
        let header = Node::Map(self.header.clone());
        let text = |key| header.get(key).and_then(Node::text).unwrap_or_default();
        let document = title(text("kind"), text("name"));
        let steps = self.steps.iter().map(|step| title(step, ""));
        let all: Vec<_> = std::iter::once(document).chain(steps).collect();
        all.join(".").trim_start_matches('.').to_owned()
    }
}

fn header(document: &Node) -> Vec<(String, Node)> {
    let field = |key: &str| {
        let text = document.get(key)?.text()?.to_owned();
        Some((key.to_owned(), Node::Scalar { text, plain: false }))
    };
    HEADER.into_iter().filter_map(field).collect()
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

/// Whether the edit from `before` to `after` leaves each unknown document as it was, and gives no
/// unknown field another value or type. A field may go with the list item or section that holds it.
pub fn are_kept(before: &str, after: &str) -> bool {
    let unknown = |text| Unknown::take(&mut yaml::parse(text).unwrap_or_default()).0;
    let old = unknown(before);
    if old.is_empty() {
        return true;
    }
    let new = unknown(after);
    let has = |all: &[(&str, &Node)], (key, value): (&str, &Node)| {
        all.iter().any(|own| own.0 == key && is_alike(own.1, value))
    };
    let [old, new] = [&old, &new].map(|parts| {
        let mut found = Vec::new();
        for part in parts {
            part.leaves(&mut found);
        }
        found
    });
    old.iter().all(|&(key, value)| {
        let is_respelled = |own: &(&str, &Node)| own.0 == key && !has(&old, *own);
        has(&new, (key, value)) || !(key.is_empty() || new.iter().any(is_respelled))
    })
}

fn is_alike(a: &Node, b: &Node) -> bool {
    match (a, b) {
        (Node::Scalar { text, .. }, _) => a == b || (a.is_same(b) && untyped(text).is_string()),
        (Node::List(own), Node::List(its)) => {
            own.len() == its.len() && own.iter().zip(its).all(|(own, its)| is_alike(own, its))
        }
        (Node::Map(own), Node::Map(its)) => {
            let is_in_b =
                |(key, own): &(String, Node)| b.get(key).is_some_and(|its| is_alike(own, its));
            own.len() == its.len() && own.iter().all(is_in_b)
        }
        _ => a == b,
    }
}

/// Adds the unknown fields below `node` to `found`.
fn add_leaves<'n>(ty: &Type, node: &'n Node, found: &mut Vec<(&'n str, &'n Node)>) {
    match node {
        Node::Map(fields) => {
            for (key, value) in fields {
                match ty.field(key) {
                    Some(field) => add_leaves(field, value, found),
                    None => found.push((key, value)),
                }
            }
        }
        Node::List(items) => items
            .iter()
            .for_each(|item| add_leaves(ty.element(), item, found)),
        Node::Null | Node::Scalar { .. } => {}
    }
}

fn is_known(ty: &Type, node: &Node) -> bool {
    match node {
        Node::Map(fields) => fields.iter().all(|(key, value)| {
            key == "$patch" || ty.field(key).is_some_and(|field| is_known(field, value))
        }),
        Node::List(items) => items.iter().all(|item| is_known(ty.element(), item)),
        Node::Null | Node::Scalar { .. } => true,
    }
}
