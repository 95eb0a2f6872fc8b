//! Types that follow an override beyond its write.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::conditions::words;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// How long a reverted override needs action, unless its object changes again.
pub const REVERT_NEEDS_ACTION_FOR: Duration = Duration::from_hours(24);

words! {
    /// What became of an override.
    #[derive(Default, Serialize, Deserialize, JsonSchema)]
    OverrideState {
        /// The object has the new values, and no sync has confirmed them.
        Pending,
        /// A sync left the new values.
        Kept,
        /// A sync restored the old values or the deleted object.
        Reverted,
        /// A later change replaced the values.
        Superseded,
        /// The record lacks the facts to tell.
        #[default]
        #[serde(other)]
        Unknown,
    }
}

impl OverrideState {
    /// Whether this is [`Self::Unknown`].
    pub fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }
}

/// One changed field. The record has no values, because they may be secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FieldDigest {
    /// The field as a JSON pointer, such as `/spec/patch`.
    pub path: String,
    /// The digest of the old value.
    pub before: String,
    /// The digest of the new value.
    pub after: String,
}

impl FieldDigest {
    /// The change of `path` between two versions of the object `uid`. A missing object is null.
    pub fn new(uid: &str, path: &str, old: &Value, new: &Value) -> Self {
        Self {
            path: path.to_owned(),
            before: digest(uid, path, old),
            after: digest(uid, path, new),
        }
    }
}

/// The digest of the field `path` of `object`. Without the `uid`, it does not help to guess the
/// value, so a public pull request may contain it.
pub fn digest(uid: &str, path: &str, object: &Value) -> String {
    let value = object.pointer(path).map(canonical).unwrap_or_default();
    let digest = Sha256::digest(format!("{uid}\n{path}\n{value}"));
    format!("{digest:.16x}")
}

/// Sorts keys, and treats `false` and empty collections as absent, as the API types do.
fn canonical(value: &Value) -> Value {
    match value {
        Value::Array(items) if !items.is_empty() => items.iter().map(canonical).collect(),
        Value::Object(map) => {
            let mut fields: Vec<_> = map
                .iter()
                .map(|(key, value)| (key, canonical(value)))
                .collect();
            fields.retain(|(_, value)| !value.is_null());
            fields.sort_by_key(|(key, _)| *key);
            if fields.is_empty() {
                Value::Null
            } else {
                fields.into_iter().collect()
            }
        }
        Value::Array(_) | Value::Bool(false) => Value::Null,
        scalar => scalar.clone(),
    }
}

/// An Application, Kustomization, HelmRelease or ResourceSet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SyncOwner {
    /// The kind of the owner.
    pub kind: String,
    /// The namespace of the owner.
    pub namespace: String,
    /// The name of the owner.
    pub name: String,
}
