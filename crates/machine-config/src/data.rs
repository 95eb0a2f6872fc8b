//! What a machine configuration says about the machine's data: which volumes are mounted where, and
//! how they are encrypted.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::config::Config;
use crate::entry::{Entry, is_within};

const KUBELET_MOUNTS: &str = "machine.kubelet.extraMounts";
const SYSTEM_ENCRYPTION: &str = "machine.systemDiskEncryption";
const DISKS: &str = "machine.disks";

/// The kinds of volumes that users declare, each with the prefix of its IDs in Talos. The first
/// [`MOUNTED`] kinds are mounted below `/var/mnt`.
const KINDS: [(&str, &str); 5] = [
    ("UserVolumeConfig", "u-"),
    ("ExistingVolumeConfig", "e-"),
    ("ExternalVolumeConfig", "x-"),
    ("RawVolumeConfig", "r-"),
    ("SwapVolumeConfig", "s-"),
];
const MOUNTED: usize = 3;

/// The facts about one machine's data. They include its keys, so there is no `Debug`.
pub struct Data {
    /// The configuration that the machine runs, without staged changes.
    pub active: String,
    /// The volumes that exist on the machine.
    pub volumes: Vec<Volume>,
    /// The directories in use, or why they are unknown.
    pub uses: Result<Vec<Use>, String>,
}

/// A volume that Talos reports.
#[derive(Clone, Debug, Default)]
pub struct Volume {
    /// Such as `STATE` or `u-data`.
    pub id: String,
    /// Such as `/dev/sda5`. Empty for a directory.
    pub device: String,
    /// Whether the volume needs a key.
    pub is_encrypted: bool,
    /// Whether Talos uses the volume. The partition of a removed volume stays on the disk.
    pub is_ready: bool,
    /// The types of the keys with which Talos has opened the volume. STATE gets a new key only at the
    /// second boot, because Talos opens STATE before it reads the configuration.
    pub key_types: Vec<String>,
    /// The only slot that is known to work, if Talos has failed to enroll a key.
    pub only_slot: Option<i64>,
}

impl Volume {
    /// Whether Talos may have enrolled `key`, which is one of the [`keys`].
    pub(crate) fn may_have(&self, key: &Value) -> bool {
        (self.key_types.is_empty() || self.key_types.iter().any(|known| key["type"] == **known))
            && self.only_slot.is_none_or(|slot| key["slot"] == slot)
    }
}

/// A directory that has to stay mounted.
#[derive(Clone, Debug)]
pub struct Use {
    /// The absolute path.
    pub path: String,
    /// Such as "claim default/db".
    pub user: String,
    /// Whether a mount of all of `/var/mnt` counts as a use of each volume there. That holds for a
    /// workload that can write, but not for a reader or for a daemon that runs on every Node.
    pub covers_volumes: bool,
}

impl Data {
    /// The directories in use, each with its user.
    pub(crate) fn used_paths(&self) -> Result<Vec<(String, &str)>, &str> {
        let mounted = self.volumes.iter().filter(|volume| volume.is_ready);
        let mounted = mounted.filter_map(|volume| {
            let mut kinds = KINDS[..MOUNTED].iter();
            kinds.find_map(|(_, prefix)| volume.id.strip_prefix(prefix))
        });
        let mut all = Vec::new();
        for used in self.uses.as_ref().map_err(String::as_str)? {
            all.push((used.path.clone(), used.user.as_str()));
            if used.covers_volumes && Path::new(&used.path) == Path::new("/var/mnt") {
                let each = mounted.clone().map(|name| format!("/var/mnt/{name}"));
                all.extend(each.map(|path| (path, used.user.as_str())));
            }
        }
        Ok(all)
    }
}

/// Whether a change of `entry` can unmount, encrypt or decrypt a volume.
pub fn is_part(entry: &Entry) -> bool {
    let overlaps = |path| is_within(path, &entry.map) || is_within(&entry.map, path);
    [KUBELET_MOUNTS, SYSTEM_ENCRYPTION, DISKS, "VolumeConfig"]
        .into_iter()
        .any(overlaps)
        || KINDS.iter().any(|(kind, _)| entry.map == *kind)
}

/// What a preview says about the removal of `entry`.
pub fn removal_note(entry: &Entry) -> Option<String> {
    let subject = match entry.map.as_str() {
        KUBELET_MOUNTS | DISKS => "the listed directories".to_owned(),
        map if KINDS[..MOUNTED].iter().any(|(kind, _)| map == *kind) => {
            format!("/var/mnt/{}", entry.key)
        }
        _ => return None,
    };
    Some(format!(
        "can unmount {subject}, and then waits while a claim, a pod or a Longhorn disk is there"
    ))
}

