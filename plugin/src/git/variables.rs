//! Resolves Flux `postBuild` variables in object names and namespaces.
//!
//! Values can come from Secrets. They only identify an object, and are never printed or committed.

use std::collections::BTreeMap;

use ichor_k8s::json::text;
use serde_json::Value;

use super::items;

/// The entries that name the objects from which a Kustomization takes variables, in order.
pub fn variable_sources(kustomization: &Value) -> &[Value] {
    items(&kustomization["spec"]["postBuild"]["substituteFrom"])
}

/// The variables whose values are known.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Variables {
    values: BTreeMap<String, String>,
    /// The ConfigMaps and Secrets that could not be read.
    pub(super) unread: Vec<String>,
}

impl std::fmt::Debug for Variables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Variables").finish_non_exhaustive()
    }
}

impl Variables {
    /// `read` holds the data of each of the [`variable_sources`], or `None` if it is unreadable.
    pub(super) fn new(kustomization: &Value, read: &[Option<BTreeMap<String, String>>]) -> Self {
        let mut all = Self::default();
        for (index, source) in variable_sources(kustomization).iter().enumerate() {
            if let Some(Some(data)) = read.get(index) {
                all.values.extend(data.clone());
            } else {
                // The unread object could override any earlier value.
                all.values.clear();
                let (kind, name) = (text(source, "/kind"), text(source, "/name"));
                let namespace = text(kustomization, "/metadata/namespace");
                all.unread.push(format!("{kind} {namespace}/{name}"));
            }
        }
        let inline = kustomization["spec"]["postBuild"]["substitute"].as_object();
        for (name, value) in inline.into_iter().flatten() {
            all.values.insert(name.clone(), text(value, "").to_owned());
        }
        all
    }

    /// The variables of a Kustomization that could not be read.
    pub(super) fn unknown() -> Self {
        Self {
            unread: vec!["the Flux Kustomization".to_owned()],
            ..Self::default()
        }
    }

    /// Whether Flux substitutes variables in this object.
    pub(super) fn apply_to(object: &Value) -> bool {
        let mark =
            |field: &str| &object["metadata"][field]["kustomize.toolkit.fluxcd.io/substitute"];
        mark("labels") != "disabled" && mark("annotations") != "disabled"
    }

    /// Substitutes each `${...}`, and writes `*` where the value is unknown.
    pub(super) fn expand(&self, mut template: &str) -> String {
        let mut out = String::new();
        while let Some((before, rest)) = template.split_once("${") {
            out.push_str(before);
            let closed = rest
                .split_once('}')
                .filter(|(inner, _)| !inner.contains('$'));
            let (expression, after) = closed.unwrap_or_default();
            out.push_str(&self.value(expression).unwrap_or("*").replace('\n', ""));
            template = after;
        }
        out + template
    }

    fn value<'a>(&'a self, expression: &'a str) -> Option<&'a str> {
        let operation =
            expression.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        let value = self
            .values
            .get(expression.strip_suffix(operation)?)
            .map(String::as_str);
        if operation.is_empty() {
            return value;
        }
        let default = [":=", ":-", "="]
            .into_iter()
            .find_map(|mark| operation.strip_prefix(mark))?;
        match value {
            Some("") => Some(default),
            None => self.unread.is_empty().then_some(default),
            value => value,
        }
    }
}
