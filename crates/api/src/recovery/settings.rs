//! The records of settings whose damage shows only after a boot, or in a new pod.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::TalosMachine;

/// The configuration changes that a machine received during one boot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedSettings {
    /// The boot during which the machine received the changes.
    #[serde(rename = "bootID")]
    pub boot_id: String,
    /// The configuration entries that were set or removed, each with the name of its TalosConfigPatch. A trial is listed only after it is kept.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub entries: BTreeMap<String, String>,
}

/// A registry that responded to the machine before a change of its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistryProbe {
    /// The repository from which the machine pulls a nonexistent tag, such as `ghcr.io/siderolabs/kubelet`.
    pub repository: String,
    /// The configuration entries that changed.
    pub settings: String,
    /// Why the last pull failed. Absent if the registry responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Since when the pulls have failed or succeeded. Absent before the first pull after the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Whether the failure has lasted. `losses` then lists it too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
}

impl TalosMachine {
    /// The value of `status.recovery.sinceHealthyBoot`, even if a user has accepted the losses.
    pub fn since_healthy_boot(&self) -> &[ChangedSettings] {
        let record = self.status.as_ref().and_then(|s| s.recovery.as_ref());
        record.map_or(&[], |record| &record.since_healthy_boot)
    }
}
