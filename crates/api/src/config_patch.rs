//! The TalosConfigPatch resource: Talos configuration for a group of machines.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Condition;
use crate::machine::ClusterReference;
use crate::reason::Reason;
use crate::target::MachineTarget;

/// The longest patch, in characters.
pub const PATCH_LIMIT: usize = 262_144;

/// The desired configuration and the machines that receive it.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ichor.maesh.dev",
    version = "v1alpha1",
    kind = "TalosConfigPatch",
    plural = "talosconfigpatches",
    singular = "talosconfigpatch",
    shortname = "tcp",
    category = "ichor",
    namespaced,
    status = "TalosConfigPatchStatus",
    doc = "A TalosConfigPatch sets part of the Talos configuration on a group of machines. The agent rolls it out gradually and stages changes that require a reboot. Deleting the patch restores the previous values.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name"
    ),
    printcolumn(name = "Role", type_ = "string", json_path = ".spec.target.role"),
    printcolumn(name = "Priority", type_ = "integer", json_path = ".spec.priority"),
    printcolumn(name = "Applied", type_ = "integer", json_path = ".status.applied"),
    printcolumn(name = "Staged", type_ = "integer", json_path = ".status.staged"),
    printcolumn(name = "Refused", type_ = "integer", json_path = ".status.refused"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].reason"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Machines",
        type_ = "string",
        json_path = ".spec.target.machines",
        priority = 1
    ),
    selectable = ".spec.clusterRef.name"
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = ("has(self.patch) != has(self.patchFrom)", "exactly one of patch and patchFrom must be set"))]
pub struct TalosConfigPatchSpec {
    /// The TalosCluster whose machines are patched. Immutable.
    #[x_kube(validation = ("self.name == oldSelf.name", "clusterRef is immutable: delete this TalosConfigPatch and create one for the other cluster"))]
    pub cluster_ref: ClusterReference,
    /// The machines to patch. Set exactly one of `role`, `machines` and `selector`.
    pub target: MachineTarget,
    /// The merge order. If two patches set the same entry, the higher priority wins. At equal priority, the name that sorts last wins.
    #[serde(default)]
    #[schemars(range(min = -1000, max = 1000))]
    pub priority: i32,
    /// A strategic merge patch in YAML, as for `talosctl patch`. Admission rejects JSON patches (RFC 6902), unknown fields and settings that would destroy the cluster; see docs/reference/talosconfigpatch.md. Set exactly one of `patch` and `patchFrom`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(min = 1, max = 262_144))]
    pub patch: String,
    /// A patch that is stored in a Secret. Required for patches that contain credentials. Its values are encrypted in the status of machines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patch_from: Option<PatchSource>,
    /// Takes ownership of values that a machine already has. Editing such a value replaces it, and dropping it from the patch removes it. Deleting or retargeting the patch leaves adopted values in place, and emits the Event `AdoptedValuesKept`. Dropping a value is a change like any other, which can need a trial or `spec.allow`. The install disk has no default, so a machine keeps the adopted selector of an `UnattendedInstallConfig`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// The guarded paths that this patch may change, such as `cluster.network.cni`. A guarded path that is not listed is accepted only on machines that already have the value. The names `mtu`, `clusterDNS`, `sharedIdentity`, `firewall.apiServer`, `firewall.apid`, `firewall.etcd`, `firewall.kubelet` and `firewall.trustd` each skip one network check on the machines that this patch targets. The path of a setting permits a move to the other form to drop that setting. A kind or field that Ichor does not know is accepted only if it is listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub allow: Vec<String>,
}

/// The source of a patch that contains credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PatchSource {
    /// The Secret and key that contain the patch. The Secret requires the label `ichor.maesh.dev/credentials: configuration`.
    pub secret_key_ref: SecretKeyReference,
}

/// A reference to a key of a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SecretKeyReference {
    /// The name of a Secret in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key whose value is the patch.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// The state of a patch on one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PatchState {
    /// The patch has not been applied yet.
    Pending,
    /// The machine runs with the patch.
    Applied,
    /// The patch takes effect at the next boot.
    Staged,
    /// The patch could not be applied.
    Refused,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The state of a patch on one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PatchedMachine {
    /// The name of the TalosMachine.
    pub name: String,
    /// The state of the patch on this machine. A `Staged` patch takes effect at the next boot.
    pub state: PatchState,
    /// A CamelCase identifier for the cause, such as `Waiting`, `Conflict` or `NotWell`.
    #[serde(default, skip_serializing_if = "Reason::is_unset")]
    #[schemars(with = "String")]
    pub reason: Reason,
    /// A human-readable explanation of the state.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The settings that the patch no longer sets, and that the machine still has. At most 20 are listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removing: Vec<String>,
    /// When the machine entered this state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

/// The observed state of the rollout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TalosConfigPatchStatus {
    /// The condition `Ready`, which is True when all target machines run with the patch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// The `metadata.generation` that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The `metadata.resourceVersion` of the Secret in `spec.patchFrom` that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_secret_version: Option<String>,
    /// The last edit of the patch or of its Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<crate::history::PatchChange>,
    /// Set if an earlier release of Ichor did not apply the patch as this release reads it. Machines keep their values until you change the spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inactive: Option<crate::migration::InactivePatch>,
    /// The number of machines that run with the patch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<i32>,
    /// The number of machines that need a reboot for the patch to take effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staged: Option<i32>,
    /// The number of machines on which the patch could not be applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<i32>,
    /// The state of the patch on each target machine. With many patches, this list can lag by minutes, and the `ConfigApplied` condition of each TalosMachine is more current.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["name".into()]))]
    pub machines: Vec<PatchedMachine>,
}

impl TalosConfigPatch {
    /// Whether the object is being deleted.
    pub fn is_being_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }
}
