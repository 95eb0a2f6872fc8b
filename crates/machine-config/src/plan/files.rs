//! Finds the changes that must wait for a new or edited item of `machine.files`.
//!
//! Talos writes these files only during a boot. A component that is started without its file fails
//! its trial, and mounting a missing file creates a directory in its place.
//!
//! The same patch's other changes to that component wait too. A setting whose trial failed because of a missing or
//! wrong file is tried again after the machine has booted with the corrected file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ichor_api::machine::ConfigurationEntry;
use serde_json::Value;

use super::ownership::Ownership;
use super::step::Planner;
use crate::config::leaves;
use crate::entry::MOVED;
use crate::record::codec::{self, KeyError};
use crate::record::slot::Content;
use crate::{Class, Entry, Wanted, compare, risk, wanted};

const FILES: &str = "machine.files";
const REPLACES_OIDC: &str = "authentication-config";

/// The entries whose changes wait: those that start to use a missing file, and their companions.
pub(super) fn waiting(planner: &Planner<'_>) -> BTreeSet<Entry> {
    let (files, store) = (Entry::new(FILES, ""), planner.store);
    if !planner.wanted.contains_key(&files) && !store.entries().any(|all| all.contains_key(&files))
    {
        return BTreeSet::new();
    }
    // The planner's own values lack whatever waits for a canary, or has failed on one.
    let requested = wanted(store.context.patches, store.context.machine);
    let missing = missing_files(planner, &requested);
    if missing.is_empty() {
        return BTreeSet::new();
    }
    let values = planner.boot.map_or(planner.wanted, |_| &requested);
    let planner = &Planner::new(store, planner.recorded, values, planner.boot);
    let mut changing: BTreeSet<_> = values.keys().chain(planner.recorded.keys()).collect();
    changing.retain(|entry| {
        risk(&entry.map, &entry.key, None).class == Class::Service
            && patched(planner, entry, values) != store.slot(entry, None).actual()
    });
    let mut found: Vec<_> = changing
        .extract_if(.., |entry| uses_any(planner, entry, &missing))
        .collect();
    let mut waiting = BTreeSet::new();
    while let Some(next) = found.pop() {
        found.extend(changing.extract_if(.., |entry| belongs_with(planner, entry, next)));
        waiting.insert(next.clone());
    }
    waiting
}

/// Whether `entry` is an OIDC argument that the wanted `authentication-config` is about to replace.
///
/// Kubernetes accepts only one of the two forms, and with neither, OIDC users are locked out.
pub(super) fn is_being_replaced(planner: &Planner<'_>, entry: &Entry) -> bool {
    let replacement = Entry::new(&entry.map, REPLACES_OIDC);
    entry.key.starts_with("oidc-")
        && planner.wanted.contains_key(&replacement)
        && planner.store.config.get(&replacement).is_none()
}

/// The patch value that describes what the machine runs after the failed trial `old`, if any.
///
/// That trial lacked the file, so its failure is forgotten.
pub(super) fn before_trial(
    planner: &Planner<'_>,
    entry: &Entry,
    old: &ConfigurationEntry,
) -> Result<Option<(String, String)>, KeyError> {
    let slot = planner.store.slot(entry, Some(old));
    let ownership = Ownership::resolve(slot, Some(old), planner.wanted.get(entry))?;
    let previous = slot.previous(&ownership.original, &ownership.actual, None, &old.patch)?;
    Ok(previous.value.map(|value| (value, previous.patch)))
}

/// The paths of the `requested` files that the machine has not booted with.
fn missing_files(planner: &Planner<'_>, requested: &Wanted) -> BTreeSet<PathBuf> {
    let (entry, store) = (Entry::new(FILES, ""), planner.store);
    let old = planner.recorded.get(&entry).copied();
    let slot = store.slot(&entry, old);
    let written = match old.and_then(|old| Some((old, old.previous.as_ref()?))) {
        // A joining machine boots with its first configuration.
        _ if planner.boot.is_none() => patched(planner, &entry, planner.wanted),
        Some((old, previous)) => slot
            .original(old, &slot.actual())
            .and_then(|original| slot.merged(&original, previous.value.as_deref()))
            .unwrap_or_else(|_| slot.content(None)),
        None => slot.actual(),
    };
    // Other machines already run a joining machine's values with the file's earlier content.
    let is_written = |file: &Value| {
        items(&written).any(|old| match planner.boot {
            Some(_) => compare::same(slot.ty.element(), Some(old), Some(file)),
            None => old["path"] == file["path"],
        })
    };
    items(&patched(planner, &entry, requested))
        .filter(|file| !is_written(file))
        .filter_map(|file| path(file, "path"))
        .collect()
}

