//! The TalosOperation resource: a one-time request, such as a reboot.

use itertools::Itertools as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::{Condition, SecretReference};
use crate::conditions::words;
use crate::machine::ClusterReference;
use crate::reason::Reason;
use crate::target::MachineTarget;

/// A reference to a TalosMachine in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MachineReference {
    /// The name of a TalosMachine in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The UID of that TalosMachine. A reset requires it, so that a recreated operation cannot wipe a rebuilt machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 64))]
    pub uid: Option<String>,
}

words! {
    /// An action on one machine.
    #[derive(Serialize, Deserialize, JsonSchema)]
    NodeAction {
        /// Drain, reboot and uncordon the machine.
        Reboot,
        /// Drain the machine and power it off.
        Shutdown,
        /// Remove and wipe the machine, and leave its TalosMachine unapproved.
        Reset,
    }
}

/// How the machine restarts. `Default` lets Talos use kexec, and `PowerCycle` restarts through the firmware.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum RebootMode {
    /// Talos uses kexec where it can.
    #[default]
    Default,
    /// The machine restarts through its firmware.
    PowerCycle,
}

/// Reboots, shuts down or resets one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeOperation {
    /// The target TalosMachine.
    pub machine_ref: MachineReference,
    /// The action. `Reset` removes and wipes the machine, and leaves its TalosMachine unapproved. It requires the RBAC verb `override` on the TalosMachine.
    pub action: NodeAction,
    /// Allows downtime of the last worker or the only control plane. Requires the RBAC verb `override` on the TalosMachine. The etcd quorum check for several control planes still applies. Has no effect on a reset.
    #[serde(default, rename = "override")]
    pub override_rules: bool,
    /// Deprecated: use `override`. Any value, even an empty one, means `override: true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(max = 1024))]
    pub override_reason: Option<String>,
    /// Deprecated: use `override`. Any value, even an empty one, means `override: true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(max = 1024))]
    pub break_glass_reason: Option<String>,
    /// How the machine restarts. `Default` lets Talos use kexec, and `PowerCycle` restarts through the firmware.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "RebootMode")]
    pub mode: Option<RebootMode>,
}

impl NodeOperation {
    /// A request without an override.
    pub fn new(machine: &str, action: NodeAction, mode: Option<RebootMode>) -> Self {
        let name = machine.to_owned();
        Self {
            machine_ref: MachineReference { name, uid: None },
            action,
            mode,
            override_rules: false,
            override_reason: None,
            break_glass_reason: None,
        }
    }

    /// Whether `override` is true or a deprecated reason field is present.
    pub fn is_override(&self) -> bool {
        self.override_rules || self.override_reason.is_some() || self.break_glass_reason.is_some()
    }
}

/// Reboots several machines in a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RebootOperation {
    /// The machines to reboot. Named machines start in the given order. Otherwise workers reboot first.
    pub target: MachineTarget,
    /// How the machine restarts. `Default` lets Talos use kexec, and `PowerCycle` restarts through the firmware.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "RebootMode")]
    pub mode: Option<RebootMode>,
}

/// Upgrades Talos or Kubernetes. Set exactly one of `talos`, `kubernetes` and `image`. Requires the RBAC verb `override` on the TalosCluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = ("[has(self.talos), has(self.kubernetes), has(self.image)].filter(x, x).size() == 1", "exactly one of talos, kubernetes and image must be set"))]
#[x_kube(validation = ("!has(self.kubernetes) || !has(self.target)", "target cannot be set, because a Kubernetes upgrade applies to all machines"))]
pub struct UpgradeOperation {
    /// The Talos version to install, with each machine's own installer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(max = 64), regex(pattern = crate::upgrade::VERSION_PATTERN))]
    pub talos: Option<String>,
    /// The Kubernetes version to upgrade the whole cluster to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(max = 64), regex(pattern = crate::upgrade::VERSION_PATTERN))]
    pub kubernetes: Option<String>,
    /// The Talos installer image for all target machines, as `REPOSITORY:VERSION`, optionally followed by `@DIGEST`. Holds automatic upgrades.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(
        length(min = 1, max = 512),
        regex(pattern = r"^[A-Za-z0-9][A-Za-z0-9._:/@-]*$")
    )]
    pub image: String,
    /// The machines to upgrade. Defaults to all approved machines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "MachineTarget")]
    pub target: Option<MachineTarget>,
}

