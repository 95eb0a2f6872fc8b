//! Guards unknown kinds and fields by their names, which is all that Ichor can know of them.

use ichor_api::config_patch::TalosConfigPatchSpec;
use serde_json::Value;

use super::within;
use crate::patch_text::PatchError;
use crate::risk::{covers, table};
use crate::{Entry, schema};

const PROTECTED: &str = "encryption identity serviceaccount";
const CREDENTIALS: &str = "auth cred key pass secret token";
const DISKS: &str = "disk provisioning volume wipe";

/// What the spec of a patch permits its text to have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Consent {
    /// The value of `spec.allow`.
    pub(crate) allow: Vec<String>,
    /// Whether `spec.target` names each machine.
    pub(crate) names_machines: bool,
}

impl Consent {
    /// The consent in `spec`.
    pub fn of(spec: &TalosConfigPatchSpec) -> Self {
        Self {
            allow: spec.allow.clone(),
            names_machines: spec.target.machines.is_some(),
        }
    }
}

/// Whether `name` has one of the space-separated lowercase `words`.
fn mentions(name: &str, words: &str) -> bool {
    let name = name.to_lowercase();
    words.split(' ').any(|word| name.contains(word))
}

/// Whether an unknown kind or field seems to hold a CA, an identity or a key of the cluster.
fn is_protected(name: &str) -> bool {
    name.contains("CA") || mentions(name, PROTECTED)
}

/// The `documents` of such unknown kinds. All machines of a role must have the same ones.
pub fn protected_documents(documents: &[Value]) -> impl Iterator<Item = &Value> {
    documents.iter().filter(|document| {
        let kind = document["kind"].as_str();
        kind.is_some_and(|kind| is_protected(kind) && schema::is_unknown(kind))
    })
}

/// Whether `is_match` accepts `value` with its `key`, or a value below with the key that leads there.
fn any(key: &str, value: &Value, is_match: &impl Fn(&str, &Value) -> bool) -> bool {
    is_match(key, value)
        || match value {
            Value::Object(fields) => fields.iter().any(|(key, value)| any(key, value, is_match)),
            Value::Array(items) => items.iter().any(|item| any(key, item, is_match)),
            _ => false,
        }
}

/// The last key of the unknown field `name`. A kind has none.
fn key_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(_, key)| key)
}

/// Whether an unknown part of `value` has PEM text, or a key that looks like a credential.
pub(crate) fn has_credentials(entry: &Entry, value: &Value) -> bool {
    let is_content =
        |_: &str, value: &Value| value.is_number() || value.as_str().is_some_and(|t| !t.is_empty());
    let is_credential = |key: &str, value: &Value| {
        value
            .as_str()
            .is_some_and(|text| text.contains("-----BEGIN"))
            || (mentions(key, CREDENTIALS) && any(key, value, &is_content))
    };
    let mut parts = within(entry, Some(value)).into_iter();
    parts.any(|(name, content)| any(key_of(&name), content, &is_credential))
}

/// Why a patch may not set the unknown parts of `value`, although `spec.allow` names them.
pub(crate) fn refusals(entry: &Entry, value: &Value, consent: &Consent) -> Vec<PatchError> {
    let is_refused_argument = |key: &str, value: &Value| {
        let is_refused = |name| (table::REFUSED_ARGUMENTS.iter()).any(|row| covers(row.2, name));
        let arguments = value.as_object().filter(|_| key == "extraArgs");
        arguments.is_some_and(|all| all.keys().map(String::as_str).any(is_refused))
    };
    let is_about_disks = |key: &str, _: &Value| mentions(key, DISKS);
    let parts = within(entry, Some(value)).into_iter();
    let refused = parts.filter_map(|(name, content)| {
        let last = name.rsplit('.').next().unwrap_or_default();
        let problem = if is_protected(last) {
            "a patch cannot change what seems to be a certificate authority, an identity or a key of the cluster"
        } else if any(last, content, &is_refused_argument) {
            "extraArgs has an argument that Talos manages, or that changes etcd's membership, identity or storage"
        } else if !consent.names_machines && any(last, content, &is_about_disks) {
            "this unknown setting may format a disk, which no trial can undo. Name each machine in spec.target.machines"
        } else {
            return None;
        };
        Some(PatchError::at(&name, problem))
    });
    refused.collect()
}
