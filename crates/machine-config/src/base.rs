//! The configuration from which a machine starts, before its patches.
//!
//! A base has no setting that patches manage, because its copy would outlive an edit of the patch.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::MachineRole;
use serde_json::{Value, json};

use crate::config::{Config, keys_of};
use crate::defaults::{self, DISK_SELECTOR, INSTALL_DISKS, OBSOLETE, Path, put};
use crate::forms::{Component, conflicts_in};
use crate::risk::table::{CERTIFICATE_AUTHORITIES, CLUSTER_KEYS, REFUSED};
use crate::schema::{self, LEGACY, Type};
use crate::unknown::Unknown;
use crate::{Entry, compare, merge, yaml};

/// The cluster's name and endpoint.
const IDENTITY: &str = "version cluster.clusterName cluster.controlPlane.endpoint KubeClusterConfig KubeServiceAccountConfig.issuer";

/// With the default of one of these, a new control plane would change the network of the whole cluster.
const CHOICES: &str = "cluster.network.dnsDomain cluster.network.podSubnets cluster.network.serviceSubnets \
    cluster.network.cni.name cluster.proxy.disabled KubeNetworkConfig.dnsDomain KubeNetworkConfig.podSubnets \
    KubeNetworkConfig.serviceSubnets KubeProxyConfig.enabled";
const ADD_ONS: [&str; 2] = ["KubeFlannelCNIConfig", "KubeProxyConfig"];

/// The settings without which a new machine may be cut off or exposed. Each row is a field, and the
/// documents that replace it.
const NETWORK: [&str; 9] = [
    "machine.network.interfaces BondConfig BridgeConfig DHCPv4Config DHCPv6Config HCloudVIPConfig \
    Layer2VIPConfig LinkAliasConfig LinkConfig VLANConfig VRFConfig",
    "machine.network.nameservers ResolverConfig.nameservers",
    "machine.network.extraHostEntries StaticHostConfig",
    "machine.network.kubespan KubeSpanConfig",
    "machine.kubelet.nodeIP KubeNodeConfig.nodeIP",
    "machine.time TimeSyncConfig",
    "BGPInstanceConfig",
    "NetworkDefaultActionConfig",
    "RoutingRuleConfig",
];

/// Older installations lack this default, and Talos rejects it beside their kernel arguments.
const UKI_COMMAND_LINE: &str = "machine.install.grubUseUKICmdline";

fn paths(list: &'static str) -> impl Iterator<Item = Path> {
    list.split(' ').map(|path| {
        if path.starts_with(char::is_uppercase) {
            path.split_once('.').unwrap_or((path, ""))
        } else {
            (LEGACY, path)
        }
    })
}

/// The cluster's certificate authorities, identity, tokens and keys, which only a base can have.
pub fn key_paths() -> impl Iterator<Item = Path> {
    paths(CERTIFICATE_AUTHORITIES).chain(paths(CLUSTER_KEYS))
}

/// The base for the machines of one role, which run with `texts`. The first supplies the identity,
/// keys and images, and the [`Unknown`] parts. It has no install disk. `None` if a text is invalid.
pub fn derive(texts: &[&str], role: MachineRole) -> Option<String> {
    let each = texts.iter().map(|text| divide(text));
    let (all, unknown): (Vec<_>, Vec<_>) = each.collect::<Option<_>>()?;
    combine(&minimal(&all, role)?, unknown.first()?)
}

/// An existing base without the settings that belong in patches. It keeps its install disk, and
/// its [`Unknown`] parts, which no patch can restore.
pub fn clean(text: &str, role: MachineRole) -> Option<String> {
    let (old, unknown) = divide(text)?;
    let mut new = minimal(std::slice::from_ref(&old), role)?;
    for (kind, path) in INSTALL_DISKS {
        put(&mut new, (kind, path), old.field(kind, path).cloned());
    }
    combine(&new, &unknown)
}

fn divide(text: &str) -> Option<(Config, Unknown)> {
    let mut documents = yaml::parse(text).ok()?;
    let unknown = Unknown::take(&mut documents);
    Some((Config::decode(&documents)?, unknown))
}

fn combine(known: &Config, unknown: &Unknown) -> Option<String> {
    if unknown.paths().is_empty() {
        return Some(known.render());
    }
    let mut documents = yaml::parse(&known.render()).ok()?;
    unknown.restore(&mut documents);
    Some(yaml::render_all(&documents))
}

fn minimal(all: &[Config], role: MachineRole) -> Option<Config> {
    let first = all.first()?;
    let mut base = defaults::of(first, role);
    let has_one_form = all.iter().all(|other| defaults::of(other, role) == base);
    if !has_one_form {
        [base, _] = defaults::versions(first, role);
    }
    for (document, default) in base.clone().iter() {
        let own: Vec<_> = all
            .iter()
            .filter_map(|own| own.content(&document.map, &document.key))
            .collect();
        let is_unused = own.is_empty() && ADD_ONS.contains(&document.map.as_str());
        let ty = schema::newest().child(&document.map);
        let content = (!is_unused).then(|| without_unused_items(ty, default, &own));
        base.put(&document, "", content);
    }
    if all
        .iter()
        .all(|own| own.field(LEGACY, UKI_COMMAND_LINE).is_none())
    {
        put(&mut base, (LEGACY, UKI_COMMAND_LINE), None);
    }
    // No patch may set the refused paths.
    let refused = REFUSED.iter().flat_map(|row| paths(row.1));
    for (kind, path) in refused.chain(paths(IDENTITY)) {
        put(&mut base, (kind, path), first.field(kind, path).cloned());
    }
    for (kind, path) in paths(CHOICES).chain(OBSOLETE) {
        if let Some(value) = first.field(kind, path)
            && all
                .iter()
                .all(|other| other.field(kind, path) == Some(value))
        {
            let mut with = base.clone();
            put(&mut with, (kind, path), Some(value.clone()));
            if conflicts_in(&with).is_empty() {
                base = with;
            }
        }
    }
    let images = Component::ALL.map(|own| (own.section, own.kind, "image"));
    let installer = ("machine.install", DISK_SELECTOR.0, "installer.image");
    for (section, kind, field) in images.into_iter().chain([installer]) {
        let in_section = format!("{section}.image");
        let image = all.iter().find_map(|own| {
            own.field(kind, field)
                .or(own.field(LEGACY, &in_section))
                .filter(|image| *image != "")
        });
        let uses_document = base.find(kind, "").is_some()
            || (base.field(LEGACY, section).is_none()
                && all.iter().all(|own| own.find(kind, "").is_some()));
        let place = if uses_document {
            (kind, field)
        } else {
            (LEGACY, in_section.as_str())
        };
        put(&mut base, place, image.cloned());
    }
    Some(base)
}

