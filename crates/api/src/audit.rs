//! Records of sensitive writes, including those that need no override.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a user did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuditAction {
    /// Paused an operation.
    Paused,
    /// Resumed an operation.
    Resumed,
    /// Changed which machines an operation skips.
    Skipped,
    /// Let an operation continue without waiting for storage.
    StorageWaitSkipped,
    /// Added an ownerReference, through which the garbage collector can cancel an operation.
    OwnerAdded,
    /// Deleted an unfinished operation.
    Canceled,
    /// Set the bucket or the recipients of backups.
    BackupDestinationSet,
    /// Changed the schedule, retention or source of backups.
    BackupSettingsChanged,
    /// Removed `spec.backup`.
    BackupsDisabled,
    /// Set `spec.upgrades.backup` to `Skip`.
    UpgradeBackupSkipped,
    /// Changed the Talos or Kubernetes version to upgrade to.
    VersionSet,
    /// Set `spec.mode` to `Observe`.
    ObserveModeEntered,
    /// Started work outside the schedule.
    Started,
    /// Changed `spec.storage.drivers`.
    StorageDriversChanged,
    /// An action of a newer release. The webhook rewrites the whole list, so the value is kept.
    #[serde(untagged)]
    #[schemars(skip)]
    Unknown(String),
}

impl AuditAction {
    /// The action as a phrase that "by USER" can follow.
    pub fn phrase(&self) -> &str {
        match self {
            Self::Paused => "paused",
            Self::Resumed => "resumed",
            Self::Skipped => "machines skipped",
            Self::StorageWaitSkipped => "storage wait skipped",
            Self::OwnerAdded => "owner added",
            Self::Canceled => "canceled",
            Self::BackupDestinationSet => "backup destination set",
            Self::BackupSettingsChanged => "backup settings changed",
            Self::BackupsDisabled => "backups disabled",
            Self::UpgradeBackupSkipped => "upgrade backup skipped",
            Self::VersionSet => "version set",
            Self::ObserveModeEntered => "Observe mode entered",
            Self::Started => "started",
            Self::StorageDriversChanged => "storage drivers changed",
            Self::Unknown(action) => action,
        }
    }
}

/// A sensitive write that did not come from a GitOps controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditRecord {
    /// What the user did.
    pub action: AuditAction,
    /// The name of the TalosCluster or TalosOperation.
    pub name: String,
    /// The UID of that object.
    pub uid: String,
    /// The skipped machines, the backup location, the changed fields or the version.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// The authenticated user who made the change.
    pub user: String,
    /// When the user last made this change.
    pub time: Time,
}

impl AuditRecord {
    /// Describes the write, such as "paused by alice".
    pub fn summary(&self) -> String {
        let (action, user) = (self.action.phrase(), &self.user);
        match self.detail.as_str() {
            "" => format!("{action} by {user}"),
            detail => format!("{action} by {user} ({detail})"),
        }
    }
}
