//! Checks that `deploy/crds` and the API reference match the code, and that the API stays compatible.
//!
//! `UPDATE=1 cargo test -p ichor-api --test crds` regenerates the files.

#![allow(clippy::expect_used)] // helpers of tests are no tests to clippy

mod reference;
mod released_objects;
mod released_schemas;
mod schema;
mod spec_fields;
mod tables;
mod unknown_values;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Once;

const HEADER: &str = "# Generated from the types in crates/api/src. To change it: edit them, then run `UPDATE=1 cargo test -p ichor-api --test crds`.\n";

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn folder() -> PathBuf {
    repository().join("deploy/crds")
}

fn rendered() -> Vec<(&'static str, String)> {
    ichor_api::crd::all()
        .into_iter()
        .map(|(file, crd)| {
            let yaml = serde_saphyr::to_string(&crd).expect("a definition is plain data");
            (file, format!("{HEADER}{yaml}"))
        })
        .collect()
}

/// Regenerates the CRD files if `UPDATE` is set, once, before any test reads them.
fn update_if_asked() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        if std::env::var_os("UPDATE").is_some() {
            for (file, yaml) in rendered() {
                std::fs::write(folder().join(file), yaml).expect("deploy/crds is writable");
            }
        }
    });
}

#[test]
fn shipped_crds_match_the_code() {
    update_if_asked();
    for (file, expected) in rendered() {
        let shipped = std::fs::read_to_string(folder().join(file)).unwrap_or_default();
        assert!(
            shipped == expected,
            "deploy/crds/{file} is out of date: run `UPDATE=1 cargo test -p ichor-api --test crds` and look at the difference"
        );
    }
}

#[test]
fn crds_round_trip_through_yaml() {
    for ((file, crd), (_, yaml)) in ichor_api::crd::all().into_iter().zip(rendered()) {
        let read: serde_json::Value = serde_saphyr::from_str(&yaml).expect("YAML");
        let meant = serde_json::to_value(&crd).expect("JSON");
        assert_eq!(read, meant, "{file} does not survive being written as YAML");
    }
}

#[test]
fn shipped_crds_are_all_known_and_listed() {
    update_if_asked();
    let known: BTreeSet<String> = ichor_api::crd::all()
        .into_iter()
        .map(|(file, _)| file.to_owned())
        .collect();
    let shipped: BTreeSet<String> = std::fs::read_dir(folder())
        .expect("deploy/crds")
        .map(|entry| {
            entry
                .expect("entry")
                .file_name()
                .into_string()
                .expect("a plain name")
        })
        .filter(|name| name != "kustomization.yaml")
        .collect();
    assert_eq!(shipped, known);
    let list: serde_json::Value = serde_saphyr::from_str(
        &std::fs::read_to_string(folder().join("kustomization.yaml")).expect("kustomization.yaml"),
    )
    .expect("YAML");
    let listed: BTreeSet<String> = list["resources"]
        .as_array()
        .expect("resources")
        .iter()
        .map(|name| name.as_str().expect("a name").to_owned())
        .collect();
    assert_eq!(listed, known);
}