/// Installs the Talos image that each machine ran before its last upgrade, and holds automatic upgrades. Requires the RBAC verb `override` on the TalosCluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RollbackOperation {
    /// The machines to roll back.
    pub target: MachineTarget,
}

/// An object in an S3-compatible store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectLocation {
    /// The URL of the object store. Defaults to the AWS endpoint of the region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        with = "String",
        length(min = 1, max = 2048),
        regex(pattern = "^https?://")
    )]
    pub endpoint: Option<String>,
    /// The region of the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 63))]
    pub region: Option<String>,
    /// The name of the bucket.
    #[schemars(length(min = 1, max = 255))]
    pub bucket: String,
    /// The key of the object.
    #[schemars(length(min = 1, max = 1024))]
    pub key: String,
    /// A Secret with the keys `accessKeyID` and `secretAccessKey`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "SecretReference")]
    pub credentials_secret_ref: Option<SecretReference>,
}

/// The location of the snapshot. Set exactly one of `file` and `s3`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = ("has(self.file) != has(self.s3)", "exactly one of file and s3 must be set"))]
pub struct SnapshotLocation {
    /// A path relative to the agent's snapshot directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        with = "String",
        length(min = 1, max = 1024),
        regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9._-]*(/[A-Za-z0-9_][A-Za-z0-9._-]*)*$")
    )]
    pub file: Option<String>,
    /// An object in an S3-compatible store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ObjectLocation")]
    pub s3: Option<ObjectLocation>,
}

impl SnapshotLocation {
    /// Whether no location is set.
    pub fn is_empty(&self) -> bool {
        self.file.is_none() && self.s3.is_none()
    }
}

/// Takes a verified etcd backup now, as `spec.backup` of the TalosCluster specifies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdSnapshotOperation {
    /// The control plane to take the snapshot from. Defaults to any healthy control plane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "MachineReference")]
    pub machine_ref: Option<MachineReference>,
    /// Deprecated: use `spec.backup` of the TalosCluster. If set, the operation fails with the reason `NotActedOn`.
    #[serde(default, skip_serializing_if = "SnapshotLocation::is_empty")]
    pub destination: SnapshotLocation,
}

/// Deprecated: use `ichor-agent restore`. Admission refuses a new operation with this field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdRestoreOperation {
    /// The control plane on which to restore etcd.
    pub machine_ref: MachineReference,
    /// The location of the snapshot. Set exactly one of `file` and `s3`.
    pub source: SnapshotLocation,
    /// Accepts a snapshot without an integrity hash, such as a copy of `member/snap/db`.
    #[serde(default)]
    pub skip_hash_check: bool,
}

