//! The TalosHistory resource: the recent changes of one cluster.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::conditions::words;
use crate::obstacle::Obstacle;
use crate::upgrade::InstallerChoice;

/// A TalosHistory has no settings.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ichor.maesh.dev",
    version = "v1alpha1",
    kind = "TalosHistory",
    plural = "taloshistories",
    singular = "taloshistory",
    namespaced,
    status = "TalosHistoryStatus",
    doc = "A TalosHistory lists the last 200 changes of the TalosCluster with the same name. The agent writes it, and bases no decision on it. `kubectl ichor history` and `kubectl ichor undo` read it.",
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
pub struct TalosHistorySpec {}

/// The recorded changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TalosHistoryStatus {
    /// The changes, oldest first. Scheduled and other automatic backups are omitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ChangeRecord>,
    /// The last recorded UID and generation of each TalosConfigPatch, so that each edit and deletion is listed once.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub patches: BTreeMap<String, String>,
    /// The Talos target that all running machines last had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached: Option<TalosTarget>,
    /// The last 50 changes of a machine's Talos image that Ichor did not make, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_changes: Vec<ChangeRecord>,
}

/// The Talos versions and the installers that the spec of a TalosCluster requested.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TalosTarget {
    /// The value of `spec.talos.version`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    // The TalosCluster has validated each entry. In every record, its rules would exceed the API server's cost limit.
    /// The value of `spec.upgrades.installers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::cluster::anythings")]
    pub installers: Vec<InstallerChoice>,
    /// The value of `spec.talos.pins`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::cluster::anythings")]
    pub pins: Vec<crate::pin::Pin>,
}

/// The versions and extensions that an operation changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TalosChange {
    /// The lowest version that the selected machines ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// For a rollback, the lowest version that the machines return to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Describes the system extensions that an upgrade changes, such as `add iscsi-tools`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extensions: Option<String>,
}

/// The last edit of a patch or of its Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PatchChange {
    /// The `metadata.generation` of the patch.
    pub generation: i64,
    /// The `metadata.resourceVersion` of the Secret, if an edit of the Secret began the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_version: Option<String>,
    /// When the agent saw the edit.
    pub started_at: Time,
    /// The settings that the edit adds, changes or removes. Absent if no agent ran during the edit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Digests of the spec after the edit and, if known, before the edit.
    pub specs: Vec<String>,
    /// Whether the edit restores the spec that the patch had before its previous edit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reverts: bool,
}

/// The last join of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinRecord {
    /// When the agent began the join.
    pub started_at: Time,
    /// When the machine had joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChangeRecord {
    /// Identifies the change. For an operation or a removal, this is the UID of its object.
    pub id: String,
    /// `TalosUpgrade`, `KubernetesUpgrade`, `Rollback`, `Reboot`, `Shutdown`, `Reset`, `Backup`, `Patch`, `PatchDeletion`, `Join`, `Removal`, `Restore`, `Override` or `ImageChange`. Later releases can add values.
    #[serde(rename = "type")]
    #[schemars(with = "String")]
    pub type_: ChangeType,
    /// The kind of the object that requested or received the change.
    pub kind: String,
    /// The name of that object.
    pub name: String,
    /// When an operation began on its first machine. Until then, and for other changes, the time of the request.
    pub started_at: Time,
    /// When the change ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// The lowest version before an upgrade or rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The new version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Describes the system extensions that an upgrade changes, such as `add iscsi-tools`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extensions: Option<String>,
    /// The Talos target that all running machines had before this upgrade. Old records lose it if the lists are long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<TalosTarget>,
    /// The name of the change that this operation undoes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<String>,
    /// The ID of the earlier change of the same patch that this change undoes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverts: Option<String>,
    /// The settings that the change of a patch adds, changes or removes. A long list is truncated, and then ends with `...`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// The machines that the change has reached. An operation lists the finished ones first. A long list is truncated, and then ends with `...`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<String>,
    /// The number of machines on which the change has finished. Skipped machines do not count.
    #[serde(default)]
    pub done: i32,
    /// The number of target machines.
    #[serde(default)]
    pub total: i32,
    /// The authenticated user who requested the change, if known, or `system:ichor:automatic` for the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// `Complete`, `Failed`, `Canceled`, `Superseded`, `Reverted`, `Abandoned`, `Unknown` or the outcome of a removal. Absent until the change ends. Later releases can add values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub result: Option<ChangeResult>,
    /// The last problem that stopped the change, even if the change continued later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Obstacle>,
    /// The last actions of users on the change, such as `paused by alice`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<String>,
}

impl ChangeRecord {
    /// A change that has not ended.
    pub fn new(id: String, type_: ChangeType, kind: &str, name: &str, started_at: Time) -> Self {
        Self {
            id,
            type_,
            kind: kind.to_owned(),
            name: name.to_owned(),
            started_at,
            finished_at: None,
            from: None,
            to: None,
            extensions: None,
            before: None,
            undoes: None,
            reverts: None,
            paths: Vec::new(),
            machines: Vec::new(),
            done: 0,
            total: 0,
            user: None,
            result: None,
            cause: None,
            actions: Vec::new(),
        }
    }

    /// Whether the change edits or deletes a patch.
    pub fn is_patch(&self) -> bool {
        matches!(self.type_, ChangeType::Patch | ChangeType::PatchDeletion)
    }
}

words! {
    /// The type of a change.
    #[derive(Serialize, Deserialize)]
    ChangeType {
        /// An upgrade of Talos, or a new installer.
        TalosUpgrade,
        /// An upgrade of Kubernetes.
        KubernetesUpgrade,
        /// A return to the previous Talos image.
        Rollback,
        /// A reboot of one or more machines.
        Reboot,
        /// A shutdown of one machine.
        Shutdown,
        /// A wipe that keeps the TalosMachine.
        Reset,
        /// An etcd backup that a user requested.
        Backup,
        /// A new or edited TalosConfigPatch.
        Patch,
        /// The deletion of a TalosConfigPatch.
        PatchDeletion,
        /// The first configuration of a new or wiped machine.
        Join,
        /// The removal of a machine.
        Removal,
        /// A certain or possible etcd restore, until its hold is released.
        Restore,
        /// A write that needed the RBAC verb `override`.
        Override,
        /// A machine booted a Talos image that Ichor did not install.
        ImageChange,
        /// A type of a later release.
        #[serde(other)]
        Unknown,
    }
}

words! {
    /// How a change ended.
    #[derive(Serialize, Deserialize)]
    ChangeResult {
        /// The change finished.
        Complete,
        /// The change failed, and is not retried.
        Failed,
        /// A user canceled the change.
        Canceled,
        /// A later change took its place.
        Superseded,
        /// A sync reverted the override.
        Reverted,
        /// The finalizer of a removal was removed by force.
        Abandoned,
        /// The machine was removed and wiped.
        Wiped,
        /// The machine was reset, but did not reappear.
        NotSeenAgain,
        /// The machine was removed without a wipe.
        NotWiped,
        /// The object was deleted before the result was recorded, or a later release wrote the result.
        #[serde(other)]
        Unknown,
    }
}