/// `default` without the list items that none of `own` has, because no patch can delete them.
fn without_unused_items(ty: &Type, default: &Value, own: &[&Value]) -> Value {
    match default {
        _ if ty.is_atomic() || own.is_empty() => default.clone(),
        Value::Object(fields) => fields
            .iter()
            .map(|(key, default)| {
                let values: Vec<_> = own.iter().filter_map(|value| value.get(key)).collect();
                (key, without_unused_items(ty.child(key), default, &values))
            })
            .collect(),
        Value::Array(items) => items
            .iter()
            .filter_map(|item| {
                let mut lists = own.iter().filter_map(|own| own.as_array());
                if ty.key_of(item).is_none() {
                    return lists
                        .any(|list| list.is_empty() || list.contains(item))
                        .then(|| item.clone());
                }
                let own: Vec<_> = lists
                    .filter_map(|list| merge::find(ty, list, item))
                    .collect();
                Some(without_unused_items(ty.element(), item, &own))
            })
            .collect(),
        _ => default.clone(),
    }
}

/// The names of the entries in which two configurations differ, apart from the order of list items.
pub fn differences(a: &str, b: &str) -> Option<BTreeSet<String>> {
    let (a, b) = (Config::parse(a)?, Config::parse(b)?);
    let mut open = [a.documents(), b.documents()].concat();
    open.retain(Entry::is_document);
    open.extend(crate::MOVED.map(|(path, ..)| Entry::new(path, "")));
    open.push(Entry::new("", ""));
    let mut found = BTreeSet::new();
    while let Some(entry) = open.pop() {
        // Such a document holds only moved settings, which are compared separately.
        let values = [&a, &b].map(|own| own.get(&entry).filter(|value| *value != json!({})));
        if entry.is_container() {
            let keys = keys_of(&values.each_ref().map(Option::as_ref)).into_iter();
            open.extend(
                keys.filter(|key| !key.is_empty())
                    .map(|key| entry.child(key)),
            );
        } else if !compare::same_items(entry.ty(), values[0].as_ref(), values[1].as_ref()) {
            found.insert(entry.title());
        }
    }
    Some(found)
}

/// Whether a configuration tells the installer which disk to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstallDisk {
    /// It names or selects a disk.
    Named,
    /// `machine.install` has no disk, which only an installed machine accepts.
    MissingInField,
    /// `UnattendedInstallConfig` has no disk, which no machine accepts.
    MissingInDocument,
    /// It has no installation settings, as for a disk image.
    Unused,
}

impl InstallDisk {
    /// The state of the configuration `text`.
    pub fn of(text: &str) -> Self {
        let config = Config::parse(text).unwrap_or_else(Config::blank);
        let is_set = |(kind, path): Path| {
            config
                .field(kind, path)
                .is_some_and(|value| *value != "" && *value != json!({}))
        };
        if INSTALL_DISKS.into_iter().any(is_set) {
            Self::Named
        } else if config.find(DISK_SELECTOR.0, "").is_some() {
            Self::MissingInDocument
        } else if is_set((LEGACY, "machine.install")) {
            Self::MissingInField
        } else {
            Self::Unused
        }
    }
}

/// The settings of a configuration that connect its machine to the cluster.
pub fn network_settings(text: &str) -> BTreeMap<Entry, Value> {
    let config = Config::parse(text).unwrap_or_else(Config::blank);
    let mut found = BTreeMap::new();
    for (kind, path) in NETWORK.into_iter().flat_map(paths) {
        for (document, content) in config.iter().filter(|(own, _)| own.map == kind) {
            let entry = if kind == LEGACY {
                Entry::new(path, "")
            } else {
                document
            };
            let value = match path {
                "" => Some(content),
                _ => config
                    .field(kind, path)
                    .filter(|value| **value != json!({}) && **value != json!([])),
            };
            found.extend(value.map(|value| (entry, value.clone())));
        }
    }
    found
}

/// Whether two [network settings](network_settings) are of one kind, or one is the other's other form.
pub fn are_alike(a: &Entry, b: &Entry) -> bool {
    let row = |entry: &Entry| {
        NETWORK
            .iter()
            .position(|row| paths(row).any(|(kind, path)| entry.map == kind || entry.map == path))
    };
    a.map == b.map || (a.is_document() != b.is_document() && row(a) == row(b))
}

/// The name of a [network setting](network_settings), with its field if it is not a whole document.
pub fn network_title(entry: &Entry) -> String {
    let field = NETWORK
        .into_iter()
        .flat_map(paths)
        .find(|(kind, path)| entry.map == *kind && !path.is_empty());
    field.map_or_else(|| entry.title(), |(kind, path)| format!("{kind}.{path}"))
}