/// The requested operation. Set `clusterRef` and exactly one other field. Immutable.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ichor.maesh.dev",
    version = "v1alpha1",
    kind = "TalosOperation",
    plural = "talosoperations",
    singular = "talosoperation",
    shortname = "top",
    category = "ichor",
    namespaced,
    status = "TalosOperationStatus",
    doc = "A TalosOperation requests a reboot, shutdown or reset of one machine, or a rolling reboot, upgrade or rollback of several. It pauses at the first failure. Deleting it cancels the remaining work.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name"
    ),
    printcolumn(name = "Operation", type_ = "string", json_path = ".status.operation"),
    printcolumn(
        name = "Machine",
        type_ = "string",
        json_path = ".spec.node.machineRef.name"
    ),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Progress", type_ = "string", json_path = ".status.progress"),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.message",
        priority = 1
    ),
    selectable = ".spec.clusterRef.name"
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = ("[has(self.node), has(self.reboot), has(self.upgrade), has(self.rollback), has(self.etcdSnapshot), has(self.etcdRestore)].filter(x, x).size() == 1", "exactly one of node, reboot, upgrade, rollback, etcdSnapshot and etcdRestore must be set"))]
#[x_kube(validation = ("!has(self.node) || !has(self.node.mode) || self.node.action == 'Reboot'", "node.mode can be set only for the action Reboot"))]
#[x_kube(validation = ("self == oldSelf", "spec is immutable: create a new TalosOperation instead"))]
pub struct TalosOperationSpec {
    /// The TalosCluster that the machines belong to.
    pub cluster_ref: ClusterReference,
    /// Reboots, shuts down or resets one machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "NodeOperation")]
    pub node: Option<NodeOperation>,
    /// Reboots several machines in a rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "RebootOperation")]
    pub reboot: Option<RebootOperation>,
    /// Upgrades Talos or Kubernetes. Set exactly one of `talos`, `kubernetes` and `image`. Requires the RBAC verb `override` on the TalosCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "UpgradeOperation")]
    pub upgrade: Option<UpgradeOperation>,
    /// Installs the Talos image that each machine ran before its last upgrade, and holds automatic upgrades. Requires the RBAC verb `override` on the TalosCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "RollbackOperation")]
    pub rollback: Option<RollbackOperation>,
    /// Takes a verified etcd backup now, as `spec.backup` of the TalosCluster specifies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "EtcdSnapshotOperation")]
    pub etcd_snapshot: Option<EtcdSnapshotOperation>,
    /// Deprecated: use `ichor-agent restore`. Admission refuses a new operation with this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "EtcdRestoreOperation")]
    pub etcd_restore: Option<EtcdRestoreOperation>,
}

words! {
    /// The phase of an operation, or of one machine in it.
    #[derive(Default, Serialize, Deserialize, JsonSchema)]
    OperationPhase {
        /// Waiting for the cluster lock or a safety rule.
        #[default]
        Pending,
        /// In progress.
        Running,
        /// Stopped after a failure, until an administrator resumes it.
        Paused,
        /// Finished successfully.
        Complete,
        /// Failed, and not retried.
        Failed,
        /// Stopped before it finished, by a user, an undo or a new target. No action is needed.
        Canceled,
        /// A value of a newer release.
        #[serde(other)]
        #[schemars(skip)]
        Unknown,
    }
}

/// The progress of the operation on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OperationMachine {
    /// The name of the TalosMachine.
    pub name: String,
    /// The phase of the operation on this machine.
    pub phase: OperationPhase,
    /// A description of the current step, or of the cause of a delay or failure.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The machine's boot ID when the reboot or shutdown was sent. This prevents the agent from sending the request twice.
    #[serde(default, rename = "bootID", skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// The boot that an earlier reboot of this machine in this operation ended.
    #[serde(
        default,
        rename = "earlierBootID",
        skip_serializing_if = "Option::is_none"
    )]
    pub earlier_boot_id: Option<String>,
    /// When work on this machine started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When work on this machine ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// A stable CamelCase identifier for the current step, or for the cause of a delay or failure.
    #[serde(default, skip_serializing_if = "Reason::is_unset")]
    #[schemars(with = "String")]
    pub reason: Reason,
    /// When the machine got its current reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_since: Option<Time>,
    /// Whether the rollout continued without this machine. Its phase is then `Complete`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
    /// Whether a user skipped this machine before it had recovered, which requires the RBAC verb `override`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped_unrecovered: bool,
    /// When a safety rule started blocking this machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_since: Option<Time>,
    /// The workloads that had Ready pods on this machine. Cleared once they are Ready again, or after five minutes of waiting.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workloads: Vec<crate::rollout::EvictedWorkload>,
    /// The DaemonSets that had a Ready pod on this machine before its reboot. After the machine has finished, those whose pod did not become Ready again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub daemon_sets: Vec<crate::rollout::AwaitedDaemonSet>,
    /// When the machine was healthy again and the wait for its DaemonSets began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered_at: Option<Time>,
    /// Whether an earlier reboot of this machine in this operation failed, or the machine had not recovered from an earlier change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retried: bool,
    /// A pod that blocks the machine's drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocking_pod: Option<crate::machine::DrainPodStatus>,
    /// Whether the drain has paused, and `blockingPod` could be evicted now or has left.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unblocked: bool,
    /// The progress of the machine's running drain, without `lastPassAt` and `rulesVersion`. Lists at most five pods unless the drain is blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<Box<crate::machine::DrainStatus>>,
    /// How many maintenance windows closed while the machine's drain was blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_windows: Option<i32>,
    /// Set when an automatic drain has paused because it stayed blocked. A digest of the drain's options.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_drain: Option<String>,
}

