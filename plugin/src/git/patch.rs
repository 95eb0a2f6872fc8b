//! Finds the place in a Kustomize patch that sets a field.
//!
//! The results are only candidates. The second build decides whether an edit is right.

use ichor_k8s::json::text;
use ichor_yaml_edit::File;
use serde_json::Value;

use super::{Change, items};

/// A strategic merge patch or JSON patch.
#[derive(Debug)]
pub(super) struct Patch {
    /// The file that contains the patch. `None`: the Application or Flux Kustomization does.
    pub file: Option<String>,
    /// For an inline patch, the path to its text in the kustomization.
    pub inline: Vec<String>,
    pub documents: Vec<Value>,
    /// Null if each document names its own object.
    pub target: Value,
}

/// How a patch selects objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Name,
    /// A label selector, annotation selector or name pattern.
    Selector,
    /// Every object of a kind or namespace, including those that are added later.
    All,
}

/// A place where a field can be set.
#[derive(Debug)]
pub(super) struct Site {
    pub file: String,
    pub inline: Vec<String>,
    pub document: usize,
    pub path: Vec<String>,
    /// `None` for the object's own manifest.
    pub reach: Option<Reach>,
}

impl Patch {
    pub fn reach(&self) -> Reach {
        let field = |pointer| text(&self.target, pointer);
        let has_selector =
            !field("/labelSelector").is_empty() || !field("/annotationSelector").is_empty();
        match field("/name") {
            _ if self.target.is_null() => Reach::Name,
            name if is_literal(name) => Reach::Name,
            "" | ".*" | ".+" if !has_selector => Reach::All,
            _ => Reach::Selector,
        }
    }

    /// The documents that can apply to a rendered object, whose name may have gained a prefix or
    /// suffix since.
    pub fn documents_for(&self, object: &Value) -> Vec<(usize, &Value)> {
        let applies = |(_, document): &(usize, &Value)| {
            let (kind, name) = match &self.target {
                Value::Null => (text(document, "/kind"), text(document, "/metadata/name")),
                target => (text(target, "/kind"), text(target, "/name")),
            };
            (!is_literal(kind) || object["kind"] == kind)
                && (!is_literal(name) || text(object, "/metadata/name").contains(name))
        };
        self.documents.iter().enumerate().filter(applies).collect()
    }

    /// Each document and path in the patch that decides the field, the last one first.
    pub fn places(&self, object: &Value, change: &Change) -> Vec<(usize, Vec<String>)> {
        let mut places = Vec::new();
        for (index, document) in self.documents_for(object) {
            if merge_sets(document, change.path) {
                places.push((index, owned(change.path)));
            }
            for (number, operation) in items(document).iter().enumerate() {
                let steps = steps(text(operation, "/path"));
                if operation["op"] != "test" && owned(change.path).starts_with(&steps) {
                    let mut path = vec![number.to_string(), "value".to_owned()];
                    path.extend(owned(&change.path[steps.len()..]));
                    places.push((index, path));
                }
            }
        }
        places.reverse();
        places
    }
}

fn merge_sets(patch: &Value, path: &[&str]) -> bool {
    path.split_first().is_none_or(|(key, rest)| {
        patch["$patch"] == "replace" || patch.get(*key).is_some_and(|below| merge_sets(below, rest))
    })
}

/// Whether a target field, which is a regular expression, spells out one name.
fn is_literal(pattern: &str) -> bool {
    !pattern.is_empty()
        && pattern
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
}

impl Site {
    /// The file's text with the value set, or `None` if the editor refuses.
    pub fn set(&self, content: &str, value: &Value) -> Option<String> {
        if self.inline.is_empty() {
            return set(content, self.document, &self.path, value);
        }
        let kustomization = File::read(content)?.values().into_iter().next()?;
        let patch = text(&kustomization, &format!("/{}", self.inline.join("/")));
        let patch = set(patch, self.document, &self.path, value)?;
        set(content, 0, &self.inline, &patch.into())
    }
}

fn set(content: &str, document: usize, path: &[String], value: &Value) -> Option<String> {
    let (file, path) = (File::read(content)?, borrowed(path));
    if value.is_array() {
        return file.set_structure(document, &path, value);
    }
    file.set(document, &path, value)
        .or_else(|| File::read(&file.unshared(document, &path)?)?.set(document, &path, value))
}

/// The keys of a JSON pointer.
pub(crate) fn steps(pointer: &str) -> Vec<String> {
    let unescape = |step: &str| step.replace("~1", "/").replace("~0", "~");
    pointer.split('/').skip(1).map(unescape).collect()
}

pub(super) fn owned(path: &[&str]) -> Vec<String> {
    path.iter().map(|step| (*step).to_owned()).collect()
}

pub(super) fn borrowed(path: &[String]) -> Vec<&str> {
    path.iter().map(String::as_str).collect()
}