/// Whether the wanted value of `entry` adds a path that leads to one of `files`.
fn uses_any(planner: &Planner<'_>, entry: &Entry, files: &BTreeSet<PathBuf>) -> bool {
    if !planner.wanted.contains_key(entry) {
        return false;
    }
    let actual = planner.store.config.get(entry);
    let target = patched(planner, entry, planner.wanted);
    let added = &absolute_paths(target.get()) - &absolute_paths(actual.as_ref());
    if added.is_empty() {
        return false;
    }
    let mounts = mounts(planner, &component(entry));
    let mut on_host = added.iter().flat_map(|path| {
        let mounted = mounts
            .iter()
            .filter_map(|(host, inside)| Some(host.join(path.strip_prefix(inside).ok()?)));
        mounted.chain([path.to_path_buf()])
    });
    // Other machines already run a joining machine's values without the new files of a directory.
    let reads_directories = planner.boot.is_some();
    on_host.any(|path| {
        files.contains(&path)
            || (reads_directories
                && path.parent().is_some()
                && files.iter().any(|file| file.starts_with(&path)))
    })
}

/// Whether applying `entry` without `user` could break their component, or lock its users out.
fn belongs_with(planner: &Planner<'_>, entry: &Entry, user: &Entry) -> bool {
    let authors = |entry: &Entry| -> BTreeSet<_> {
        let mut layers = codec::wanted_layers(planner.wanted.get(entry));
        if let Some(old) = planner.recorded.get(entry) {
            layers.extend(codec::layers(&old.value, &old.patch));
        }
        layers.into_iter().map(|layer| layer.patch).collect()
    };
    let is_replaced = user.key == REPLACES_OIDC && is_being_replaced(planner, entry);
    component(entry) == component(user)
        && (is_replaced || !authors(entry).is_disjoint(&authors(user)))
}

/// The section or document of the program that `entry` configures, such as `cluster.apiServer`.
fn component(entry: &Entry) -> String {
    let moved = MOVED.iter().find(|(_, kind, _)| *kind == entry.map);
    let path = moved.map_or_else(|| entry.path(), |(path, ..)| (*path).to_owned());
    path.split('.').take(2).collect::<Vec<_>>().join(".")
}

/// The host path and the container path of each wanted mount of `component`.
fn mounts(planner: &Planner<'_>, component: &str) -> Vec<(PathBuf, PathBuf)> {
    let (list, host, inside) = match component {
        "machine.kubelet" => ("extraMounts", "source", "destination"),
        "cluster.apiServer" | "cluster.controllerManager" | "cluster.scheduler" => {
            ("extraVolumes", "hostPath", "mountPath")
        }
        _ => return Vec::new(),
    };
    let entry = Entry::new(format!("{component}.{list}"), "");
    items(&patched(planner, &entry, planner.wanted))
        .filter_map(|mount| path(mount, host).zip(path(mount, inside)))
        .collect()
}

/// The value of `entry` with `values`, or its current value if they cannot be decrypted.
fn patched(planner: &Planner<'_>, entry: &Entry, values: &Wanted) -> Content {
    let old = planner.recorded.get(entry).copied();
    let slot = planner.store.slot(entry, old);
    Ownership::resolve(slot, old, values.get(entry))
        .map_or_else(|_| slot.actual(), |ownership| ownership.target)
}

fn items(list: &Content) -> impl Iterator<Item = &Value> {
    list.get().and_then(Value::as_array).into_iter().flatten()
}

fn path(item: &Value, field: &str) -> Option<PathBuf> {
    item[field].as_str().map(PathBuf::from)
}

/// The absolute paths in `value`, including those of arguments such as `--config=/var/a`.
fn absolute_paths(value: Option<&Value>) -> BTreeSet<&Path> {
    let texts = value.into_iter().flat_map(leaves).filter_map(Value::as_str);
    let parts = texts.flat_map(|text| text.split('='));
    parts
        .filter(|part| part.starts_with('/'))
        .map(Path::new)
        .collect()
}
