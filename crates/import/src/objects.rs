//! Decodes manifests as the API server does, and names the field that prevents it.

use ichor_api::{TalosClusterSpec, TalosConfigPatch, TalosConfigPatchSpec, TalosMachineSpec};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A manifest that does not have the form of its kind. The message quotes no value.
#[derive(Debug, thiserror::Error)]
#[error("{object} is invalid: {field}: {problem}")]
pub struct InvalidObject {
    object: String,
    field: String,
    problem: String,
}

/// The kind and name of a manifest, for messages.
pub fn title(object: &Value) -> String {
    let parts = [&object["kind"], &object["metadata"]["name"]];
    let parts: Vec<_> = parts.into_iter().filter_map(Value::as_str).collect();
    parts.join(" ")
}

/// The name of a manifest.
pub fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

fn invalid(object: &Value, field: &str, problem: &str) -> InvalidObject {
    InvalidObject {
        object: title(object),
        field: field.to_owned(),
        problem: problem.to_owned(),
    }
}

/// Decodes a manifest that has a valid name.
pub fn decode<T: DeserializeOwned>(object: &Value) -> Result<T, InvalidObject> {
    let name = name_of(object);
    let is_name = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    if !is_name {
        let problem = "expected a string of letters, digits, hyphens and dots";
        return Err(invalid(object, "metadata.name", problem));
    }
    let mut accepted = object.clone();
    // The API server accepts a label or annotation without a value.
    for pointer in ["/metadata/labels", "/metadata/annotations"] {
        if let Some(Value::Object(pairs)) = accepted.pointer_mut(pointer) {
            for value in pairs.values_mut().filter(|value| value.is_null()) {
                *value = "".into();
            }
        }
    }
    serde_path_to_error::deserialize(accepted).map_err(|error| {
        let (path, message) = (error.path().to_string(), error.inner().to_string());
        if let Some(field) = message.strip_prefix("missing field ") {
            let field = format!("{path}.{}", field.trim_matches('`'));
            return invalid(
                object,
                field.trim_start_matches('.'),
                "the field is required",
            );
        }
        // The start of the message quotes the value, which may be secret.
        let expected = match message.rsplit_once(", expected ").map(|parts| parts.1) {
            Some("i32" | "i64" | "u32" | "u64") => "an integer",
            Some("a sequence") => "a list",
            Some(other) if other.starts_with("struct ") => "a map",
            Some(other) => other,
            None => "another value",
        };
        invalid(object, &path, &format!("expected {expected}"))
    })
}

/// Decodes a TalosConfigPatch that has one target and one source.
pub fn decode_patch(object: &Value) -> Result<TalosConfigPatch, InvalidObject> {
    let patch: TalosConfigPatch = decode(object)?;
    let (spec, target) = (&patch.spec, &patch.spec.target);
    let targets = [
        target.role.is_some(),
        target.machines.is_some(),
        target.selector.is_some(),
    ];
    if targets.iter().filter(|is_set| **is_set).count() != 1 {
        let problem = "set exactly one of role, machines and selector";
        return Err(invalid(object, "spec.target", problem));
    }
    if spec.patch.is_empty() == spec.patch_from.is_none() {
        let problem = "set exactly one of patch and patchFrom";
        return Err(invalid(object, "spec", problem));
    }
    Ok(patch)
}

/// The fields in the spec of `object` that decoding ignores.
pub fn unknown_fields(object: &Value) -> Vec<String> {
    fn ignored<T: DeserializeOwned>(object: &Value) -> Vec<String> {
        let mut found = Vec::new();
        let decoded: Result<T, _> = serde_ignored::deserialize(&object["spec"], |path| {
            found.push(format!(
                "spec.{} of {}",
                path.to_string().replace("?.", ""),
                title(object)
            ));
        });
        decoded.map(|_| found).unwrap_or_default()
    }
    match object["kind"].as_str() {
        Some("TalosCluster") => ignored::<TalosClusterSpec>(object),
        Some("TalosConfigPatch") => ignored::<TalosConfigPatchSpec>(object),
        Some("TalosMachine") => ignored::<TalosMachineSpec>(object),
        _ => Vec::new(),
    }
}
