//! Converts a CRD to a JSON schema that rejects unknown fields, as strict field validation does.

use ichor_k8s::json::text;
use serde_json::{Value, json};

const DNS_LABEL: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const LABEL_VALUE: &str = "[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?";

/// The fields of `metadata` that the API server sets, or validates only against other objects.
const OTHER_METADATA: [&str; 10] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generateName",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// The path of the schema below `deploy/schemas`. kubeconform and YAML editors expect this layout.
pub fn path(crd: &Value) -> String {
    let [group, kind, version] = identity(crd);
    format!("{group}/{}_{version}.json", kind.to_lowercase())
}

/// The group, the kind and the version.
pub(crate) fn identity(crd: &Value) -> [&str; 3] {
    ["/spec/group", "/spec/names/kind", "/spec/versions/0/name"].map(|pointer| text(crd, pointer))
}

/// The OpenAPI schema.
pub(crate) fn structural(crd: &Value) -> &Value {
    &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
}

/// The JSON schema for manifests of `crd`. It has none of the CRD's CEL rules.
pub fn json_schema(crd: &Value) -> Value {
    let ([group, kind, version], own) = (identity(crd), structural(crd));
    let mut schema = json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": kind,
        "description": own["description"],
        "type": "object",
        "additionalProperties": false,
        "required": ["apiVersion", "kind", "metadata", "spec"],
        "properties": {
            "apiVersion": {"type": "string", "enum": [format!("{group}/{version}")]},
            "kind": {"type": "string", "enum": [kind]},
            "metadata": metadata(),
            "spec": own["properties"]["spec"],
            "status": {"description": "Written by the agent. The API server ignores it in a manifest."},
        },
    });
    convert(&mut schema["properties"]["spec"], false);
    schema
}

fn metadata() -> Value {
    let subdomain = format!("{DNS_LABEL}(\\.{DNS_LABEL})*");
    let key = json!({"pattern": format!("^({subdomain}/)?{LABEL_VALUE}$")});
    let label = json!({"description": "A label has at most 63 letters, digits, hyphens, underscores and dots, and starts and ends with a letter or digit.", "type": ["string", "null"], "pattern": format!("^({LABEL_VALUE})?$")});
    let mut schema = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["name"],
        "properties": {
            "name": {"description": "A name has lowercase letters, digits, hyphens and dots, and starts and ends with a letter or digit.", "type": "string", "maxLength": 253, "pattern": format!("^{subdomain}$")},
            "namespace": {"type": ["string", "null"], "maxLength": 63, "pattern": format!("^({DNS_LABEL})?$")},
            "labels": {"type": ["object", "null"], "propertyNames": key, "additionalProperties": label},
            // Unlike that of a label, the prefix of an annotation may have capitals.
            "annotations": {
                "type": ["object", "null"],
                "propertyNames": {"pattern": format!("^({}/)?{LABEL_VALUE}$", subdomain.replace("a-z", "A-Za-z"))},
                "additionalProperties": {"type": ["string", "null"]},
            },
            "finalizers": {"type": ["array", "null"], "items": {"type": "string"}},
        },
    });
    for name in OTHER_METADATA {
        schema["properties"][name] = json!({});
    }
    schema
}

/// The API server drops a null in place of an optional field.
fn convert(schema: &mut Value, is_optional: bool) {
    let Value::Object(keywords) = schema else {
        return;
    };
    let mut types = match keywords.remove("x-kubernetes-int-or-string") {
        Some(_) => vec![json!("integer"), json!("string")],
        None => Vec::from_iter(keywords.remove("type")),
    };
    if keywords.get("x-kubernetes-list-type") == Some(&json!("set")) {
        keywords.insert("uniqueItems".to_owned(), true.into());
    }
    keywords.retain(|name, _| !name.starts_with("x-") && name != "nullable" && name != "format");
    if is_optional {
        types.push(json!("null"));
        if let Some(Value::Array(choices)) = keywords.get_mut("enum")
            && !choices.contains(&Value::Null)
        {
            choices.push(Value::Null);
        }
    }
    match &types[..] {
        [only] => keywords.insert("type".to_owned(), only.clone()),
        _ => keywords.insert("type".to_owned(), types.into()),
    };
    let required = keywords.get("required").and_then(Value::as_array).cloned();
    if let Some(Value::Object(properties)) = keywords.get_mut("properties") {
        for (name, property) in properties {
            convert(property, required.iter().flatten().all(|own| own != name));
        }
    }
    if let Some(items) = keywords.get_mut("items") {
        convert(items, false);
    }
    if let Some(values) = keywords.get_mut("additionalProperties") {
        convert(values, true);
    } else if keywords
        .get("type")
        .is_some_and(|own| own == "object" || own[0] == "object")
    {
        keywords.insert("additionalProperties".to_owned(), false.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schema_files_are_current() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/schemas");
        for (_, crd) in ichor_api::crd::all() {
            if !crate::KINDS.contains(&crd.spec.names.kind.as_str()) {
                continue;
            }
            let crd = json!(crd);
            let (file, expected) = (
                folder.join(path(&crd)),
                format!("{:#}\n", json_schema(&crd)),
            );
            if std::env::var_os("UPDATE").is_some() {
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::fs::write(&file, &expected).unwrap();
            }
            let stored = std::fs::read_to_string(&file).unwrap_or_default();
            assert!(
                stored == expected,
                "{} is outdated. Run: make generate",
                file.display()
            );
        }
    }
}
