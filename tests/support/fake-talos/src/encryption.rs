//! The encryption of the system volumes, which Talos decides once, when it creates them.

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

impl Node {
    pub(super) fn is_encrypted(&self, id: &str) -> bool {
        lock(&self.inner).disk.encrypted.contains(&id)
    }

    /// Talos neither encrypts nor decrypts an existing volume, and does not finish such a boot.
    pub(super) fn opens_system_volumes(&self) -> bool {
        let config = self.active_config();
        (SYSTEM_VOLUMES.iter()).all(|id| encrypts(&config, id) == self.is_encrypted(id))
    }
}