/// What the webhook recorded when it admitted the operation. An operation that requires the RBAC verb `override` does not start without this record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OperationAdmission {
    /// The UID of the TalosMachine to reset. Empty for other operations.
    #[serde(rename = "machineUID")]
    pub machine_uid: String,
    /// The authenticated user who created the operation, or `system:ichor:automatic` for the agent.
    pub requested_by: String,
}

impl OperationAdmission {
    /// The record of an operation that is not a reset.
    pub fn by(user: &str) -> Self {
        Self {
            machine_uid: String::new(),
            requested_by: user.to_owned(),
        }
    }
}

/// The observed state of the operation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TalosOperationStatus {
    /// The condition `Progressing`, and `Complete`, `Failed` or `Canceled` after the operation has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// The `metadata.generation` that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The type of operation: `Reboot`, `Shutdown`, `Reset`, `Upgrade`, `Rollback`, `EtcdSnapshot` or `EtcdRestore`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The phase of the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<OperationPhase>,
    /// The number of finished machines and the total, such as `2/5`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<String>,
    /// A description of the current step, or of the cause of a delay or failure.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Set while the operation is paused. To continue, set the annotation `ichor.maesh.dev/resume` to this token, or run `kubectl ichor resume`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
    /// When a safety rule started blocking the current machine. By default, the operation pauses after an hour. A restart of the agent does not reset that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_since: Option<Time>,
    /// The target machines, in processing order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["name".into()]))]
    pub machines: Vec<OperationMachine>,
    /// The backup that an `etcdSnapshot` operation took.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<crate::backup::BackupRecord>,
    /// When the operation started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When the operation ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// Explains that this operation ignores `spec.rollout.paused` or a closed maintenance window, because a user requested it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub notice: String,
    /// What the webhook recorded when it admitted the operation. An operation that requires the RBAC verb `override` does not start without this record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admission: Option<OperationAdmission>,
    /// What a Talos upgrade or a rollback changes, recorded when its machines are selected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub talos: Option<Box<crate::history::TalosChange>>,
    /// The progress of a Kubernetes upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<crate::kubernetes::KubernetesProgress>,
    /// The check that blocks the next machine. It stays recorded while the maintenance window is closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Box<crate::obstacle::Obstacle>>,
    /// The version of the rules with which the work began. Only the migration reads this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules_version: Option<i32>,
    /// Digests of the configuration changes for which the agent requested this reboot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<String>,
    /// Whether this automatic reboot has given way to a corrected configuration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
}

/// Why a reset without `spec.node.machineRef.uid` is refused.
pub const RESET_REFUSAL: &str = "a reset requires spec.node.machineRef.uid, because an operation that Git or a backup tool recreates could otherwise wipe the machine again. To request a reset, run: kubectl ichor reset MACHINE";

/// Why an operation with `spec.etcdRestore` is refused.
pub const RESTORE_REFUSAL: &str = "spec.etcdRestore is not supported, because a restore runs outside the cluster. To start one, run: kubectl ichor restore --help";

impl TalosOperationSpec {
    /// The name of the operation. `None` unless the spec sets exactly one.
    pub fn operation(&self) -> Option<&'static str> {
        let kinds = [
            self.node.as_ref().map(|node| node.action.as_str()),
            self.reboot.as_ref().map(|_| "Reboot"),
            self.upgrade.as_ref().map(|_| "Upgrade"),
            self.rollback.as_ref().map(|_| "Rollback"),
            self.etcd_snapshot.as_ref().map(|_| "EtcdSnapshot"),
            self.etcd_restore.as_ref().map(|_| "EtcdRestore"),
        ];
        kinds.into_iter().flatten().exactly_one().ok()
    }

    /// Whether creating the operation requires the RBAC verb `override`.
    pub fn is_privileged(&self) -> bool {
        let node = self.node.as_ref();
        node.is_some_and(|node| node.action == NodeAction::Reset || node.is_override())
            || self.upgrade.is_some()
            || self.rollback.is_some()
    }
}

