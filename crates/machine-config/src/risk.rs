//! Looks up how a change is applied, and whether it is refused, guarded or secret.

#[cfg(test)]
mod reference;
pub(crate) mod table;

use std::collections::HashMap;
use std::sync::LazyLock;

use ichor_api::machine::ConfigurationEntry;
use serde_json::Value;

use crate::compare::differing;
use crate::entry::{Entry, is_within};
use crate::network::registries;
use crate::record::codec;
use crate::schema::{self, Shape, Type};
use crate::unknown::guards::has_credentials;

/// When a machine runs with a change. Changes with an earlier effect are sent first, separately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// Immediately.
    #[default]
    Live,
    /// Immediately, as a trial that Talos reverts unless it is confirmed.
    Tried,
    /// At the next boot.
    AtBoot,
}

/// What a change can break. A change to several paths has the last of their classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Safe to apply to a running machine.
    Live,
    /// Used only for installation or provisioning.
    Install,
    /// Creates objects in Kubernetes, which a trial cannot undo.
    ClusterWide,
    /// Restarts the kubelet, the container runtime or a static pod.
    Service,
    /// Has an unknown effect.
    Unclassified,
    /// Can make the machine unreachable.
    Network,
    /// Read only during boot.
    Reboot,
}

impl Class {
    /// How changes of this class are applied.
    pub fn effect(self) -> Effect {
        match self {
            Self::Live | Self::Install | Self::ClusterWide => Effect::Live,
            Self::Service | Self::Unclassified | Self::Network => Effect::Tried,
            Self::Reboot => Effect::AtBoot,
        }
    }
}

/// A row of the risk table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Risk {
    /// What the change can break.
    pub class: Class,
    /// Whether the change restarts a service or static pod.
    pub restarts: bool,
    /// Whether the change may take full effect only at the next boot, although Talos applies it at once.
    pub awaits_boot: bool,
    /// What applying the change does not do, as a clause for a status message. May be empty.
    pub note: &'static str,
}

impl Risk {
    /// The risk of the same change if that `has_unknown` kinds or fields too.
    pub(crate) fn with_unknown(self, has_unknown: bool) -> Self {
        if has_unknown && self.class != Class::Reboot {
            table::UNKNOWN
        } else {
            self
        }
    }
}

/// Whether a value may be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sensitivity {
    /// The value holds no credentials.
    Public,
    /// The value is free text that may hold credentials.
    Possible,
    /// The value holds credentials, and must come from a Secret.
    Secret,
}

/// The risk of an entry. A change to some of its fields can have another class.
pub fn risk(map: &str, key: &str, talos_version: Option<&str>) -> Risk {
    of_paths(&[Entry::new(map, key).path()], talos_version)
}

/// The risk of replacing the recorded value of `own` by `wanted`, or of removing it.
pub fn risk_of_replacing(
    own: &ConfigurationEntry,
    wanted: Option<&str>,
    talos_version: Option<&str>,
) -> Risk {
    let entry = Entry::of(own);
    let values = |text: Option<&str>| -> Vec<Value> {
        let layers = codec::layers_of(text).into_iter();
        let readable = layers.filter(|layer| !codec::is_sealed(&layer.value));
        readable
            .map(|layer| codec::decode(&entry, &layer.value))
            .collect()
    };
    let (mut dropped, kept) = (values(Some(&own.value)), values(wanted));
    dropped.retain(|value| !kept.contains(value));
    let named = dropped
        .iter()
        .flat_map(|value| named_paths(entry.ty(), &entry.path(), value));
    let mut paths: Vec<_> = named.map(|(path, _)| path).collect();
    if paths.is_empty() {
        paths.push(entry.path());
    }
    let items = |values: &[Value]| -> Vec<Value> {
        let each = values.iter().flat_map(|value| {
            let list = value.get("modules").unwrap_or(value).as_array();
            list.cloned().unwrap_or_else(|| vec![value.clone()])
        });
        each.collect()
    };
    let remaining = items(&kept);
    // Talos neither unloads a kernel module nor loads it again.
    if covers(table::KERNEL_MODULES, &entry.map)
        && items(&dropped).iter().any(|item| !remaining.contains(item))
    {
        return table::AT_BOOT;
    }
    of_paths(&paths, talos_version)
}

pub(crate) fn of_paths(paths: &[String], talos_version: Option<&str>) -> Risk {
    let each = paths.iter().map(|path| {
        if schema::is_unknown(path) {
            table::UNKNOWN
        } else if is_before_1_14(talos_version) && covers(table::REBOOT_BEFORE_1_14, path) {
            table::AT_BOOT
        } else if is_before_1_14(talos_version) && covers(table::CREDENTIALS, path) {
            table::READ_AT_START
        } else {
            listed(path).unwrap_or(table::DEFAULT)
        }
    });
    each.max().unwrap_or(table::DEFAULT)
}

/// The row for the longest listed prefix of `path`.
fn listed(path: &str) -> Option<Risk> {
    static ROWS: LazyLock<HashMap<&str, Risk>> = LazyLock::new(|| {
        let rows = table::RISKS.iter();
        rows.flat_map(|(risk, paths)| paths.split(' ').map(move |prefix| (prefix, *risk)))
            .collect()
    });
    let mut prefixes = std::iter::successors(Some(path), |path| Some(path.rsplit_once('.')?.0));
    prefixes.find_map(|prefix| ROWS.get(prefix).copied())
}

/// An unknown version counts as old, because its rules are stricter.
pub(crate) fn is_before_1_14(talos_version: Option<&str>) -> bool {
    schema::minor(talos_version).is_none_or(|minor| minor < 14)
}

