//! Validates the input of `update-patch`: either the patch text or a whole TalosConfigPatch.
//!
//! [`Content::read`] runs before any API request. [`Content::fits`] compares the input with the
//! stored object before the write.

use std::collections::BTreeSet;

use ichor_api::config_patch::PATCH_LIMIT;
use ichor_api::names;
use ichor_machine_config::patch_text::{self, PatchError};
use ichor_rules::text::printable;
use serde_json::{Value, json};

use crate::error::Error;

/// Kind of the object.
const KIND: &str = "TalosConfigPatch";

/// Annotations that kubectl and the managers write, and people do not.
const NOBODYS: [&str; 1] = ["kubectl.kubernetes.io/last-applied-configuration"];

/// What is wrong with a content that is given.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wrong {
    /// No text.
    #[error("the content is not valid UTF-8 or UTF-16")]
    NotText,
    /// More than the resource takes.
    #[error("the patch has {has} characters, which exceeds the limit of {PATCH_LIMIT}")]
    TooLong {
        /// Characters.
        has: usize,
    },
    /// The patch's own text, given as such.
    #[error(transparent)]
    Patch(#[from] PatchError),
    /// The patch's own text, within the object.
    #[error("spec.patch: {0}")]
    InObject(PatchError),
    /// Not the object that is meant, or not an object.
    #[error("{0}")]
    Object(String),
    /// More than the content is another one.
    #[error(
        "update-patch can change only spec.patch, but the manifest also changes {}. Edit other fields in Git, or with kubectl edit tcp if the object is not deployed from Git", .fields.join(", ")
    )]
    OtherFields {
        /// Which.
        fields: Vec<String>,
    },
    /// It was written for a state that is past.
    #[error(
        "the manifest is based on generation {theirs}, but the object in the cluster is now at generation {now}. Get the current version and make your change again"
    )]
    Stale {
        /// `metadata.generation` that is given.
        theirs: i64,
        /// The object's.
        now: i64,
    },
}

/// A new content.
#[derive(Clone, Debug, PartialEq)]
pub struct Content {
    /// The text of `spec.patch`.
    pub text: String,
    /// The object that it came in, if it did.
    object: Option<Value>,
    /// `spec.patch` as it was when the person began to change it, where that is known.
    pub base: Option<String>,
}

impl Content {
    /// Reads and judges what is given.
    ///
    /// # Errors
    /// What is wrong with it. No message quotes a value: a patch may hold a secret.
    pub fn read(bytes: &[u8]) -> Result<Self, Wrong> {
        let text = ichor_rules::text::decode(bytes).ok_or(Wrong::NotText)?;
        // To YAML either is a line's end; as part of a text only one of them can be written
        // as a block that people can read.
        let text = text.replace("\r\n", "\n");
        let documents = patch_text::documents(&text)?;
        let Some((line, object)) = documents.iter().find(|(_, value)| is_of_kubernetes(value))
        else {
            within_limit(&text)?;
            ichor_machine_config::entries(&text)?;
            return Ok(Self {
                text,
                object: None,
                base: None,
            });
        };
        if documents.len() > 1 {
            return Err(Wrong::Object(format!(
                "line {line}: found a Kubernetes object in a file with {} documents; provide either a single {KIND} or only the patch text",
                documents.len()
            )));
        }
        let said = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
        let (kind, version) = (said("/kind"), said("/apiVersion"));
        let ours = format!("{}/{}", names::GROUP, names::VERSION);
        if (kind, version) != (Some(KIND), Some(ours.as_str())) {
            return Err(Wrong::Object(format!(
                "expected a {KIND} ({ours}), but found a {} ({})",
                kind.unwrap_or_default(),
                version.unwrap_or_default()
            )));
        }
        let Some(patch) = said("/spec/patch") else {
            return Err(Wrong::Object(
                "spec.patch is missing or is not a string".to_owned(),
            ));
        };
        within_limit(patch)?;
        ichor_machine_config::entries(patch).map_err(Wrong::InObject)?;
        Ok(Self {
            text: patch.to_owned(),
            object: Some(object.clone()),
            base: None,
        })
    }

    /// The same, made from an object whose `spec.patch` was `base`: it is not written over
    /// another one.
    #[must_use]
    pub fn made_from(self, base: &str) -> Self {
        Self {
            base: Some(base.to_owned()),
            ..self
        }
    }

    /// Holds what else is given against `object`, as it is stored.
    ///
    /// # Errors
    /// If it is another object's, or says more than a new content.
    pub fn fits(&self, object: &Value) -> Result<(), Wrong> {
        let Some(given) = &self.object else {
            return Ok(());
        };
        for key in ["name", "namespace", "uid"] {
            let of = |value: &Value| value["metadata"][key].as_str().map(str::to_owned);
            match (of(given), of(object)) {
                (Some(theirs), Some(ours)) if theirs != ours => {
                    return Err(Wrong::Object(format!(
                        "the manifest has metadata.{key} {theirs}, but the {KIND} being updated has {ours}"
                    )));
                }
                _ => {}
            }
        }
        let generation = |value: &Value| value["metadata"]["generation"].as_i64();
        if let (Some(theirs), Some(now)) = (generation(given), generation(object))
            && theirs != now
        {
            return Err(Wrong::Stale { theirs, now });
        }
        let fields = other_fields(given, object);
        if fields.is_empty() {
            Ok(())
        } else {
            Err(Wrong::OtherFields { fields })
        }
    }
}

/// The object as a person edits it: what they may change, and what that is about.
pub fn editable(object: &Value) -> String {
    ichor_yaml_edit::manifest(&json!({
        "apiVersion": object["apiVersion"], "kind": object["kind"],
        "metadata": {"name": object["metadata"]["name"], "namespace": object["metadata"]["namespace"]},
        "spec": object["spec"],
    }))
}

/// Text of `spec.patch`.
pub fn text_of(object: &Value) -> &str {
    object
        .pointer("/spec/patch")
        .and_then(Value::as_str)
        .unwrap_or_default()
}

fn within_limit(text: &str) -> Result<(), Wrong> {
    let has = text.chars().count();
    if has > PATCH_LIMIT {
        return Err(Wrong::TooLong { has });
    }
    Ok(())
}

/// Whether a document is an object of Kubernetes, and no piece of machine configuration.
/// Talos' own documents have a kind and an apiVersion too, but no metadata and no items.
fn is_of_kubernetes(document: &Value) -> bool {
    let version = document["apiVersion"].as_str().unwrap_or_default();
    let group = version.split('/').next().unwrap_or_default();
    document.get("kind").is_some()
        && (group == names::GROUP
            || document["metadata"]["name"].is_string()
            || (document["items"].is_array() && version == "v1"))
}

/// What is given and is not as it is stored, `spec.patch` aside.
fn other_fields(given: &Value, object: &Value) -> Vec<String> {
    let mut fields = Vec::new();
    let known = ["apiVersion", "kind", "metadata", "spec", "status"];
    let keys = |value: &Value| -> Vec<String> {
        let map = value.as_object();
        map.map(|map| map.keys().cloned().collect())
            .unwrap_or_default()
    };
    fields.extend(
        keys(given)
            .into_iter()
            .filter(|k| !known.contains(&k.as_str())),
    );
    // What is not given is not changed: a copy from Git says less than the object.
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
    /// The same for the person: nothing was sent.
    pub fn refusal(&self, whence: &str) -> Error {
        Error::Refused(format!(
            "cannot update the {KIND} from {whence}: {}",
            printable(&self.to_string())
        ))
    }
}
