//! The settings that `talosctl gen config` writes.

use std::sync::LazyLock;

use ichor_api::MachineRole;
use ichor_api::machine::ConfigurationEntry;
use serde_json::Value;

use crate::config::Config;
use crate::forms::{Component, Conflict, conflicts_in};
use crate::record::codec;
use crate::schema::{self, LEGACY, Type};
use crate::{Entry, compare, merge};

/// The defaults of a control plane in the form of Talos 1.13.
pub const FIELDS: &str = include_str!("../defaults/v1.13.yaml");
/// The defaults of a control plane in the form of Talos 1.14.
pub const DOCUMENTS: &str = include_str!("../defaults/v1.14.yaml");

/// The kind of a document, and a dotted path in it. An empty path stands for the whole document.
pub type Path = (&'static str, &'static str);

/// The defaults that only control planes have, in documents that workers have too.
pub const CONTROL_PLANE_FIELDS: [Path; 7] = [
    (LEGACY, "machine.nodeLabels"),
    (LEGACY, "cluster.apiServer"),
    (LEGACY, "cluster.controllerManager"),
    (LEGACY, "cluster.proxy"),
    (LEGACY, "cluster.scheduler"),
    ("KubeNodeConfig", "labels"),
    ("KubeNodeConfig", "taints"),
];

/// The settings that choose the disk that the installer wipes. They have no default in Ichor.
pub const INSTALL_DISKS: [Path; 3] = [
    (LEGACY, "machine.install.disk"),
    (LEGACY, "machine.install.diskSelector"),
    DISK_SELECTOR,
];
pub(crate) const DISK_SELECTOR: Path = ("UnattendedInstallConfig", "provisioning.diskSelector");

/// Switches that only earlier versions of Talos generate.
pub(crate) const OBSOLETE: [Path; 4] = [
    (LEGACY, "machine.features.rbac"),
    (LEGACY, "machine.features.apidCheckExtKeyUsage"),
    (LEGACY, "machine.features.stableHostname"),
    (LEGACY, "cluster.apiServer.disablePodSecurityPolicy"),
];

static PARSED: LazyLock<[Config; 2]> = LazyLock::new(|| {
    [FIELDS, DOCUMENTS].map(|text| {
        let mut config = Config::parse(text).unwrap_or_else(Config::blank);
        let empty = [(LEGACY, "machine.network"), (LEGACY, "machine.registries")];
        for path in INSTALL_DISKS.into_iter().chain(OBSOLETE).chain(empty) {
            put(&mut config, path, None);
        }
        for Component { section, kind } in Component::ALL {
            put(&mut config, (LEGACY, &format!("{section}.image")), None);
            put(&mut config, (kind, "image"), None);
        }
        config
    })
});

pub(crate) fn put(config: &mut Config, (kind, path): (&str, &str), value: Option<Value>) {
    config.put(&Entry::new(kind, ""), path, value);
}

/// Whether a configuration was generated with [`DOCUMENTS`]. No patch moves the certificate
/// authority, so its place shows the version.
pub fn is_generated_with_documents(has_kind: impl Fn(&'static str) -> bool) -> bool {
    has_kind("KubeAPIServerCAConfig")
}

/// The defaults of the version that generated `config`, and those of the other version.
pub(crate) fn versions(config: &Config, role: MachineRole) -> [Config; 2] {
    let mut both = PARSED.clone();
    for defaults in both.iter_mut().filter(|_| role == MachineRole::Worker) {
        for path in CONTROL_PLANE_FIELDS {
            put(defaults, path, None);
        }
        for document in defaults
            .documents()
            .iter()
            .filter(|own| !own.applies_to(role))
        {
            defaults.put(document, "", None);
        }
    }
    if is_generated_with_documents(|kind| config.find(kind, "").is_some()) {
        both.reverse();
    }
    both
}

/// The defaults, without images and install disk, in the form that `config` uses for each setting.
pub(crate) fn of(config: &Config, role: MachineRole) -> Config {
    let [mut defaults, other] = versions(config, role);
    let conflicts = |fields: &Config, documents: &Config| {
        let mut mixed = documents.clone();
        put(&mut mixed, (LEGACY, ""), fields.field(LEGACY, "").cloned());
        conflicts_in(&mixed)
    };
    let (own_fields, own_documents) = (conflicts(config, &defaults), conflicts(&defaults, config));
    let is_among = |conflicts: &[Conflict], document: &Entry| {
        conflicts
            .iter()
            .any(|found| found.document.map == document.map)
    };
    for document in defaults.documents() {
        if is_among(&own_fields, &document) && config.find(&document.map, &document.key).is_none() {
            defaults.put(&document, "", None);
        }
    }
    for found in &own_documents {
        put(&mut defaults, (LEGACY, &found.other.map), None);
    }
    // The other form was written by hand, so it has only the defaults that its author named.
    for (document, default) in other.iter() {
        if let Some(own) = config.content(&document.map, &document.key)
            && (document.map == LEGACY || is_among(&own_documents, &document))
        {
            let ty = schema::newest().child(&document.map);
            let base = defaults.content(&document.map, &document.key);
            let filled = merge::refill(ty, base, default, own);
            defaults.put(&document, "", filled);
        }
    }
    defaults
}

/// Like [`of`], with the machine's own disk selector, without which Talos rejects the document.
pub(crate) fn of_running(config: &Config, role: MachineRole) -> Config {
    let mut defaults = of(config, role);
    let selector = config.field(DISK_SELECTOR.0, DISK_SELECTOR.1);
    put(&mut defaults, DISK_SELECTOR, selector.cloned());
    defaults
}

/// The defaults that return if `wanted` replaces the adopted value of `own`, each with its path in
/// the entry. They are public, unlike a machine's other values.
pub fn restored(own: &ConfigurationEntry, wanted: Option<&str>) -> Vec<(String, Value)> {
    let entry = Entry::of(own);
    let Some(before) = own.before.as_deref().filter(|_| !own.adopted_by.is_empty()) else {
        return Vec::new();
    };
    let merged = |value| codec::merged(&entry, Some(codec::decode(&entry, before)), value);
    let default = PARSED.iter().find_map(|defaults| defaults.get(&entry));
    let (Some(default), Some(new)) = (default, merged(wanted)) else {
        return Vec::new();
    };
    let old = merged(Some(own.value.as_str()));
    restored_at(entry.ty(), "", old.as_ref(), &new, &default)
}

fn restored_at(
    ty: &Type,
    path: &str,
    old: Option<&Value>,
    new: &Value,
    default: &Value,
) -> Vec<(String, Value)> {
    match (old, new, default) {
        _ if compare::same(ty, old, Some(new)) => Vec::new(),
        (Some(old), Value::Object(fields), _) if !ty.is_atomic() => {
            let below = fields.iter().flat_map(|(key, new)| {
                let path = format!("{path}.{key}");
                restored_at(ty.child(key), &path, old.get(key), new, &default[key])
            });
            below.collect()
        }
        (Some(Value::Array(old)), Value::Array(new), Value::Array(defaults)) if ty.is("keys") => {
            let below = defaults.iter().filter_map(|default| {
                let [old, new] = [old, new].map(|items| merge::find(ty, items, default));
                Some(restored_at(ty.element(), path, old, new?, default))
            });
            below.flatten().collect()
        }
        _ if compare::same(ty, Some(new), Some(default)) => {
            vec![(path.trim_start_matches('.').to_owned(), default.clone())]
        }
        _ => Vec::new(),
    }
}
