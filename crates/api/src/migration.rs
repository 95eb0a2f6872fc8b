//! The format of a cluster's stored objects, and the work that waits after a migration.
//!
//! A newer release can add values to a field. The plugin and the webhook therefore tolerate an unknown value in a status.
//! They refuse an unknown value in a spec, and an unknown component or deletion policy.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::restore::{HeldWork, HeldWorkKind};
use crate::{TalosCluster, TalosConfigPatch, names};

/// The value of `status.formatVersion` that this release reads and writes.
pub const FORMAT_VERSION: i32 = 1;

/// The value of every `rulesVersion` field in new work. If `status.formatVersion` is lost, this
/// value keeps the migration from holding that work.
pub const RULES_VERSION: i32 = 5;

/// Why work in [`MigrationHold`] waits.
pub const HOLD_CAUSE: &str = "Ichor was upgraded, and its new rules could start work that the earlier release had left waiting";

/// The work that was waiting when Ichor was upgraded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MigrationHold {
    /// When the agent migrated the cluster's objects.
    pub since: Time,
    /// The work that waits for `kubectl ichor resume tcl/NAME`. Other work continues.
    pub held: Vec<HeldWork>,
}

/// The state of a patch that an upgrade of Ichor must not activate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InactivePatch {
    /// The patch is inactive while it has this `metadata.generation`.
    pub generation: i64,
    /// Whether no machine has ever received a value from the patch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_applied: bool,
}

impl TalosCluster {
    /// The value of `status.formatVersion`, or 0 before the first migration.
    pub fn format_version(&self) -> i32 {
        let status = self.status.as_ref();
        status.and_then(|s| s.format_version).unwrap_or_default()
    }

    /// The value of `status.migrationHold`, unless a user has resumed its work.
    pub fn migration_hold(&self) -> Option<&MigrationHold> {
        let hold = self.status.as_ref()?.migration_hold.as_ref()?;
        let resumed = self.annotation(names::RESUME_MIGRATION);
        (resumed != Some(&self.format_version().to_string())).then_some(hold)
    }

    /// Whether [`Self::migration_hold`] lists this work.
    pub fn holds_after_migration(&self, kind: HeldWorkKind, name: &str) -> bool {
        let mut held = self.migration_hold().into_iter().flat_map(|h| &h.held);
        held.any(|work| work.kind == kind && work.name == name)
    }

    /// Whether [`Self::migration_hold`] lists the cluster's automatic upgrade.
    pub fn holds_upgrade_after_migration(&self) -> bool {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        self.holds_after_migration(HeldWorkKind::Upgrade, name)
    }
}

impl TalosConfigPatch {
    /// The value of `status.inactive`, unless the spec has changed since.
    pub fn inactive(&self) -> Option<InactivePatch> {
        let inactive = self.status.as_ref()?.inactive?;
        (inactive.generation == self.metadata.generation.unwrap_or_default()).then_some(inactive)
    }
}
