//! Proposes a change to an object as a pull request, using the user's `git` and `kubectl`.
//!
//! The deployed branch is cloned and rendered as Argo CD or Flux would render it. A file is
//! edited and everything is rendered again. The edit is proposed only if the intended change is
//! the only difference. An object is reported as absent only if everything was rendered.

mod branch;
mod build;
mod checkout;
mod edit;
mod error;
mod files;
pub mod local;
mod locate;
mod past;
mod patch;
pub mod patch_file;
mod pattern;
mod process;
mod publish;
mod remote;
mod request;
pub mod source;
#[cfg(test)]
mod tests;
mod tree;
mod variables;

use ichor_api::cluster::GitProvider;
use serde_json::Value;

use crate::ui::io::Env;

pub use self::branch::{request_of, values_mark};
pub use self::checkout::Checkout;
pub use self::edit::Prepared;
pub use self::error::{Cause, Error};
pub(crate) use self::files::KUSTOMIZATIONS;
pub use self::past::{Commit, Earlier, Past, UNDO};
pub(crate) use self::patch::steps;
pub use self::publish::{Description, Outcome, requests};
pub use self::remote::Remote;
pub use self::request::{Host, PullRequest, Secret};

/// The user's settings and credentials for accessing Git. It has no `Debug`, because the
/// environment contains tokens.
#[derive(Clone)]
pub struct Access {
    /// The user's environment.
    pub env: Env,
    /// Whether git may prompt the user.
    pub interactive: bool,
    /// The Git provider that the TalosCluster declares.
    pub provider: Option<GitProvider>,
    /// The cluster's token, or why it is unavailable. The error is empty if none is declared.
    pub secret: Result<Secret, String>,
}

/// Identifies the object to change.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{kind} {namespace}/{name}")]
pub struct Object {
    /// API group.
    pub group: String,
    /// Kind.
    pub kind: String,
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
}

/// A field and its new value.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The path of keys to the field.
    pub path: &'static [&'static str],
    /// The new value.
    pub value: Value,
}

impl Change {
    pub fn new(path: &'static [&'static str], value: impl Into<Value>) -> Self {
        let value = value.into();
        Self { path, value }
    }

    /// Returns the field's current value in `object`.
    pub fn read<'v>(&self, object: &'v Value) -> &'v Value {
        self.path.iter().fold(object, |at, key| &at[*key])
    }

    /// Whether `object` already has the new value. An absent field counts as false, or as an empty list.
    pub fn is_made(&self, object: &Value) -> bool {
        let there = self.read(object);
        if self.value.is_array() {
            return without_empty(there) == without_empty(&self.value);
        }
        *there == self.value || (there.is_null() && self.value == Value::Bool(false))
    }

    /// Applies the change to `object`.
    pub fn make(&self, object: &mut Value) {
        *self.path.iter().fold(object, |at, key| &mut at[*key]) = self.value.clone();
    }
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (n, key) in self.path.iter().enumerate() {
            if key.contains(['.', '/']) {
                write!(f, "[{key:?}]")?;
            } else {
                write!(f, "{}{key}", if n == 0 { "" } else { "." })?;
            }
        }
        Ok(())
    }
}

/// The change to make to the object in Git.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// Sets fields. If the object is not in Git, adds this manifest, if one is given.
    Set(Vec<Change>, Option<Value>),
    /// Removes the object's document.
    Remove,
    /// Restores the text that these objects had in an earlier commit.
    Restore(Vec<Earlier>),
}

/// Replaces empty lists and maps with null, and drops such fields, as the API types do.
fn without_empty(value: &Value) -> Value {
    match value {
        Value::Array(items) if items.is_empty() => Value::Null,
        Value::Array(items) => items.iter().map(without_empty).collect(),
        Value::Object(map) => {
            let fields = map
                .iter()
                .map(|(key, value)| (key.clone(), without_empty(value)));
            let map: serde_json::Map<_, _> = fields.filter(|(_, value)| !value.is_null()).collect();
            if map.is_empty() {
                Value::Null
            } else {
                Value::Object(map)
            }
        }
        scalar => scalar.clone(),
    }
}

/// The kind and name of a manifest, such as `TalosMachine cp-1`.
pub(crate) fn title(object: &Value) -> String {
    let [kind, name] = ["/kind", "/metadata/name"].map(|at| ichor_k8s::json::text(object, at));
    format!("{kind} {name}")
}

/// The items of a list, or none if `value` is not a list.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}
