//! Validates the input of `update-patch`: either the patch text or a whole TalosConfigPatch.
//!
//! [`Content::read`] needs no API request. [`Content::fits`] compares the input with the
//! stored object before the write.

use std::collections::BTreeSet;

use ichor_api::config_patch::PATCH_LIMIT;
use ichor_api::names;
use ichor_machine_config::Consent;
use ichor_machine_config::patch_text::{self, PatchError};
use ichor_text::printable;
use serde_json::{Value, json};

use crate::ui::error::Error;

/// Kind of the object.
const KIND: &str = "TalosConfigPatch";

/// Annotations that are written by kubectl and GitOps managers, not by users.
const NOBODYS: [&str; 1] = ["kubectl.kubernetes.io/last-applied-configuration"];

/// Why the provided content is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Wrong(String);

impl From<PatchError> for Wrong {
    fn from(error: PatchError) -> Self {
        Self(error.to_string())
    }
}

/// The new content of a TalosConfigPatch.
#[derive(Clone, Debug, PartialEq)]
pub struct Content {
    /// The text of `spec.patch`.
    pub text: String,
    /// The manifest that contained the patch, if any.
    object: Option<Value>,
    /// The value of `spec.patch` when the user started editing, if known.
    pub base: Option<String>,
}

impl Content {
    /// Parses and validates the provided content.
    /// Fails if the content is invalid. Messages never quote values, because a patch may hold secrets.
    pub fn read(bytes: &[u8], consent: &Consent) -> Result<Self, Wrong> {
        let text = ichor_text::decode(bytes)
            .ok_or_else(|| Wrong("the content is not valid UTF-8 or UTF-16".to_owned()))?;
        // YAML accepts both line endings, but only text with LF endings can be written as a
        // readable block scalar.
        let text = text.replace("\r\n", "\n");
        let documents = patch_text::documents(&text)?;
        let Some((line, object)) = documents.iter().find(|(_, value)| is_of_kubernetes(value))
        else {
            within_limit(&text)?;
            ichor_machine_config::entries(&text, consent)?;
            return Ok(Self {
                text,
                object: None,
                base: None,
            });
        };
        if documents.len() > 1 {
            return Err(Wrong(format!(
                "line {line}: found a Kubernetes object in a file with {} documents; provide either a single {KIND} or only the patch text",
                documents.len()
            )));
        }
        let said = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
        let (kind, version) = (said("/kind"), said("/apiVersion"));
        let ours = format!("{}/{}", names::GROUP, names::VERSION);
        if (kind, version) != (Some(KIND), Some(ours.as_str())) {
            return Err(Wrong(format!(
                "expected a {KIND} ({ours}), but found a {} ({})",
                kind.unwrap_or_default(),
                version.unwrap_or_default()
            )));
        }
        let Some(patch) = said("/spec/patch") else {
            return Err(Wrong("spec.patch is missing or is not a string".to_owned()));
        };
        within_limit(patch)?;
        ichor_machine_config::entries(patch, consent)
            .map_err(|error| Wrong(format!("spec.patch: {error}")))?;
        Ok(Self {
            text: patch.to_owned(),
            object: Some(object.clone()),
            base: None,
        })
    }

    /// Records that the content is based on the `spec.patch` in `base`, so that it does not
    /// overwrite a concurrent change.
    #[must_use]
    pub fn made_from(self, base: &str) -> Self {
        Self {
            base: Some(base.to_owned()),
            ..self
        }
    }

    /// Compares the rest of the provided manifest with the stored `object`.
    /// Fails if the manifest is for another object, or changes more than the patch.
    pub fn fits(&self, object: &Value) -> Result<(), Wrong> {
        let Some(given) = &self.object else {
            return Ok(());
        };
        for key in ["name", "namespace", "uid"] {
            let of = |value: &Value| value["metadata"][key].as_str().map(str::to_owned);
            if let (Some(theirs), Some(ours)) = (of(given), of(object))
                && theirs != ours
            {
                return Err(Wrong(format!(
                    "the manifest has metadata.{key} {theirs}, but the {KIND} being updated has {ours}"
                )));
            }
        }
        let generation = |value: &Value| value["metadata"]["generation"].as_i64();
        if let (Some(theirs), Some(now)) = (generation(given), generation(object))
            && theirs != now
        {
            return Err(Wrong(format!(
                "the manifest is based on generation {theirs}, but the object in the cluster is now at generation {now}. Get the current version and make your change again"
            )));
        }
        let fields = other_fields(given, object);
        if fields.is_empty() {
            return Ok(());
        }
        let fields = fields.join(", ");
        Err(Wrong(format!(
            "update-patch can change only spec.patch, but the manifest also changes {fields}. Edit other fields in Git, or with kubectl edit tcp if the object is not deployed from Git"
        )))
    }
}

