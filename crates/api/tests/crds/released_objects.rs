//! Reads the objects that each release in `tests/releases` stored.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use ichor_api::start::Start;
use ichor_api::{
    TalosCluster, TalosConfigPatch, TalosHistory, TalosMachine, TalosOperation, names,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::repository;
use crate::schema::{current, fields};

fn text(path: &str) -> String {
    fs::read_to_string(repository().join("tests/releases").join(path)).expect(path)
}

fn read(path: &str) -> Value {
    serde_json::from_str(&text(path).replace("${NOW}", "2026-01-01T00:00:00Z")).expect(path)
}

/// The paths in a directory of `tests/releases`, or none if it is not a directory.
fn list(directory: &str) -> Vec<String> {
    let entries = fs::read_dir(repository().join("tests/releases").join(directory));
    let entries = entries.into_iter().flatten().flatten();
    let paths = entries.map(|entry| format!("{directory}/{}", entry.file_name().display()));
    paths.collect()
}

/// Ichor's objects in the files of `release`, each with the path of its file.
fn objects(release: &str) -> Vec<(String, Value)> {
    let mut files = [list(release), list(&format!("{release}/clusters"))].concat();
    files.retain(|file| file.rsplit('.').next() == Some("json") && !file.ends_with("schemas.json"));
    let mut all = Vec::new();
    for file in files {
        let content = read(&file);
        let stored = content.pointer("/cluster/objects").unwrap_or(&content);
        for object in stored.as_array().expect("a list of objects") {
            if object["apiVersion"] == "ichor.maesh.dev/v1alpha1" {
                all.push((file.clone(), object.clone()));
            }
        }
    }
    all
}

/// Each value by its path, such as `.status.conditions[0].type`, unless it is null, empty or the default.
fn values(value: &Value, schema: &Value, path: &str) -> BTreeMap<String, Value> {
    let is_flag = schema["type"] == "boolean" && schema["nullable"] != true;
    let implicit = json!(is_flag.then_some(false));
    match value {
        _ if value.is_null() || value == schema.get("default").unwrap_or(&implicit) => {
            BTreeMap::new()
        }
        Value::Object(fields) => {
            let each = fields.iter().flat_map(|(name, field)| {
                values(
                    field,
                    &schema["properties"][name],
                    &format!("{path}.{name}"),
                )
            });
            each.collect()
        }
        Value::Array(items) => {
            let each = items.iter().enumerate().flat_map(|(index, item)| {
                values(item, &schema["items"], &format!("{path}[{index}]"))
            });
            each.collect()
        }
        _ => [(path.to_owned(), value.clone())].into(),
    }
}

/// The values that vanish, appear or change when `stored` is decoded as `T` and encoded again.
fn differences<T: DeserializeOwned + Serialize>(stored: &Value, schema: &Value) -> Vec<String> {
    let encoded = match T::deserialize(stored) {
        Ok(decoded) => json!(decoded),
        Err(error) => return vec![error.to_string()],
    };
    let (old, new) = (values(stored, schema, ""), values(&encoded, schema, ""));
    let paths: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let changed = paths
        .into_iter()
        .filter(|path| old.get(*path) != new.get(*path));
    changed.cloned().collect()
}

#[test]
fn every_stored_object_and_start_marker_is_read_without_loss() {
    let (schemas, mut found, mut kinds) = (current(), BTreeSet::new(), BTreeSet::new());
    for (file, object) in list(".").iter().flat_map(|release| objects(release)) {
        let kind = object["kind"].as_str().unwrap();
        let mut paths = match kind {
            "TalosCluster" => differences::<TalosCluster>(&object, &schemas[kind]),
            "TalosConfigPatch" => differences::<TalosConfigPatch>(&object, &schemas[kind]),
            "TalosHistory" => differences::<TalosHistory>(&object, &schemas[kind]),
            "TalosMachine" => differences::<TalosMachine>(&object, &schemas[kind]),
            _ => differences::<TalosOperation>(&object, &schemas[kind]),
        };
        kinds.insert(kind.to_owned());
        if let Some(marker) = object["metadata"]["annotations"][names::START].as_str() {
            let marker = serde_json::from_str(marker).unwrap();
            paths.extend(differences::<Start>(&marker, &Value::Null));
        }
        found.extend(paths.iter().map(|path| format!("{file} {kind}: {path}")));
    }
    assert!(kinds.iter().eq(schemas.keys()), "{kinds:?}");
    // That release stored an alarm as text. Its kind survives, but the name of its member does not.
    let alarm = "./2bda4db/alarm.json TalosCluster: .status.etcd.alarms[0]";
    let expected = ["", ".alarm", ".memberID"].map(|field| format!("{alarm}{field}"));
    assert_eq!(found, expected.into());
}

/// Whether `value` has the field at `path`, such as `status.conditions[].type`.
fn has_field(value: &Value, path: &[&str]) -> bool {
    match (value, path) {
        (_, []) => !value.is_null(),
        (Value::Array(items), _) => items.iter().any(|item| has_field(item, path)),
        (_, [name, rest @ ..]) => has_field(&value[name.trim_end_matches("[]")], rest),
    }
}

#[test]
fn the_files_of_3baa22cc_have_every_format_since_7cbdc2b2() {
    let [old, new] = ["7cbdc2b2/schemas.json", "3baa22cc/schemas.json"].map(read);
    let stored: Vec<_> = objects("3baa22cc").into_iter().map(|(_, o)| o).collect();
    let mut missing = Vec::new();
    for (kind, schema) in new.as_object().unwrap() {
        let earlier = fields(&old[kind]);
        missing.extend(fields(schema).into_keys().filter(|path| {
            let steps: Vec<_> = path.split('.').collect();
            let has = |object: &Value| object["kind"] == *kind && has_field(object, &steps);
            !earlier.contains_key(path) && !stored.iter().any(has)
        }));
    }
    // An image change shares its type with other changes, and never has these fields.
    let unused = [
        "actions",
        "before",
        "before.installers",
        "before.version",
        "extensions",
        "undoes",
        "user",
    ];
    assert_eq!(
        missing,
        unused.map(|field| format!("status.imageChanges[].{field}"))
    );

    let files = ["rotate-ca/state/journal", "rotate-ca/state/gitignore"];
    let files = files.map(|file| text(&format!("3baa22cc/{file}")));
    let all = json!(stored).to_string() + &files.concat();
    for part in [
        "# The state of kubectl ichor rotate-ca",
        r#""previousAgent":{"#,
        r#""nodes":["${endpoint0}"]"#,
        r#""rulesVersion":5"#,
        r#""ichor.maesh.dev/return-to":"#,
        r#""ichor.maesh.dev/undoes":"#,
        r#""type":"ConfigBlocked""#,
        r#""type":"ExtensionsLost""#,
        r#""type":"ImageChanged""#,
        r#""type":"TrialUnhealthy""#,
    ] {
        assert!(all.contains(part), "no file has {part}");
    }
}
