//! Holds the changes that would unmount a directory in use, or leave a volume without a working key.
//!
//! A pod that can write to all of `/var/mnt` uses every user volume, unless it belongs to a DaemonSet. A released
//! PersistentVolume is no use, because its files stay on the partition. A kubelet mount is also protected if the
//! deleted patch had moved the kubelet to its other form. A volume that is removed and added again needs one of its
//! earlier keys; without one it stays closed, and keeps its data.

use std::path::Path;

use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_text::abridged;
use ichor_text::shell::Command;

use super::holds::Held;
use super::step::Step;
use super::{Context, Steps};
use crate::config::Config;
use crate::data::{self, Data, Volume, document_of, keys, kubelet_source, volume_at};
use crate::network::Check;
use crate::record::slot::Store;
use crate::risk::table::VOLUME_ENCRYPTION;
use crate::{Entry, is_of, on_record, risk};

/// The most users that a message names.
const NAMED: usize = 5;

/// Which of a volume's current keys a change must keep.
#[derive(Clone, Copy, PartialEq)]
enum Keep {
    Nothing,
    One,
    /// A live change copies staged keys into the active configuration, but enrolls none of them.
    All,
}

impl Keep {
    fn of(context: &Context<'_>, entry: &Entry, step: &Step) -> Self {
        let value = step.record.as_ref().map(|new| &new.value);
        let is_edited = |old: &ConfigurationEntry| {
            is_of(old, entry) && old.state == EntryState::Staged && Some(&old.value) != value
        };
        if step.is_return {
            Self::Nothing
        } else if on_record(context.machine).iter().any(is_edited) {
            Self::All
        } else {
            Self::One
        }
    }
}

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
    let held = plain.find_map(|volume| unopened(context, volume, config, &new, Keep::Nothing));
    held.map_or(Ok(()), Err)
}

/// The entries to hold. A change passes if another one makes up for it, as in a move to another form.
pub(super) fn holds<'e>(store: &Store<'_>, steps: &Steps<'e>) -> Vec<(&'e Entry, Held)> {
    let (context, config) = (store.context, store.config);
    let Some(data) = context.data else {
        return Vec::new();
    };
    let changes = steps.iter().filter(|(entry, _)| data::is_part(entry));
    let changes = changes.filter_map(|(entry, step)| Some((*entry, step.change.clone()?.1, step)));
    let mut last = config.clone();
    for (entry, value, _) in changes.clone() {
        last.set(entry, value);
    }
    let (mut accepted, mut held) = (config.clone(), Vec::new());
    for (entry, value, step) in changes {
        let (is_return, keep) = (step.is_return, Keep::of(context, entry, step));
        let mut new = accepted.clone();
        new.set(entry, value);
        let configs = [config, &new, &last];
        let locked = data.volumes.iter().find_map(|volume| {
            unopened(context, volume, config, &last, keep)?;
            unopened(context, volume, config, &new, keep)
        });
        match locked.or_else(|| unmounted(context, data, configs, entry, is_return)) {
            Some(why) => held.push((entry, why)),
            None => accepted = new,
        }
    }
    held
}

/// The staged entries with which the next boot could not open a volume. They must be taken back.
pub(super) fn unbootable<'e>(store: &Store<'_>, steps: &Steps<'e>) -> Vec<(&'e Entry, Held)> {
    let (context, config) = (store.context, store.config);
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
    keep: Keep,
) -> Option<Held> {
    let (kind, name) = document_of(&volume.id);
    let form = new.content(kind, name).and_then(|v| v.get("volumeType"));
    let is_other = !volume.is_ready && form.is_some_and(|form| form != "partition");
    let (old, new) = (keys(old, &volume.id), keys(new, &volume.id)?);
    if is_other || old.as_ref() == Some(&new) {
        return None;
    }
    if let Some(why) = mismatch(context, volume, &new) {
        return Some(why);
    }
    // Talos enrolls a new key only after another key has opened the volume.
    let active = Config::parse(&context.data?.active);
    let current = active.and_then(|active| keys(&active, &volume.id));
    let current = current.or(old).filter(|_| volume.is_ready)?;
    let mut enrolled = current.iter().filter(|key| volume.may_have(key)).peekable();
    enrolled.peek().filter(|_| volume.is_encrypted)?;
    let is_kept = match keep {
        Keep::Nothing => true,
        Keep::One => enrolled.any(|key| new.contains(key)),
        Keep::All => enrolled.all(|key| new.contains(key)),
    };
    (!is_kept).then(|| Held::NoCommonKey(name.to_owned()))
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