impl OperationPhase {
    /// Whether the phase is final.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Complete | Self::Failed | Self::Canceled)
    }
}

impl TalosOperation {
    /// The current phase.
    pub fn phase(&self) -> OperationPhase {
        let phase = self.status.as_ref().and_then(|status| status.phase);
        phase.unwrap_or_default()
    }

    /// The request for the first unfinished machine. A rollout may have others in flight.
    pub fn current(&self) -> Option<NodeOperation> {
        if self.spec.reboot.is_none() {
            return self.spec.node.clone();
        }
        let machines = &self.status.as_ref()?.machines;
        let next = machines.iter().find(|machine| !machine.phase.is_over())?;
        let mode = self.spec.reboot.as_ref()?.mode;
        Some(NodeOperation::new(&next.name, NodeAction::Reboot, mode))
    }

    /// Whether the agent created the operation.
    pub fn is_automatic(&self) -> bool {
        self.annotation(crate::names::AUTOMATIC).is_some()
    }

    /// The user who created the operation, or [`AUTOMATIC_USER`](crate::names::AUTOMATIC_USER).
    pub fn requested_by(&self) -> Option<&str> {
        let admission = self.status.as_ref().and_then(|s| s.admission.as_ref());
        let user = admission.map(|admission| admission.requested_by.as_str());
        user.or(self.is_automatic().then_some(crate::names::AUTOMATIC_USER))
    }

    /// Whether a user asked the rollout to continue without `machine`.
    pub fn skips(&self, machine: &str) -> bool {
        // The admission policy parses the list in the same way.
        let list = self.annotation(crate::names::SKIP);
        list.is_some_and(|list| list.split(',').any(|name| name.trim() == machine))
    }

    /// The value of `status.machines`.
    pub fn entries(&self) -> &[OperationMachine] {
        self.status.as_ref().map_or(&[], |s| &s.machines)
    }

    /// The progress of one machine.
    pub fn entry(&self, machine: &str) -> Option<&OperationMachine> {
        self.entries().iter().find(|entry| entry.name == machine)
    }

    /// The value of an annotation.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        let annotations = self.metadata.annotations.as_ref()?;
        annotations.get(key).map(String::as_str)
    }

    /// Whether the object is being deleted.
    pub fn is_being_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn node(extra: &Value) -> NodeOperation {
        let mut value = json!({"machineRef": {"name": "m1"}, "action": "Reboot"});
        for (key, field) in extra.as_object().expect("a map") {
            value[key] = field.clone();
        }
        serde_json::from_value(value).expect("a node operation")
    }

    #[test]
    fn presence_of_a_deprecated_reason_requests_override() {
        assert!(!node(&json!({})).is_override());
        assert!(!node(&json!({"override": false})).is_override());
        assert!(node(&json!({"override": true})).is_override());
        for field in ["overrideReason", "breakGlassReason"] {
            assert!(node(&json!({field: "disk full"})).is_override(), "{field}");
            assert!(
                node(&json!({field: ""})).is_override(),
                "{field} is there, empty"
            );
            assert!(
                node(&json!({field: "x", "override": false})).is_override(),
                "{field} beside override: false"
            );
        }
    }

    #[test]
    fn spec_must_set_exactly_one_operation() {
        let spec = |extra: Value| -> TalosOperationSpec {
            let mut value = json!({"clusterRef": {"name": "demo"}});
            for (key, field) in extra.as_object().expect("a map") {
                value[key] = field.clone();
            }
            serde_json::from_value(value).expect("a spec")
        };
        let reset = json!({"machineRef": {"name": "m1"}, "action": "Reset"});
        assert_eq!(spec(json!({"node": reset})).operation(), Some("Reset"));
        let upgrade = json!({"image": "x:v1"});
        assert_eq!(
            spec(json!({"upgrade": upgrade})).operation(),
            Some("Upgrade")
        );
        assert_eq!(spec(json!({})).operation(), None);
        let both = json!({"node": reset, "upgrade": upgrade});
        assert_eq!(spec(both).operation(), None);
    }
}