/// Renders the object for editing, with only its identity and spec.
pub fn editable(object: &Value) -> String {
    ichor_yaml_edit::manifest(&json!({
        "apiVersion": object["apiVersion"], "kind": object["kind"],
        "metadata": {"name": object["metadata"]["name"], "namespace": object["metadata"]["namespace"]},
        "spec": object["spec"],
    }))
}

/// Text of `spec.patch`.
pub fn text_of(object: &Value) -> &str {
    ichor_k8s::json::text(object, "/spec/patch")
}

fn within_limit(text: &str) -> Result<(), Wrong> {
    let has = text.chars().count();
    if has > PATCH_LIMIT {
        let cause =
            format!("the patch has {has} characters, which exceeds the limit of {PATCH_LIMIT}");
        return Err(Wrong(cause));
    }
    Ok(())
}

/// Whether a document is a Kubernetes object and not Talos machine configuration. Talos documents
/// also have a kind and an apiVersion, but no metadata and no items.
fn is_of_kubernetes(document: &Value) -> bool {
    let version = document["apiVersion"].as_str().unwrap_or_default();
    let group = version.split('/').next().unwrap_or_default();
    document.get("kind").is_some()
        && (group == names::GROUP
            || document["metadata"]["name"].is_string()
            || (document["items"].is_array() && version == "v1"))
}

/// Lists the fields, other than `spec.patch`, in which `given` differs from the stored object.
fn other_fields(given: &Value, object: &Value) -> Vec<String> {
    let known = ["apiVersion", "kind", "metadata", "spec", "status"];
    let keys = |value: &Value| -> Vec<String> {
        let entries = value.as_object().into_iter().flatten();
        entries.map(|(key, _)| key.clone()).collect()
    };
    let mut fields = keys(given);
    fields.retain(|key| !known.contains(&key.as_str()));
    // Omitted keys are not changes, because a manifest from Git has fewer than the live object.
    for map in ["labels", "annotations"] {
        for key in keys(&given["metadata"][map]) {
            let of = |value: &Value| value["metadata"][map][&key].clone();
            if of(given) != of(object) && !NOBODYS.contains(&key.as_str()) {
                fields.push(format!("metadata.{map}.{key}"));
            }
        }
    }
    for list in ["finalizers", "ownerReferences"] {
        let of = |value: &Value| value["metadata"].get(list).cloned();
        if of(given).is_some() && of(given) != of(object) {
            fields.push(format!("metadata.{list}"));
        }
    }
    let spec = |value: &Value| {
        let mut spec = value["spec"].clone();
        if let Some(spec) = spec.as_object_mut() {
            spec.remove("patch");
            // The schema's default.
            spec.entry("priority").or_insert(json!(0));
        }
        spec
    };
    differences(&spec(object), &spec(given), "spec", &mut fields);
    fields
}

/// The fields in which two values differ.
fn differences(a: &Value, b: &Value, at: &str, fields: &mut Vec<String>) {
    match (a, b) {
        (a, b) if a == b => {}
        (Value::Object(one), Value::Object(other)) => {
            let keys: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
            for key in keys {
                differences(&a[key], &b[key], &format!("{at}.{key}"), fields);
            }
        }
        _ => fields.push(at.to_owned()),
    }
}

impl Wrong {
    /// Converts the error to a refusal for the user. Nothing has been sent to the cluster.
    pub fn refusal(&self, whence: &str) -> Error {
        Error::refused(format!(
            "cannot update the {KIND} from {whence}: {}",
            printable(&self.to_string())
        ))
    }
}
