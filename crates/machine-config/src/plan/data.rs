//! Holds the changes that would unmount a directory in use, or leave a volume without a working key.

use std::path::Path;

use ichor_text::abridged;
use ichor_text::shell::Command;

use super::holds::Held;
use super::{Context, Steps};
use crate::Entry;
use crate::config::Config;
use crate::data::{self, Data, Volume, document_of, keys, kubelet_source, volume_at};
use crate::network::Check;

/// The most users that a message names.
const NAMED: usize = 5;

/// Holds a value that encrypts an existing volume. No consent helps, so this precedes the guards.
pub(super) fn check_encrypts(
    context: &Context<'_>,
    config: &Config,
    entry: &Entry,
    value: Option<&serde_json::Value>,
) -> Result<(), Held> {
    let Some(data) = context.data.filter(|_| data::is_part(entry)) else {
        return Ok(());
    };
    let mut new = config.clone();
    new.set(entry, value.cloned());
    let mut plain = data.volumes.iter().filter(|volume| !volume.is_encrypted);
    let held = plain.find_map(|volume| unopened(context, volume, config, &new, true));
    held.map_or(Ok(()), Err)
}

/// The entries to hold. A change passes if another one makes up for it, as in a move to another form.
pub(super) fn holds<'e>(
    context: &Context<'_>,
    config: &Config,
    steps: &Steps<'e>,
) -> Vec<(&'e Entry, Held)> {
    let Some(data) = context.data else {
        return Vec::new();
    };
    let changes = steps.iter().filter(|(entry, _)| data::is_part(entry));
    let changes =
        changes.filter_map(|(entry, step)| Some((*entry, step.change.clone()?.1, step.is_return)));
    let mut last = config.clone();
    for (entry, value, _) in changes.clone() {
        last.set(entry, value);
    }
    let (mut accepted, mut held) = (config.clone(), Vec::new());
    for (entry, value, is_return) in changes {
        let mut new = accepted.clone();
        new.set(entry, value);
        let configs = [config, &new, &last];
        let locked = data.volumes.iter().find_map(|volume| {
            unopened(context, volume, config, &last, is_return)?;
            unopened(context, volume, config, &new, is_return)
        });
        match locked.or_else(|| unmounted(context, data, configs, entry, is_return)) {
            Some(why) => held.push((entry, why)),
            None => accepted = new,
        }
    }
    held
}

/// Why Talos could not open `volume` after the change from `old` to `new`.
fn unopened(
    context: &Context<'_>,
    volume: &Volume,
    old: &Config,
    new: &Config,
    is_return: bool,
) -> Option<Held> {
    let (old, new) = (keys(old, &volume.id)?, keys(new, &volume.id)?);
    if volume.device.is_empty() || old == new {
        return None;
    }
    let (kind, name) = document_of(&volume.id);
    if volume.is_encrypted != new.is_empty() {
        // Talos enrolls a new key only after another key has opened the volume.
        let active = Config::parse(&context.data?.active);
        let enrolled = active
            .and_then(|active| keys(&active, &volume.id))
            .unwrap_or(old);
        let keeps_key = is_return
            || enrolled.is_empty()
            || new.is_empty()
            || new.iter().any(|key| enrolled.contains(key));
        return (!keeps_key).then(|| Held::NoCommonKey(name.to_owned()));
    }
    let verb = if volume.is_encrypted {
        "decrypt"
    } else {
        "encrypt"
    };
    if kind == "VolumeConfig" {
        return Some(Held::NeedsReinstall(verb, name.to_owned()));
    }
    let wipe = Command::new("talosctl -n")
        .arg(&context.machine.spec.address)
        .words("wipe disk")
        .arg(volume.device.trim_start_matches("/dev/"))
        .words("--drop-partition");
    Some(Held::NeedsWipe(verb, name.to_owned(), wipe.to_string()))
}

/// Why the change of `entry` from `old` to `new` must wait, unless `last` mounts the same again.
fn unmounted(
    context: &Context<'_>,
    data: &Data,
    [old, new, last]: [&Config; 3],
    entry: &Entry,
    is_return: bool,
) -> Option<Held> {
    let is_ready = |id: &str| data.volumes.iter().any(|volume| volume.id == id);
    let loses_volume = |path: &str| {
        let before = volume_at(old, path, is_ready)?;
        let differs = |config| volume_at(config, path, |_| true).as_ref() != Some(&before);
        (differs(new) && differs(last)).then_some(before.0)
    };
    let uses = match &data.uses {
        Ok(uses) => uses,
        Err(cause) => {
            let may_unmount = old.get(entry).is_some() && data::removal_note(entry).is_some();
            return (may_unmount && !is_return).then(|| Held::UsesUnknown(cause.clone()));
        }
    };
    let users = |loses: &dyn Fn(&str) -> bool| {
        let mut names: Vec<_> = uses
            .iter()
            .filter(|u| loses(&u.path))
            .map(|u| u.user.as_str())
            .collect();
        names.dedup();
        names.first().map(|_| abridged(&names, NAMED))
    };
    if let Some(point) = uses.iter().find_map(|used| loses_volume(&used.path)) {
        let users = users(&|path| loses_volume(path).as_ref() == Some(&point))?;
        return Some(Held::VolumeInUse(point, users));
    }
    let is_hidden = |path: &str| {
        let [before, after] = [old, new].map(|config| volume_at(config, path, |_| true));
        let mut files = context.machine.directories().into_iter().flatten();
        after.is_some_and(|(point, _)| files.any(|found| Path::new(found).starts_with(&point)))
            && before.is_none()
            && new
                .get(entry)
                .is_some_and(|value| value["volumeType"] != "directory")
    };
    if let Some(users) = users(&is_hidden) {
        return Some(Held::HidesFiles(users));
    }
    let loses_mount = |path: &str| {
        let before = kubelet_source(old, path);
        before.is_some()
            && [new, last]
                .iter()
                .all(|config| kubelet_source(config, path) != before)
    };
    let is_accepted =
        is_return || Check::KubeletMounts.is_skipped(context.patches, context.machine);
    users(&loses_mount)
        .filter(|_| !is_accepted)
        .map(Held::MountInUse)
}
