//! Parts of a TalosMachine's configuration record.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The format of the entries that this release writes to `status.configuration`.
pub const RECORD_VERSION: i32 = 2;

/// A configuration change that is not applied to this machine. Other changes continue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HeldChange {
    /// The field path or document kind.
    pub map: String,
    /// The map key or document name, if any.
    pub key: String,
    /// The requested value, as in `status.configuration`. Absent if no patch sets the entry any longer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The TalosConfigPatch that requests the change.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub patch: String,
    /// Why the change is withheld: `Guarded`, `NeedsUpgrade`, `NeedsFile`, `AwaitsCanary`, `InUse`, `NeedsReinstall`, `NeedsWipe`, `KeyUnavailable` or `Unsupported`.
    pub reason: HeldReason,
    /// A human-readable explanation, with the fix.
    pub message: String,
    /// Set if an earlier release withheld the change. The change stays withheld while the patch has this generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<i64>,
}

/// Why a configuration change is withheld.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum HeldReason {
    /// The path is not listed in the patch's `spec.allow`.
    Guarded,
    /// Only a newer Talos version has the field.
    NeedsUpgrade,
    /// The change depends on a file that `machine.files` writes at the next boot.
    NeedsFile,
    /// Ichor does not know the setting, and another machine of the role has yet to boot with such a setting.
    AwaitsCanary,
    /// The change unmounts a directory that a claim, a pod or a storage system uses.
    InUse,
    /// The change encrypts or decrypts a system volume, which only an installation can do.
    NeedsReinstall,
    /// The change encrypts or decrypts a user volume, which must be wiped first.
    NeedsWipe,
    /// The key that encrypts recorded values is unavailable.
    KeyUnavailable,
    /// The change cannot be applied to this machine, or could not be undone.
    Unsupported,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// Changes that Talos has applied, and that may take full effect only at a boot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AwaitingBoot {
    /// The boot in which the changes were applied.
    #[serde(rename = "bootID")]
    pub boot_id: String,
    /// The changed entries.
    pub entries: Vec<LoadedValue>,
}

/// An entry of which containerd still has an earlier value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoadedValue {
    /// The field path or document kind.
    pub map: String,
    /// The key or document name.
    pub key: String,
    /// A keyed digest of that value, if the value is known. A return to the value needs no reboot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}

/// An adopted value that stays on the machine although its patch no longer manages it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeftBehind {
    /// The field path or document kind.
    pub map: String,
    /// The map key or document name, if any.
    pub key: String,
    /// The patch's last value, as in `status.configuration`.
    pub value: String,
    /// The TalosConfigPatch that adopted the value.
    pub patch: String,
    /// Whether the value currently has no effect, because other patches repeat or override it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub masked: bool,
}