/// What a preview says about the guarded path `guard`.
pub fn consent_note(guard: &str) -> String {
    if guard == SYSTEM_ENCRYPTION || guard.ends_with("VolumeConfig.encryption") {
        return format!(
            "new keys need {guard} in spec.allow, and a reboot; no consent encrypts or decrypts an existing volume"
        );
    }
    format!("to change it, add {guard} to spec.allow")
}

/// Whether `entry` can hold the keys of the volume `id`.
pub(crate) fn has_keys_of(entry: &Entry, id: &str) -> bool {
    let (kind, name) = document_of(id);
    (entry.map == kind && entry.key == name)
        || (kind == "VolumeConfig" && is_within(&entry.map, SYSTEM_ENCRYPTION))
}

/// The ID that Talos gives to the volume of the document `kind`.
pub fn volume_id(kind: &str, name: &str) -> Option<String> {
    let (_, prefix) = KINDS.iter().find(|(known, _)| *known == kind)?;
    Some(format!("{prefix}{name}"))
}

/// The kind and the name of the document that declares the volume `id`.
pub(crate) fn document_of(id: &str) -> (&'static str, &str) {
    let mut kinds = KINDS.iter();
    let declared = kinds.find_map(|(kind, prefix)| Some((*kind, id.strip_prefix(prefix)?)));
    declared.unwrap_or(("VolumeConfig", id))
}

fn list(config: &Config, path: &str) -> Vec<Value> {
    match config.get(&Entry::new(path, "")) {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

/// What identifies each key of the volume `id`. Empty without encryption, and `None` for a user's
/// volume that `config` does not declare.
pub(crate) fn keys(config: &Config, id: &str) -> Option<Vec<Value>> {
    let (kind, name) = document_of(id);
    let document = config.content(kind, name);
    if document.is_none() && kind != "VolumeConfig" {
        return None;
    }
    let older = config.get(&Entry::new(SYSTEM_ENCRYPTION, ""));
    let settings = document.and_then(|document| document.get("encryption"));
    let settings = settings.or_else(|| older.as_ref()?.get(id.to_lowercase()));
    let keys = settings.and_then(|settings| settings["keys"].as_array());
    let identity = |key: &Value| {
        let mut types = ["static", "nodeID", "kms", "tpm"].into_iter();
        json!({
            "slot": key["slot"].as_u64().unwrap_or(0),
            "type": types.find(|name| key.get(name).is_some()),
            "static": key["static"],
            "isSalted": key["lockToState"] == true,
        })
    };
    Some(keys.into_iter().flatten().map(identity).collect())
}

/// The mount point of the volume that contains `path`, and the settings that select the volume's
/// content. `is_ready` tells whether Talos has mounted the volume with an ID.
pub(crate) fn volume_at(
    config: &Config,
    path: &str,
    is_ready: impl Fn(&str) -> bool,
) -> Option<(String, Value)> {
    let name = path
        .strip_prefix("/var/mnt/")
        .and_then(|rest| rest.split('/').next());
    let declared = KINDS[..MOUNTED].iter().find_map(|(kind, prefix)| {
        let name = name.filter(|name| is_ready(&format!("{prefix}{name}")))?;
        let volume = config.content(kind, name)?;
        let form = volume["volumeType"].as_str().unwrap_or("partition");
        // Talos finds a partition by its label, on any disk.
        let disk = (form == "disk").then(|| &volume["provisioning"]["diskSelector"]);
        let format = volume["filesystem"]["type"].as_str().unwrap_or("xfs");
        let source = (*prefix == "x-").then(|| &volume["mount"]["virtiofs"]);
        let content = json!([kind, form, disk, format, volume["discovery"], source]);
        Some((format!("/var/mnt/{name}"), content))
    });
    declared.or_else(|| {
        list(config, DISKS).iter().find_map(|disk| {
            let mut partitions = disk["partitions"].as_array()?.iter().enumerate();
            partitions.find_map(|(index, partition)| {
                let point = partition["mountpoint"].as_str()?;
                let content = json!([disk["device"], index]);
                Path::new(path)
                    .starts_with(point)
                    .then(|| (point.to_owned(), content))
            })
        })
    })
}

/// The host directory that the kubelet sees at `path`, if one of its extra mounts contains `path`.
pub(crate) fn kubelet_source(config: &Config, path: &str) -> Option<PathBuf> {
    list(config, KUBELET_MOUNTS).iter().rev().find_map(|mount| {
        let rest = Path::new(path).strip_prefix(mount["destination"].as_str()?);
        Some(Path::new(mount["source"].as_str()?).join(rest.ok()?))
    })
}