pub(crate) fn covers(prefixes: &str, path: &str) -> bool {
    prefixes.split(' ').any(|prefix| is_within(path, prefix)) && !schema::is_hidden(path)
}

/// The paths that the patch value `value` sets or deletes, each with whether it is deleted.
pub(crate) fn named_paths(ty: &Type, path: &str, value: &Value) -> Vec<(String, bool)> {
    let deletes = crate::merge::is_deletion(value);
    match value {
        Value::Object(map) if !deletes && !map.is_empty() && ty.shape == Shape::Struct => map
            .iter()
            .flat_map(|(key, value)| named_paths(ty.child(key), &format!("{path}.{key}"), value))
            .collect(),
        _ => vec![(path.to_owned(), deletes)],
    }
}

/// Why no patch may set or delete `path`.
pub(crate) fn refusal(path: &str, deletes: bool) -> Option<&'static str> {
    let paths = table::REFUSED
        .iter()
        .find(|(_, paths)| covers(paths, path))
        .map(|row| row.0);
    let arguments = || {
        let (map, name) = path.rsplit_once('.')?;
        let mut rows = table::REFUSED_ARGUMENTS.iter();
        rows.find(|(_, maps, names)| covers(maps, map) && covers(names, name))
            .map(|row| row.0)
    };
    let ancestors = || {
        let mut protected = table::REFUSED.iter().flat_map(|row| row.1.split(' '));
        (deletes && protected.any(|below| is_within(below, path)))
            .then_some("cannot be deleted as a whole, because it contains keys that no patch may change. Delete single fields instead")
    };
    paths.or_else(arguments).or_else(ancestors)
}

/// The paths that `spec.allow` accepts.
pub fn guarded_paths() -> impl Iterator<Item = &'static str> {
    table::GUARDED
        .iter()
        .flat_map(|(_, paths)| paths.split(' '))
}

/// What no health check can tell about the patch value `value` of `entry`.
pub(crate) fn untested(entry: &Entry, value: &Value) -> impl Iterator<Item = &'static str> + use<> {
    let named = named_paths(entry.ty(), &entry.path(), value);
    let rows = table::UNTESTED.iter();
    let rows = rows.filter(move |(_, paths)| named.iter().any(|(path, _)| covers(paths, path)));
    let sets_proxy = registries::can_set_proxy(&entry.map) && registries::sets_proxy(value);
    rows.map(|(note, _)| *note)
        .chain(sets_proxy.then_some(table::PROXY))
}

/// The keys that lead from `entry` to the image of a Kubernetes component, if it has one.
pub(crate) fn image_steps(entry: &Entry) -> Option<&'static [&'static str]> {
    table::IMAGES
        .split(' ')
        .find_map(|image| match image.strip_prefix(&entry.map)? {
            "" => Some(&[][..]),
            ".image" => Some(&["image"][..]),
            _ => None,
        })
}

/// Whether `own` sets nothing but the image of a Kubernetes component, which outlives its patch.
pub fn is_only_image(own: &ConfigurationEntry) -> bool {
    let entry = Entry::of(own);
    let named = named_paths(
        entry.ty(),
        &entry.path(),
        &codec::decode(&entry, &own.value),
    );
    named
        .iter()
        .all(|(path, deletes)| !deletes && covers(table::IMAGES, path))
}

/// The Talos version that `value` needs, if `talos_version` lacks one of its fields.
pub(crate) fn needs_talos(
    entry: &Entry,
    value: &Value,
    talos_version: Option<&str>,
) -> Option<String> {
    let knows = |kinds| entry.type_in(kinds).is_some_and(|ty| ty.knows(value));
    if knows(schema::of(talos_version)) {
        return None;
    }
    let tested = schema::versions().find(|(_, kinds)| knows(kinds));
    let first = tested.map_or_else(schema::first_untested, |(minor, _)| minor);
    (schema::minor(talos_version) < Some(first)).then(|| format!("1.{first}"))
}

pub(crate) fn sensitivity(entry: &Entry, value: &Value) -> Sensitivity {
    let Some(value) = crate::merge::without_deletions(value) else {
        return Sensitivity::Public;
    };
    let (ty, path) = (entry.ty(), entry.path());
    if covers(table::SECRET, &path) || has_secret(ty, &value) || has_credentials(entry, &value) {
        Sensitivity::Secret
    } else if !ty.knows(&value)
        || differing(ty, &path, None, Some(&value))
            .iter()
            .any(|path| covers(table::POSSIBLY_SECRET, path))
    {
        Sensitivity::Possible
    } else {
        Sensitivity::Public
    }
}

fn has_secret(ty: &Type, value: &Value) -> bool {
    match value {
        Value::String(text) => (ty.is("secret") && !text.is_empty()) || has_login(text),
        Value::Array(items) => items.iter().any(|item| has_secret(ty.element(), item)),
        Value::Object(map) => map
            .iter()
            .any(|(key, value)| has_secret(ty.child(key), value)),
        _ => false,
    }
}

/// Whether `text` contains a URL with credentials. The user of `ssh://git@host` is none.
fn has_login(text: &str) -> bool {
    text.match_indices("://").any(|(at, _)| {
        let authority = text[at + 3..]
            .split(|c: char| c.is_whitespace() || "/\"?#".contains(c))
            .next();
        let login = authority.and_then(|authority| authority.split_once('@'));
        login.is_some_and(|(user, _)| user.contains(':') || !text[..at].ends_with("ssh"))
    })
}
