//! Finds the changes that must wait for a new item of `machine.files`.
//!
//! Talos writes these files only during a boot. A component that is started without its file fails
//! its trial, and mounting a missing file creates a directory in its place.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use super::ownership::Ownership;
use super::step::Planner;
use crate::record::slot::Content;
use crate::{Entry, Wanted, wanted};

/// The lists that mount host paths into a component, and the field with the host path.
const MOUNTS: [(&str, &str, &str); 4] = [
    ("machine.kubelet", "extraMounts", "source"),
    ("cluster.apiServer", "extraVolumes", "hostPath"),
    ("cluster.controllerManager", "extraVolumes", "hostPath"),
    ("cluster.scheduler", "extraVolumes", "hostPath"),
];

/// Whether the change of `own` adds a path that can lead to a file which the machine does not have yet.
pub(super) fn awaits_file(planner: &Planner<'_>, own: &Ownership<'_>) -> bool {
    let added = &absolute_paths(own.target.get()) - &absolute_paths(own.actual.get());
    if added.is_empty() {
        return false;
    }
    // The planner's own values lack the files while they wait for a canary.
    let requested = wanted(planner.store.context.patches, planner.store.context.machine);
    let missing = missing_files(planner, &requested);
    // An argument names the path inside the container, and the component's mounts change as a whole.
    let mounted = MOUNTS
        .iter()
        .filter(|(component, ..)| crate::entry::is_within(&own.slot.entry.map, component))
        .flat_map(|(component, list, field)| {
            let mounts = Entry::new(format!("{component}.{list}"), "");
            fields(&patched(planner, &mounts, &requested), field)
        });
    let mounted: Vec<_> = mounted.collect();
    missing.iter().any(|file| {
        added.contains(file.as_str()) || mounted.iter().any(|at| Path::new(file).starts_with(at))
    })
}

/// The paths in `machine.files` that patches request, but that the machine has not booted with.
fn missing_files(planner: &Planner<'_>, requested: &Wanted) -> BTreeSet<String> {
    let entry = Entry::new("machine.files", "");
    let old = planner.recorded.get(&entry).copied();
    let slot = planner.store.slot(&entry, old);
    let written = match old.and_then(|old| Some((old, old.previous.as_ref()?))) {
        // A joining machine boots with its first configuration.
        _ if planner.boot.is_none() => patched(planner, &entry, planner.wanted),
        Some((old, previous)) => slot
            .original(old, &slot.read(planner.config))
            .and_then(|original| slot.merged(&original, previous.value.as_deref()))
            .unwrap_or_else(|_| slot.content(None)),
        None => slot.read(planner.config),
    };
    &fields(&patched(planner, &entry, requested), "path") - &fields(&written, "path")
}

/// The value of `entry` with `values`, or its current value if they cannot be decrypted.
fn patched(planner: &Planner<'_>, entry: &Entry, values: &Wanted) -> Content {
    let old = planner.recorded.get(entry).copied();
    let slot = planner.store.slot(entry, old);
    Ownership::resolve(slot, old, values.get(entry), planner.config)
        .map_or_else(|_| slot.read(planner.config), |own| own.target)
}

/// The values of `field` in the items of `list`.
fn fields(list: &Content, field: &str) -> BTreeSet<String> {
    let items = list.get().and_then(Value::as_array).into_iter().flatten();
    items
        .filter_map(|item| Some(item[field].as_str()?.to_owned()))
        .collect()
}

/// The absolute paths in `value`, including those of arguments such as `--config=/var/a`.
fn absolute_paths(value: Option<&Value>) -> BTreeSet<&str> {
    match value {
        Some(Value::String(text)) => text
            .split('=')
            .filter(|part| part.starts_with('/'))
            .collect(),
        Some(Value::Array(items)) => items.iter().map(Some).flat_map(absolute_paths).collect(),
        Some(Value::Object(map)) => map.values().map(Some).flat_map(absolute_paths).collect(),
        _ => BTreeSet::new(),
    }
}
