//! The record of the settings that patches manage on a machine.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a configuration entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EntryState {
    /// The value is being applied, or the machine has not been healthy since.
    Sending,
    /// The value is on trial. Talos reverts it unless the machine stays healthy.
    Tried,
    /// The value was tried and reverted.
    Failed,
    /// The machine runs with the value.
    Applied,
    /// The value takes effect at the next boot.
    Staged,
    /// The value was changed outside Ichor.
    Conflict,
    /// No patch sets the entry any longer, and it is being reverted.
    TakenBack,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// An entry of a machine's configuration that TalosConfigPatches have set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigurationEntry {
    /// The path of the field, or of the map that contains the entry, such as `machine.sysctls`, or the kind of a document.
    pub map: String,
    /// The map key or document name. Empty for other entries.
    pub key: String,
    /// The value that the patches specify. If several patches are merged, it lists the value of each. Values from Secrets are encrypted, and strings over 1 KiB are replaced by their hash.
    pub value: String,
    /// The value to restore when no patch sets the entry. Absent if the entry did not exist. Secret values are encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Earlier values from patches that the machine may still have. They are not reported as drift.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
    /// In the state `Conflict`, the value that was set outside Ichor. Absent if the entry was removed outside Ichor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
    /// The name of the TalosConfigPatch that sets the entry.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub patch: String,
    /// The state of the entry: being applied (`Sending`), on trial (`Tried`), reverted after a failure (`Failed`), in effect (`Applied`), waiting for a reboot (`Staged`), changed outside Ichor (`Conflict`) or being reverted (`TakenBack`).
    pub state: EntryState,
    /// The boot ID when the change was staged. The change takes effect at the following boot.
    #[serde(default, rename = "bootID", skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// The last working value. Set until the machine has booted healthy with a boot-time change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousValue>,
    /// The format of this entry. Absent in the first format. An agent that finds a newer format sends no configuration to the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    /// The patches with `spec.adopt` that took over a value that the machine already had. Their values stay when they are deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub adopted_by: Vec<String>,
    /// The patches that began to set the entry after another patch had adopted it. If they have `spec.adopt`, they replace that patch's values when it is deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub successors: Vec<String>,
    /// Encrypted copies of the long strings that are needed to restore `before` or `previous`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub saved: Vec<String>,
    /// Whether the entry keeps the merge rules of the first format, because the current rules would have changed the machine.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub legacy_merge: bool,
    /// Whether the machine already had the value. Such a value does not prove that a machine can boot with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preexisting: bool,
    /// The kinds and fields in the value that Ichor did not know. If a later release knows them, the machine keeps its value until the patch changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown: Vec<String>,
    /// Whether the machine is the first of its role with these unknown settings, and has yet to boot healthy with them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub canary: bool,
}

/// The value to which a boot-time change is reverted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PreviousValue {
    /// The value. Absent if no patch set the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The TalosConfigPatch that set the value.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub patch: String,
    /// Whether the machine has booted with another value, so that a revert requires a reboot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
}

/// A configuration change that takes effect at boot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BootChange {
    /// The field path or document kind.
    pub map: String,
    /// The key, list item or document name.
    pub key: String,
    /// The new value. Absent if the entry is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

/// A boot that left the machine unhealthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BootFailure {
    /// The changes that took effect in the failed boot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<BootChange>,
    /// The ID of the failed boot. To retry the changes, set the annotation `ichor.maesh.dev/resume` to this value.
    #[serde(rename = "bootID")]
    pub boot_id: String,
    /// The health check that failed.
    pub cause: String,
    /// The TalosOperation that reboots the machine with its previous values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// Whether the machine has booted with its previous values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reverted: bool,
}

impl ConfigurationEntry {
    /// Whether the entry was sent or reverted, and the machine has not been seen healthy since.
    pub fn is_open(&self) -> bool {
        matches!(self.state, EntryState::Sending | EntryState::Tried)
            || (self.state == EntryState::TakenBack && self.boot_id.is_none())
    }

    /// Whether the entry is a whole document. `map` is then its kind, and `key` its name.
    pub fn is_document(&self) -> bool {
        self.map.starts_with(char::is_uppercase)
    }

    /// Whether the intended value has not been observed in effect yet.
    pub fn is_on_its_way(&self) -> bool {
        !matches!(self.state, EntryState::Applied | EntryState::Conflict)
    }

    /// Whether both entries have the same `map` and `key`.
    pub fn is_of(&self, other: &Self) -> bool {
        (&self.map, &self.key) == (&other.map, &other.key)
    }
}
