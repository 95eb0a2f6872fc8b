//! Preserves a configuration that another client wrote just before the agent replaced it.
//!
//! Talos has no conditional write, so the agent detects such a write afterwards and applies it again
//! together with the patches. Until then it is stored, encrypted, in the machine's status.
//!
//! A configuration above about 380 KiB, or one that cannot be encrypted, is kept only in memory.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ichor_api::TalosMachine;
use ichor_machine_config::Seal as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::seal::Key;

/// A longer value could make the TalosMachine too large for etcd.
const STORED_LIMIT: usize = 512 * 1024;

/// Another client's configuration, which the agent has overwritten.
#[derive(Serialize, Deserialize)]
pub struct Overwritten {
    /// The digest of the machine's UID and the configuration that the agent wrote.
    by: String,
    text: String,
}

impl std::fmt::Debug for Overwritten {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The text contains the cluster's keys.
        f.debug_struct("Overwritten").finish_non_exhaustive()
    }
}

impl Overwritten {
    pub fn new(machine: &TalosMachine, ours: &str, text: String) -> Self {
        Self {
            by: digest(machine, ours),
            text,
        }
    }

    /// The text to restore, unless the machine's configuration has been replaced again.
    pub fn text(&self, machine: &TalosMachine, persistent: &str) -> Option<&str> {
        (self.by == digest(machine, persistent)).then_some(self.text.as_str())
    }

    /// The value for `status.overwrittenConfiguration`.
    pub fn encrypt(&self, key: &Key) -> Option<String> {
        Some(key.seal(&serde_json::to_string(self).ok()?)).filter(|s| s.len() <= STORED_LIMIT)
    }

    pub fn decrypt(stored: &str, key: &Key) -> Option<Self> {
        serde_json::from_str(&key.open(stored)?).ok()
    }
}

/// The encrypted configuration in the status of `machine`.
pub fn overwritten(machine: &TalosMachine) -> Option<&str> {
    machine
        .status
        .as_ref()?
        .overwritten_configuration
        .as_deref()
}

/// The value of `status.overwrittenConfiguration`. Fails without the key, so that the caller keeps
/// the edit in memory and tries again.
pub async fn to_store(
    ctx: &Context,
    edit: Option<&Overwritten>,
) -> Result<Option<String>, PassError> {
    match edit {
        Some(edit) => Ok(edit.encrypt(ctx.encryption_key().await?)),
        None => Ok(None),
    }
}

fn digest(machine: &TalosMachine, configuration: &str) -> String {
    let uid = machine.metadata.uid.as_deref().unwrap_or_default();
    BASE64_STANDARD.encode(
        Sha256::new()
            .chain_update(uid)
            .chain_update(configuration)
            .finalize(),
    )
}
