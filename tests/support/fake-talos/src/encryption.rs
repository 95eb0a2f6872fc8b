//! Volumes and their encryption, which Talos decides once, when it creates a volume.

use serde_json::Value;

use super::node::Node;
use super::{documents, lock};

pub(super) const SYSTEM_VOLUMES: [&str; 2] = ["STATE", "EPHEMERAL"];

/// Whether `config` encrypts the system volume `id`, in either form.
pub(super) fn encrypts(config: &str, id: &str) -> bool {
    documents(config).iter().any(|document| {
        let older = &document["machine"]["systemDiskEncryption"][id.to_lowercase()];
        let is_volume = document["kind"] == "VolumeConfig" && document["name"] == id;
        older.is_object() || (is_volume && document["encryption"].is_object())
    })
}

/// The partition of a user volume. It outlives the volume's document, and a reset of the system volumes.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub device: String,
    pub is_encrypted: bool,
}

/// The ID of the user or raw volume that `document` declares.
pub(super) fn volume_id(document: &Value) -> Option<String> {
    let prefix = match document["kind"].as_str()? {
        "UserVolumeConfig" => "u-",
        "RawVolumeConfig" => "r-",
        _ => return None,
    };
    Some(format!("{prefix}{}", document["name"].as_str()?))
}

/// The volume that `document` encrypts, and the types of its keys.
fn key_types(document: &Value) -> Option<(String, Vec<String>)> {
    let keys = document["encryption"]["keys"].as_array()?;
    let id = volume_id(document).or(document["name"].as_str().map(str::to_owned))?;
    let all = ["kms", "nodeID", "static", "tpm"].map(str::to_owned);
    let used = |name: &String| keys.iter().any(|key| key.get(name).is_some());
    Some((id, all.into_iter().filter(used).collect()))
}

impl Node {
    /// Closes the volumes before a boot. Talos opens STATE with the keys of the previous boot.
    pub(super) fn close_volumes(&self) {
        let documents = documents(&self.active_config());
        let all = documents.iter().filter_map(key_types);
        lock(&self.inner).disk.key_types = all.filter(|(id, _)| id == "STATE").collect();
    }

    /// Creates the missing partitions of the declared volumes. A simulated machine has one disk.
    pub(super) fn provision_volumes(&self) {
        let config = self.active_config();
        if !config.contains("diskSelector") && !config.contains("luks2") {
            return;
        }
        let mut inner = lock(&self.inner);
        for document in documents(&config).iter() {
            if let Some((id, types)) = key_types(document) {
                inner.disk.key_types.entry(id).or_insert(types);
            }
            let selector = document["provisioning"]["diskSelector"]["match"].as_str();
            let matches = selector.is_some_and(|text| text.contains("/dev/sda"));
            if let Some(id) = volume_id(document).filter(|_| matches) {
                let partitions = &mut inner.disk.partitions;
                let mut devices = (7..128).map(|index| format!("sda{index}"));
                let free = devices.find(|name| partitions.values().all(|p| p.device != *name));
                partitions.entry(id).or_insert(Partition {
                    device: free.unwrap_or_default(),
                    is_encrypted: document["encryption"].is_object(),
                });
            }
        }
    }

    /// Does what `talosctl wipe disk DEVICE --drop-partition` does.
    pub fn drop_partition(&self, device: &str) {
        let partitions = &mut lock(&self.inner).disk.partitions;
        partitions.retain(|_, partition| partition.device != device);
    }

    pub(super) fn is_encrypted(&self, id: &str) -> bool {
        lock(&self.inner).disk.encrypted.contains(&id)
    }

    /// Talos neither encrypts nor decrypts an existing volume, and does not finish such a boot.
    pub(super) fn opens_system_volumes(&self) -> bool {
        let config = self.active_config();
        (SYSTEM_VOLUMES.iter()).all(|id| encrypts(&config, id) == self.is_encrypted(id))
    }
}
