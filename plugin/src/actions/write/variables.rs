//! Reads the ConfigMaps and Secrets in a Flux Kustomization's `spec.postBuild.substituteFrom`.
//!
//! The values are used only to find an object whose name or namespace contains a variable. They
//! must never appear in output, a saved change or a pull request.

use std::collections::BTreeMap;

use futures::future::join_all;
use ichor_k8s::json::text;
use ichor_k8s::reader::{Foreign, ForeignKind};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde_json::Value;

use crate::client::session::Session;
use crate::git::source::variable_sources;

type Variables = BTreeMap<String, String>;

/// Returns the variables of each entry in order, or `None` for one that the user cannot read.
pub(super) async fn read(session: &Session, kustomization: &Value) -> Vec<Option<Variables>> {
    let namespace = text(kustomization, "/metadata/namespace");
    let sources = variable_sources(kustomization).iter();
    join_all(sources.map(|source| read_one(session, namespace, source))).await
}

async fn read_one(session: &Session, namespace: &str, source: &Value) -> Option<Variables> {
    let (kind, plural) = match text(source, "/kind") {
        "ConfigMap" => ("ConfigMap", "configmaps"),
        "Secret" => ("Secret", "secrets"),
        _ => return None,
    };
    let resource = ForeignKind {
        group: "",
        version: "v1",
        plural,
        kind,
    };
    let reader = session.reader();
    let found = reader.get_foreign(&resource, namespace, text(source, "/name"));
    match found.await.ok()? {
        Foreign::NoObject | Foreign::NoKind => (source["optional"] == true).then(Variables::new),
        Foreign::Found(object) if kind == "Secret" => {
            let secret: Secret = serde_json::from_value(object).ok()?;
            let data = secret.data.into_iter().flatten();
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            Some(data.map(|(key, value)| (key, text(&value.0))).collect())
        }
        Foreign::Found(object) => {
            let config_map: ConfigMap = serde_json::from_value(object).ok()?;
            Some(config_map.data.unwrap_or_default())
        }
    }
}
