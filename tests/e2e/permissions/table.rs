//! Reads `table.yaml`, compares it with the API, and generates its page of the manual.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

const PREFIX: &str = "ichor.maesh.dev/";

/// The names with Ichor's prefix that are not annotations of its resources.
const OTHER_NAMES: [&str; 9] = [
    "aggregate-to-health-checks",
    "cluster-teardown",
    "cordoned-by",
    "credentials",
    "guard",
    "host",
    "machine-removal",
    "operation",
    "owned-labels",
];

/// What a user needs besides permission to write the object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Needs {
    #[default]
    Nothing,
    Override,
    OverrideOrGit,
    Approve,
    List,
    Agent,
    Refused,
}

impl Needs {
    fn in_manual(self) -> &'static str {
        match self {
            Self::Nothing => "Nothing more",
            Self::Override => "`override`",
            Self::OverrideOrGit => "`override`, outside Git",
            Self::Approve => "`approve`",
            Self::List => "`list` on the checked objects",
            Self::Agent => "Being the agent",
            Self::Refused => "Always refused",
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    pub field: String,
    #[serde(default)]
    pub needs: Needs,
    when: Option<String>,
    pub values: Vec<Value>,
    pub with: Option<Value>,
}

impl Entry {
    /// A merge patch that sets the field to `value`.
    pub fn patch(&self, value: &Value) -> Value {
        if !self.field.starts_with("spec.") {
            let key = format!("{PREFIX}{}", self.field);
            return json!({"metadata": {"annotations": {key: value}}});
        }
        let keys = self.field.rsplit('.');
        keys.fold(value.clone(), |inner, key| json!({key: inner}))
    }
}

/// The entries of each kind.
pub fn table() -> BTreeMap<String, Vec<Entry>> {
    serde_saphyr::from_str(include_str!("table.yaml")).unwrap()
}

/// The paths of the fields in `schema` that none of `values` sets.
fn unset(schema: &Value, values: &[&Value], path: &str) -> Vec<String> {
    if values.is_empty() {
        return vec![path.to_owned()];
    }
    if let Some(item) = schema.get("items") {
        let lists = values.iter().filter_map(|value| value.as_array());
        return unset(item, &lists.flatten().collect::<Vec<_>>(), path);
    }
    let properties = schema["properties"].as_object().into_iter().flatten();
    let fields = properties.flat_map(|(name, schema)| {
        let values: Vec<_> = values.iter().filter_map(|value| value.get(name)).collect();
        unset(schema, &values, &format!("{path}.{name}"))
    });
    fields.collect()
}

#[test]
fn every_spec_field_and_annotation_has_an_entry() {
    let (table, mut missing) = (table(), Vec::new());
    for (_, crd) in ichor_api::crd::all() {
        let (kind, schema) = (&crd.spec.names.kind, json!(crd.spec.versions[0].schema));
        let patches: Vec<_> = table[kind]
            .iter()
            .flat_map(|entry| entry.values.iter().map(|value| entry.patch(value)))
            .collect();
        let specs: Vec<_> = patches.iter().filter_map(|p| p.get("spec")).collect();
        let schema = &schema["openAPIV3Schema"]["properties"]["spec"];
        assert_eq!(
            schema["properties"].is_object(),
            !specs.is_empty(),
            "{kind}"
        );
        if !specs.is_empty() {
            missing.extend(unset(schema, &specs, &format!("{kind} spec")));
        }
    }
    let source = include_str!("../../../crates/api/src/names.rs");
    let names = source
        .split('"')
        .filter_map(|text| text.strip_prefix(PREFIX));
    let names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
    assert!(names.contains(&"allow-delete"));
    let is_listed = |name: &str| table.values().flatten().any(|entry| entry.field == name);
    let unlisted = names
        .into_iter()
        .filter(|name| !OTHER_NAMES.contains(name) && !is_listed(name));
    missing.extend(unlisted.map(str::to_owned));
    assert_eq!(missing, [""; 0], "add entries to permissions/table.yaml");
}

const HEADER: &str = "\
# Permissions for fields and annotations

<!-- Generated from tests/e2e/permissions/table.yaml by `make generate`. -->

Every row requires permission to write the object. Names without `spec.` are annotations with the prefix
`ichor.maesh.dev/`. A field includes its subfields, except those that have their own entry.
[Some other writes](../security.md#who-may-set-what) also require `override`.

| Kind | Also requires | Fields and annotations |
|---|---|---|
";

#[test]
fn the_permission_reference_is_current() {
    let mut rows = BTreeMap::<_, Vec<_>>::new();
    for (kind, entries) in table() {
        for entry in entries {
            let when = entry.when.map(|v| format!(": {v}")).unwrap_or_default();
            rows.entry((kind.clone(), entry.needs.in_manual()))
                .or_default()
                .push(format!("`{}{when}`", entry.field));
        }
    }
    let rows: Vec<_> = rows
        .iter()
        .map(|((kind, needs), fields)| format!("| {kind} | {needs} | {} |\n", fields.join(", ")))
        .collect();
    let page = format!("{HEADER}{}", rows.concat());
    let path = ichor_bed::docs::root().join("docs/reference/permissions.md");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page,
        "docs/reference/permissions.md is out of date. Run: make generate"
    );
}
