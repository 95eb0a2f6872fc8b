//! Types that follow an override beyond its write.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::names;

/// How long a reverted override needs action, unless its object changes again.
pub const REVERT_NEEDS_ACTION_FOR: Duration = Duration::from_hours(24);

/// What became of an override.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum OverrideState {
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

impl OverrideState {
    /// Whether this is [`Self::Unknown`].
    pub fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }

    /// The serialized value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Kept => "Kept",
            Self::Reverted => "Reverted",
            Self::Superseded => "Superseded",
            Self::Unknown => "Unknown",
        }
    }
}

/// One changed field. The record has no values, because they may be secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
    let mut text = format!("{:x}", Sha256::digest(format!("{uid}\n{path}\n{value}")));
    text.truncate(16);
    text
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
#[non_exhaustive]
pub struct SyncOwner {
    /// The kind of the owner.
    pub kind: String,
    /// The namespace of the owner.
    pub namespace: String,
    /// The name of the owner.
    pub name: String,
}

impl SyncOwner {
    /// A reference to the owner.
    pub fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

/// The change of a TalosConfigPatch that [`names::APPLY_NOW`] marks. The marker contains the UID and
/// the generation, so it has no effect on a later change or on a copy of the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Urgent {
    /// The spec of the generation.
    Update,
    /// The deletion of the generation.
    Deletion,
}

impl Urgent {
    /// The value of the annotation.
    pub fn marker(self, uid: &str, generation: i64) -> String {
        match self {
            Self::Update => format!("{uid}/{generation}"),
            Self::Deletion => format!("{uid}/{generation}/delete"),
        }
    }

    /// Whether the object has the marker for this change.
    pub fn marks(self, object: &ObjectMeta) -> bool {
        let found = object
            .annotations
            .as_ref()
            .and_then(|all| all.get(names::APPLY_NOW));
        let uid = object.uid.as_deref().unwrap_or_default();
        // A deletion that waits for a finalizer increments the generation.
        let generation =
            object.generation.unwrap_or_default() - i64::from(object.deletion_timestamp.is_some());
        found.is_some_and(|found| *found == self.marker(uid, generation))
    }
}
