//! Compares the CRDs with those of each release in `tests/releases`.

use std::collections::BTreeMap;
use std::fs;

use ichor_api::cluster::{AlarmKind, EtcdStatus};
use serde_json::{Value, json};

use crate::repository;
use crate::schema::{current, fields, type_name};

/// The changes after which `new` would drop or reject a field that `old` stored.
fn breaks(old: &Value, new: &Value) -> Vec<String> {
    let (old, new) = (fields(old), fields(new));
    let mut found = Vec::new();
    for (path, before) in &old {
        let Some(now) = new.get(path) else {
            found.push(format!("{path} was removed"));
            continue;
        };
        if type_name(before.schema) != type_name(now.schema) {
            found.push(format!("{path} changed its type"));
        }
        for value in before
            .values()
            .filter(|value| !now.values().any(|v| v == *value))
        {
            found.push(format!("{path} lost the value {value}"));
        }
    }
    for (path, _) in new.iter().filter(|(_, field)| field.required) {
        let parent = path.trim_end_matches(|c| c != '.');
        let parent_existed = old.keys().any(|other| other.starts_with(parent));
        if parent_existed && !old.get(path).is_some_and(|field| field.required) {
            found.push(format!("{path} became required"));
        }
    }
    found
}

#[test]
fn every_released_field_and_enum_value_is_still_accepted() {
    let (current, mut found) = (current(), Vec::new());
    for entry in fs::read_dir(repository().join("tests/releases")).unwrap() {
        let entry = entry.unwrap();
        if !entry.path().is_dir() {
            continue;
        }
        let release = entry.file_name().into_string().unwrap();
        let text = fs::read_to_string(entry.path().join("schemas.json")).unwrap();
        for (kind, schema) in serde_json::from_str::<BTreeMap<String, Value>>(&text).unwrap() {
            let breaks = breaks(&schema, &current[&kind]).into_iter();
            found.extend(breaks.map(|change| format!("{release} {kind}: {change}")));
        }
    }
    // The two releases contradict each other here. The next test covers stored values.
    assert_eq!(
        found,
        ["2bda4db TalosCluster: status.etcd.alarms changed its type"]
    );
}

#[test]
fn alarms_are_read_in_both_released_forms_and_written_as_objects() {
    let object = json!({"memberID": "00000000000000ab", "alarm": "NOSPACE"});
    let stored = json!({"alarms": [object, "corrupt-1: alarm NoSpace", "cp-2: alarm Corrupt", "cp-3: alarm 7"]});
    let status: EtcdStatus = serde_json::from_value(stored).unwrap();
    let kinds: Vec<_> = status.alarms.iter().map(|alarm| alarm.alarm).collect();
    assert_eq!(
        kinds,
        [
            AlarmKind::NoSpace,
            AlarmKind::NoSpace,
            AlarmKind::Corrupt,
            AlarmKind::Unknown
        ]
    );
    let written = serde_json::to_value(status).unwrap();
    assert_eq!(written["alarms"][0], object);
    assert_eq!(written["alarms"][2]["alarm"], "CORRUPT");
}

#[test]
fn the_comparison_finds_each_kind_of_break() {
    let old = &current()["TalosMachine"];
    let mut new = old.clone();
    let spec = &mut new["properties"]["spec"];
    spec["properties"]["approved"]["type"] = json!("string");
    spec["properties"].as_object_mut().unwrap().remove("join");
    spec["properties"]["role"]["enum"] = json!(["worker"]);
    spec["required"] = json!(["nodeName"]);
    assert_eq!(
        breaks(old, &new),
        [
            "spec.approved changed its type",
            "spec.join was removed",
            "spec.role lost the value controlplane",
            "spec.nodeName became required",
        ]
    );
}
