//! Flattens the OpenAPI schema of a CRD into a list of fields.

use std::collections::BTreeMap;

use serde_json::Value;

pub struct Field<'a> {
    pub schema: &'a Value,
    pub required: bool,
}

impl Field<'_> {
    pub fn values(&self) -> impl Iterator<Item = &str> {
        let values = self.schema["enum"].as_array().into_iter().flatten();
        values.filter_map(Value::as_str)
    }
}

/// The current schema of each kind.
pub fn current() -> BTreeMap<String, Value> {
    let crds = ichor_api::crd::all().into_iter();
    crds.map(|(_, crd)| {
        let mut schema = serde_json::to_value(&crd.spec.versions[0].schema).expect("JSON");
        (crd.spec.names.kind, schema["openAPIV3Schema"].take())
    })
    .collect()
}

/// All fields by path, such as `status.conditions[].type`.
pub fn fields(schema: &Value) -> BTreeMap<String, Field<'_>> {
    let mut all = BTreeMap::new();
    for (name, child) in schema["properties"].as_object().into_iter().flatten() {
        let (separator, parent) = child
            .get("items")
            .map_or((".", child), |items| ("[].", items));
        for (path, field) in fields(parent) {
            all.insert(format!("{name}{separator}{path}"), field);
        }
        let mut required = schema["required"].as_array().into_iter().flatten();
        let required = required.any(|field| field == name);
        all.insert(
            name.clone(),
            Field {
                schema: child,
                required,
            },
        );
    }
    all
}

pub fn type_name(schema: &Value) -> String {
    if let Some(items) = schema.get("items") {
        format!("[]{}", type_name(items))
    } else if let Some(values) = schema.get("additionalProperties") {
        format!("map[string]{}", type_name(values))
    } else if schema["x-kubernetes-int-or-string"] == true {
        "int-or-string".to_owned()
    } else if schema["format"] == "date-time" {
        "time".to_owned()
    } else {
        schema["type"].as_str().expect("a type").to_owned()
    }
}
