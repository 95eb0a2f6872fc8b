//! The two forms of a setting: a v1alpha1 field, and the document that replaces it.

mod components;
mod moves;
mod settings;
pub(crate) mod table;

use std::net::IpAddr;

use itertools::Itertools as _;
use serde_json::Value;

pub use self::components::Component;
pub(crate) use self::components::{Form, Placed, carry_images, order_deletions};
pub(crate) use self::moves::loss;
pub use self::moves::{Loss, predicted_loss};
use crate::compare::is_zero;
use crate::config::Config;
use crate::entry::{Entry, is_within};
use crate::record::codec;
use crate::schema::{LEGACY, is_hidden};
use crate::{Wanted, risk};

/// The fields that let a control plane run workloads. A KubeNodeConfig does so by having no taint.
pub(crate) const SCHEDULING: [&str; 2] = [
    "cluster.allowSchedulingOnControlPlanes",
    "cluster.allowSchedulingOnMasters",
];

/// Two parts of a configuration that Talos rejects together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display(
    "Talos rejects {} together with {}. Keep one of them, and remove the other in the same patch with $patch: delete",
    document.title(),
    other.title()
)]
pub struct Conflict {
    /// The document.
    pub document: Entry,
    /// A v1alpha1 field, or another document with the same name.
    pub other: Entry,
}

/// The conflicts in a complete configuration.
pub fn conflicts(text: &str) -> Vec<Conflict> {
    Config::parse(text).map_or_else(Vec::new, |config| conflicts_in(&config))
}

pub(crate) fn conflicts_in(config: &Config) -> Vec<Conflict> {
    let mut found = Vec::new();
    for rule in &table::RULES {
        if let Some(document) = rule.document_in(config) {
            found.extend(rule.fields_in(config).map(|field| Conflict {
                document: document.clone(),
                other: Entry::new(field, ""),
            }));
        }
    }
    for kinds in table::SHARED_NAMES {
        let mut named = config.documents();
        named.retain(|document| risk::covers(kinds, &document.map));
        for (index, document) in named.iter().enumerate() {
            let others = named[..index]
                .iter()
                .filter(|other| other.key == document.key);
            found.extend(others.map(|other| Conflict {
                document: document.clone(),
                other: other.clone(),
            }));
        }
    }
    found
}

impl table::Rule {
    fn document(&self) -> Entry {
        let (kind, name) = self.document.split_once(' ').unwrap_or((self.document, ""));
        Entry::new(kind, name)
    }

    fn document_in(&self, config: &Config) -> Option<Entry> {
        let named = self.document();
        let mut documents = config.iter().filter(|_| !is_hidden(&named.map));
        let (document, content) = documents
            .find(|(d, _)| d.map == named.map && (named.key.is_empty() || d.key == named.key))?;
        let is_set = |field| {
            let value = content.get(field);
            value.is_some_and(|value| !is_zero(document.ty().child(field), value))
        };
        self.with.is_none_or(is_set).then_some(document)
    }

    fn fields(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.present
            .split_whitespace()
            .chain(self.nonzero.split_whitespace())
    }

    fn fields_in<'c>(&'c self, config: &'c Config) -> impl Iterator<Item = &'static str> + 'c {
        self.fields().filter(move |field| {
            let entry = Entry::new(*field, "");
            config.field(LEGACY, field).is_some_and(|value| {
                self.present.split(' ').contains(field) || has_effect(&entry, value)
            })
        })
    }
}

fn has_effect(field: &Entry, value: &Value) -> bool {
    if field.map != "machine.network.nameservers" {
        return !is_zero(field.ty(), value);
    }
    // Talos ignores a name server that is not an IP address, with or without a zone.
    let servers = value.as_array().into_iter().flatten();
    servers
        .filter_map(|server| server.as_str()?.split('%').next())
        .any(|address| address.parse::<IpAddr>().is_ok())
}

/// What the patches of a machine tell about conflicts, without its configuration.
#[derive(Debug, Default)]
pub struct Prediction {
    /// The conflicts among the patches' own values.
    pub certain: Vec<Conflict>,
    /// The patches create the document, and Talos before 1.14 generates the field.
    pub if_generated_earlier: Vec<Conflict>,
    /// The patches set the field, and Talos generates the document.
    pub if_generated_now: Vec<Conflict>,
}

/// Predicts the conflicts of `wanted` on a machine that runs `talos_version`.
pub fn predict(wanted: &Wanted, talos_version: Option<&str>) -> Prediction {
    let mut config = Config::blank();
    let (documents, fields): (Vec<_>, Vec<_>) = wanted.iter().partition(|(e, _)| e.is_document());
    let mut deleted = Vec::new();
    for (entry, (value, patch)) in fields.into_iter().chain(documents) {
        for layer in codec::layers(value, patch) {
            let entry = layer.entry(entry);
            let patch = codec::decode(&entry, &layer.value);
            let named = risk::named_paths(entry.ty(), &entry.path(), &patch);
            deleted.extend(named.into_iter().filter(|(_, deletes)| *deletes));
            // Moved settings are written in the machine's form.
            if !codec::is_sealed(&layer.value) && !entry.is_moved() {
                config.merge(&entry, &layer.value);
            }
        }
    }
    let is_deleted = |path: &str| deleted.iter().any(|(above, _)| is_within(path, above));
    let mut prediction = Prediction {
        certain: conflicts_in(&config),
        ..Prediction::default()
    };
    for rule in &table::RULES {
        let document = rule.document();
        let conflict = |field| Conflict {
            document: document.clone(),
            other: Entry::new(field, ""),
        };
        if rule.document_in(&config).is_some() {
            let fields = rule.fields().filter(|field| {
                table::GENERATED_FIELDS.split(' ').contains(field) && !is_deleted(field)
            });
            prediction.if_generated_earlier.extend(fields.map(conflict));
        } else if table::is_generated(&document.map, talos_version) && !is_deleted(&document.map) {
            let fields = rule.fields_in(&config);
            prediction.if_generated_now.extend(fields.map(conflict));
        }
    }
    prediction
}

/// The non-empty image in `value`, which is a component's section or document.
pub(crate) fn image_in(value: &Value) -> Option<&Value> {
    value.get("image").filter(|image| *image != "")
}
