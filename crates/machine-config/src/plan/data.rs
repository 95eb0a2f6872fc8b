//! Holds the changes that would unmount a directory in use, or leave a volume without a working key.

use std::path::Path;

use ichor_api::machine::EntryState;
use ichor_text::abridged;
use ichor_text::shell::Command;

use super::holds::Held;
use super::{Context, Steps};
use crate::config::Config;
use crate::data::{self, Data, Volume, document_of, keys, kubelet_source, volume_at};
use crate::network::Check;
use crate::risk::table::VOLUME_ENCRYPTION;
use crate::{Entry, on_record, risk};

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

/// The staged entries with which the next boot could not open a volume. They must be taken back.
pub(super) fn unbootable<'e>(
    context: &Context<'_>,
    config: &Config,
    steps: &Steps<'e>,
) -> Vec<(&'e Entry, Held)> {
    let staged = steps.iter().filter(|(_, step)| {
        let mut record = step.record.iter();
        step.change.is_none() && record.any(|kept| kept.previous.is_some())
    });
    let each = staged.filter_map(|(entry, _)| {
        let volumes = context.data?.volumes.iter();
        let mut affected = volumes.filter(|v| v.is_ready && data::has_keys_of(entry, &v.id));
        let why = affected.find_map(|v| mismatch(context, v, &keys(config, &v.id)?))?;
        Some((*entry, why))
    });
    each.collect()
}

/// Whether the change at `paths` gives new keys to an open volume. Talos enrolls them at the next boot.
pub(super) fn changes_keys(context: &Context<'_>, entry: &Entry, paths: &[String]) -> bool {
    let mut volumes = context.data.iter().flat_map(|data| &data.volumes);
    volumes.any(|v| v.is_ready && v.is_encrypted && data::has_keys_of(entry, &v.id))
        && paths.iter().any(|p| risk::covers(VOLUME_ENCRYPTION, p))
}

/// Why Talos could not open `volume` after the change from `old` to `new`.
fn unopened(
    context: &Context<'_>,
    volume: &Volume,
    old: &Config,
    new: &Config,
    is_return: bool,
) -> Option<Held> {
    let (old, new) = (keys(old, &volume.id), keys(new, &volume.id)?);
    if old.as_ref() == Some(&new) {
        return None;
    }
    if let Some(why) = mismatch(context, volume, &new) {
        return Some(why);
    }
    // Talos enrolls a new key only after another key has opened the volume.
    let active = Config::parse(&context.data?.active);
    let enrolled = active.and_then(|active| keys(&active, &volume.id));
    let enrolled = enrolled.or(old).filter(|_| volume.is_ready && !is_return)?;
    let kept = enrolled.iter().filter(|key| new.contains(key)).count();
    // A live change copies staged keys into the active configuration, but enrolls none of them.
    let is_unsure = on_record(context.machine).iter().any(|recorded| {
        recorded.state == EntryState::Staged && data::has_keys_of(&Entry::of(recorded), &volume.id)
    });
    let needed = if is_unsure { enrolled.len() } else { 1 };
    (volume.is_encrypted && kept < needed.min(enrolled.len()))
        .then(|| Held::NoCommonKey(document_of(&volume.id).1.to_owned()))
}

/// Why `volume` cannot have `keys`: it is encrypted and they are empty, or the other way around.
fn mismatch(context: &Context<'_>, volume: &Volume, keys: &[serde_json::Value]) -> Option<Held> {
    if volume.device.is_empty() || volume.is_encrypted != keys.is_empty() {
        return None;
    }
    let (kind, name) = document_of(&volume.id);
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
    let held = if volume.is_ready {
        Held::NeedsWipe
    } else {
        Held::PartitionRemains
    };
    Some(held(verb, name.to_owned(), wipe.to_string()))
}

/// Why the change of `entry` from `old` to `new` must wait, unless `last` mounts the same again.
fn unmounted(
    context: &Context<'_>,
    data: &Data,
    [old, new, last]: [&Config; 3],
    entry: &Entry,
    is_return: bool,
) -> Option<Held> {
    let is_ready = |id: &str| data.volumes.iter().any(|v| v.is_ready && v.id == id);
    let loses_volume = |path: &str| {
        let before = volume_at(old, path, is_ready)?;
        let differs = |config| volume_at(config, path, |_| true).as_ref() != Some(&before);
        (differs(new) && differs(last)).then_some(before.0)
    };
    let uses = match data.used_paths() {
        Ok(uses) => uses,
        Err(cause) => {
            let may_unmount = old.get(entry).is_some() && data::removal_note(entry).is_some();
            return (may_unmount && !is_return).then(|| Held::UsesUnknown(cause.to_owned()));
        }
    };
    let users = |loses: &dyn Fn(&str) -> bool| {
        let mut names: Vec<_> = uses
            .iter()
            .filter(|(path, _)| loses(path))
            .map(|(_, user)| *user)
            .collect();
        names.dedup();
        names.first().map(|_| abridged(&names, NAMED))
    };
    if let Some(point) = uses.iter().find_map(|(path, _)| loses_volume(path)) {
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
