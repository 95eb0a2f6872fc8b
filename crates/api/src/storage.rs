//! What an administrator declares about storage that Ichor cannot inspect.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::TalosCluster;

/// Settings for storage that Ichor cannot inspect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StorageSpec {
    /// How Ichor treats the volumes of each CSI driver, by the driver's name. With `External`, the data is outside the cluster, so a wipe needs no consent. With `HealthChecked`, `spec.rollout.healthChecks` or `spec.rollout.delay` protects the replicas, so automatic rollouts can run.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub drivers: BTreeMap<String, DriverMode>,
}

/// How Ichor treats the volumes of a CSI driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "a CRD cannot describe single values")]
pub enum DriverMode {
    External,
    HealthChecked,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl TalosCluster {
    /// The entries of `spec.storage.drivers`.
    pub fn drivers(&self) -> impl Iterator<Item = (&str, DriverMode)> {
        let all = self.spec.storage.iter().flat_map(|spec| &spec.drivers);
        all.map(|(name, mode)| (name.as_str(), *mode))
    }

    /// The entry of `spec.storage.drivers` for the driver `name`.
    pub fn driver(&self, name: &str) -> Option<DriverMode> {
        self.spec.storage.as_ref()?.drivers.get(name).copied()
    }
}
