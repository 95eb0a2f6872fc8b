//! The TalosMachine resource: one machine, its identity and the progress of work on it.

mod configuration;
mod drain;
mod removal;

use derive_more::Display;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub use self::configuration::{
    BootChange, BootFailure, ConfigurationEntry, EntryState, PreviousValue,
};
pub use self::drain::{BudgetStatus, DrainPodStatus, DrainStatus};
pub use self::removal::{RemovalStatus, RemovalStepStatus};
use crate::common::{Condition, ConditionStatus, DrainOptions};
use crate::conditions::{
    CONFIG_APPLIED, CONTROL_PLANE_READY, IntentStep, MachineReadyReason, READY, RemovalStep,
};
use crate::names;

/// The role of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema, Display)]
#[serde(rename_all = "lowercase")]
pub enum MachineRole {
    /// Runs etcd and the control plane.
    #[display("control plane")]
    ControlPlane,
    /// Runs workloads.
    #[display("worker")]
    Worker,
}

impl MachineRole {
    /// The value of `spec.role`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ControlPlane => "controlplane",
            Self::Worker => "worker",
        }
    }
}

/// A reference to a TalosCluster in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterReference {
    /// The name of a TalosCluster in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// The desired state of the machine.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ichor.maesh.dev",
    version = "v1alpha1",
    kind = "TalosMachine",
    plural = "talosmachines",
    singular = "talosmachine",
    shortname = "tm",
    category = "ichor",
    namespaced,
    status = "TalosMachineStatus",
    doc = "A TalosMachine is one Talos Linux machine in a TalosCluster. Deleting an approved TalosMachine drains its Node, removes its etcd member and wipes its system partitions.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name"
    ),
    printcolumn(name = "Role", type_ = "string", json_path = ".spec.role"),
    printcolumn(name = "Approved", type_ = "boolean", json_path = ".spec.approved"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].status"
    ),
    printcolumn(
        name = "Removal",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Removal')].reason"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Address",
        type_ = "string",
        json_path = ".spec.address",
        priority = 1
    ),
    printcolumn(
        name = "Node",
        type_ = "string",
        json_path = ".status.identity.nodeName",
        priority = 1
    ),
    printcolumn(
        name = "Member",
        type_ = "string",
        json_path = ".status.identity.etcdMemberID",
        priority = 1
    ),
    printcolumn(
        name = "Talos",
        type_ = "string",
        json_path = ".status.talosVersion",
        priority = 1
    ),
    printcolumn(
        name = "Kubernetes",
        type_ = "string",
        json_path = ".status.kubernetesVersion",
        priority = 1
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].reason",
        priority = 1
    ),
    selectable = ".spec.role",
    selectable = ".spec.clusterRef.name",
    selectable = ".status.identity.hardwareUUID",
    selectable = ".status.identity.nodeID",
    selectable = ".status.identity.nodeUID",
    selectable = ".status.identity.etcdMemberID"
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = ("!(self.approved && self.rejected)", "approved and rejected cannot both be true"))]
#[x_kube(validation = ("!(oldSelf.role == 'controlplane' && oldSelf.approved && !self.approved)", "approved cannot be unset on a control plane: to remove the machine from etcd safely, run kubectl ichor remove"))]
pub struct TalosMachineSpec {
    /// The TalosCluster that this machine belongs to. Immutable.
    #[x_kube(validation = ("self.name == oldSelf.name", "clusterRef is immutable: delete this TalosMachine and create one for the other cluster"))]
    pub cluster_ref: ClusterReference,
    /// The role of the machine. Immutable.
    #[x_kube(validation = ("self == oldSelf", "role is immutable: delete this TalosMachine and create one with the other role"))]
    pub role: MachineRole,
    /// Whether the machine is approved for the cluster. Ichor does not change a machine that was never approved.
    #[serde(default)]
    pub approved: bool,
    /// Whether an administrator has rejected the machine.
    #[serde(default)]
    pub rejected: bool,
    /// The IP address or host name of this machine's Talos API, with an optional port (default 50000). Do not use a shared address such as a VIP. The address can be changed at any time, because the agent verifies the machine's identity before each step.
    #[schemars(
        length(min = 1, max = 260),
        regex(
            pattern = ADDRESS_PATTERN
        )
    )]
    pub address: String,
    /// The name of the machine's Node, which is also the host name that a joining machine receives. Defaults to the name that Talos reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$")
    )]
    pub node_name: Option<String>,
    /// Allows the agent to send the configuration, including the cluster's keys, to this machine in maintenance mode. The value is the machine's certificate fingerprint, which `kubectl ichor approve` sets. `Any` trusts whichever machine responds at the address, if this machine has never run in the cluster. Setting this field requires the RBAC verb `approve`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(Any|[A-Za-z0-9+/]{43}=)$"))]
    pub join: Option<String>,
    /// Allows the agent to remove this etcd member before the machine joins, for example after its boot disk was replaced. The value must equal `status.identity.etcdMemberID`, so it has no effect after the join. `kubectl ichor approve --replace-member` sets it. Setting this field requires the RBAC verb `approve`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9a-f]{16}$"))]
    pub replace_member: Option<String>,
    /// Drain options for this machine. Each field overrides the same field of the TalosCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<DrainOptions>,
}

/// The identifiers that the agent verifies before it acts on the machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MachineIdentity {
    /// The machine's SMBIOS UUID. Absent if the firmware reports none or only zeros. Only the annotation `ichor.maesh.dev/accept-hardware` can change a recorded UUID.
    #[serde(
        default,
        rename = "hardwareUUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub hardware_uuid: Option<String>,
    /// The Talos node identity, which changes when the machine is wiped.
    #[serde(default, rename = "nodeID", skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// The ID of the machine's etcd member, as 16 hex digits.
    #[serde(
        default,
        rename = "etcdMemberID",
        skip_serializing_if = "Option::is_none"
    )]
    pub etcd_member_id: Option<String>,
    /// Deprecated: never set, because Talos does not report the etcd cluster ID.
    #[serde(
        default,
        rename = "etcdClusterID",
        skip_serializing_if = "Option::is_none"
    )]
    pub etcd_cluster_id: Option<String>,
    /// The name of the machine's etcd member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_member_name: Option<String>,
    /// The peer URLs of the machine's etcd member.
    #[serde(
        default,
        rename = "etcdPeerURLs",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub etcd_peer_urls: Vec<String>,
    /// A value of the annotation `ichor.maesh.dev/etcd-member-id` that is ignored, because the machine has since rejoined etcd with a new ID.
    #[serde(
        default,
        rename = "supersededMemberID",
        skip_serializing_if = "Option::is_none"
    )]
    pub superseded_member_id: Option<String>,
    /// The UID of the machine's Node.
    #[serde(default, rename = "nodeUID", skip_serializing_if = "Option::is_none")]
    pub node_uid: Option<String>,
    /// The name of the machine's Node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_name: Option<String>,
    /// Earlier names of the machine's Node. Volumes that are pinned to them count as local to the machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_node_names: Vec<String>,
    /// The last address at which the machine accepted the cluster's Talos credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The machine type that Talos reports: `controlplane`, `worker` or `init`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_type: Option<String>,
    /// The UID of the TalosCluster that adopted the machine.
    #[serde(
        default,
        rename = "clusterUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub cluster_uid: Option<String>,
    /// The TalosOperation that last reset the machine. `spec.join: Any` does not apply to such a machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset_by: Option<String>,
}

/// The valid values of `spec.address`.
pub const ADDRESS_PATTERN: &str = r"^(\[[0-9A-Fa-f:.]+\](:[0-9]{1,5})?|[0-9A-Fa-f:]*:[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*|[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?(:[0-9]{1,5})?)$";

/// A configuration trial.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TrialStatus {
    /// The boot in which the trial began.
    #[serde(rename = "bootID")]
    pub boot_id: String,
    /// When the trial began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// How often the trial was repeated because something other than the change ended it, such as a power failure. The limit is 3.
    #[serde(default)]
    pub retries: i32,
    /// Whether the machine runs its previous configuration, and the trial waits to be repeated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waiting: bool,
    /// Whether the machine rebooted or another control plane failed during the trial, or the agent missed the start of the trial and then found the machine healthy. If such a trial is reverted, it is repeated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disturbed: bool,
    /// Whether none of the machine's name servers responded before the trial. Their silence then does not revert a change of other network settings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub name_servers_silent: bool,
}

/// One run of the agent's container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Sender {
    /// The namespace of the agent's pod.
    pub namespace: String,
    /// The name of the agent's pod.
    pub pod: String,
    /// The ID of the container. Once the pod reports another ID, the call can no longer be sent. Absent if the pod had not reported the ID yet.
    #[serde(
        rename = "containerID",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub container_id: Option<String>,
}

/// An irreversible Talos API call whose result is not known yet. The agent records the call before sending it, so that it can recover after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Intent {
    /// The call, such as `LeaveEtcd`, `RemoveMember` or `Reset`.
    pub step: String,
    /// The kind, name, UID and purpose of the operation that makes the call.
    pub operation: String,
    /// The UID of the agent pod that sends the call, or `handed-over` once that pod can no longer send it.
    pub instance: String,
    /// When the call times out, by the sender's clock. For information only.
    pub deadline: Time,
    /// The call's timeout in seconds. An agent that takes over measures the timeout on its own clock.
    #[serde(default)]
    pub deadline_seconds: i64,
    /// The Talos node identity of the target machine.
    #[serde(default, rename = "nodeID", skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// The boot ID of the target machine.
    #[serde(default, rename = "bootID", skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// The SMBIOS UUID of the target machine.
    #[serde(
        default,
        rename = "hardwareUUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub hardware_uuid: Option<String>,
    /// The ID of the etcd member to remove, as 16 hex digits.
    #[serde(default, rename = "memberID", skip_serializing_if = "Option::is_none")]
    pub member_id: Option<String>,
    /// The UID of the cluster lock's Lease when the call was recorded.
    #[serde(default, rename = "leaseUID", skip_serializing_if = "Option::is_none")]
    pub lease_uid: Option<String>,
    /// The Lease's `leaseTransitions` when the call was recorded. With `leaseUID`, this forms the fencing token.
    #[serde(default)]
    pub lease_transitions: i64,
    /// The partitions that the reset wipes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wipe: Vec<String>,
    /// Whether the machine reboots after the reset instead of powering off.
    #[serde(default)]
    pub reboot: bool,
    /// Whether the agent observed the reset stopping the machine's services, which immediately precedes the wipe.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub services_stopped: bool,
    /// The agent container that makes the call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sender: Option<Sender>,
}

impl Intent {
    /// The call that [`step`](Self::step) names.
    pub fn call(&self) -> IntentStep {
        IntentStep::parse(&self.step).unwrap_or(IntentStep::Unknown)
    }
}

/// Unverified information from the machine at `spec.address`. Set only while that machine is in maintenance mode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceStatus {
    /// The certificate fingerprint, which the machine also prints on its console. The fingerprint changes at each boot, and when the address, host name or clock changes.
    pub fingerprint: String,
    /// The SMBIOS UUID that the machine reports.
    #[serde(
        default,
        rename = "hardwareUUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub hardware_uuid: Option<String>,
    /// The path, size and model of each disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<String>,
}

/// The observed state of the machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TalosMachineStatus {
    /// The conditions `Ready`, `NodeReady`, `ControlPlaneReady`, `Schedulable`, `Joined`, `Joining`, `ConfigApplied`, `ConfigBlocked`, `TrialUnhealthy` and `Removal`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// The `metadata.generation` that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The identifiers that the agent verifies before it acts on the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<MachineIdentity>,
    /// An irreversible Talos API call whose result is not known yet. The agent records the call before sending it, so that it can recover after a crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intent: Option<Intent>,
    /// Unverified information from the machine at `spec.address`. Set only while that machine is in maintenance mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<MaintenanceStatus>,
    /// The configuration entries that TalosConfigPatches manage on this machine, with their previous values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub configuration: Vec<ConfigurationEntry>,
    /// Boot-time changes that are not staged on this machine yet. They are staged once another machine of the same role has booted healthy with them, or as part of a reboot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending_boot_changes: Vec<BootChange>,
    /// Applied changes, such as a trusted certificate, that reach the image pulls of pods only after a reboot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaiting_boot: Option<Box<crate::config_record::AwaitingBoot>>,
    /// Configuration changes that are not applied to this machine, each with its reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_changes: Vec<crate::config_record::HeldChange>,
    /// Adopted values that stayed on the machine when their patch was deleted or retargeted. A later patch with `spec.adopt` replaces them if it sets the same entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_behind: Vec<crate::config_record::LeftBehind>,
    /// The last boot-time change that left this machine unhealthy. No machine receives the change again until you run `kubectl ichor resume MACHINE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_failure: Option<BootFailure>,
    /// The address of the machine's Node, if the machine responds there and not at `spec.address`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found_at: Option<String>,
    /// The hardware UUID of the machine that responds at `spec.address`, if that is not the recorded UUID.
    #[serde(
        default,
        rename = "unexpectedHardwareUUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub unexpected_hardware_uuid: Option<String>,
    /// The user volumes that a wipe of the system partitions would destroy. Absent until the agent has read the machine configuration. A volume that was added with `talosctl` appears after the next boot, but the check before a wipe always finds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wiped_volumes: Option<Vec<crate::volume::WipedVolume>>,
    /// The directories with files that a wipe would erase, other than those of Talos and Kubernetes. The agent looks for them every five minutes, and before a wipe. `kubectl ichor plan remove` reads this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directories: Option<Vec<String>>,
    /// Whether the API server of this control plane is ready. Absent if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_server_ready: Option<bool>,
    /// The API server of this control plane. Absent if the talosconfig lacks the role `os:admin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_server: Option<crate::api_server::ApiServerStatus>,
    /// The handover of a virtual IP, until the machine has its original configuration again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Box<crate::api_server::Handover>>,
    /// Set while extension services keep the machine in the Talos stage `booting`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_wait: Option<crate::recovery::BootWait>,
    /// The state of the machine before its last reboot, upgrade or configuration change. Removed after five minutes without a loss, except that its workloads stay until the rollout ends, and its changed settings until the next healthy boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Box<crate::recovery::Recovery>>,
    /// The last join that Ichor ran on the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_join: Option<Box<crate::history::JoinRecord>>,
    /// The check that blocks the machine's next configuration change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration_obstacle: Option<Box<crate::obstacle::Obstacle>>,
    /// An encrypted copy of a configuration that another client wrote while the agent was applying a change. The agent restores that configuration and clears this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overwritten_configuration: Option<String>,
    /// The progress of the machine's removal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal: Option<RemovalStatus>,
    /// The progress of the Node's drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<DrainStatus>,
    /// The Talos version that the machine reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub talos_version: Option<String>,
    /// The platform that Talos reports, such as `metal`, `aws` or `container`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<String>,
    /// Whether a removal powers the machine off after wiping it, because its platform or kernel command line could configure it again at the next boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub powers_off_after_reset: Option<bool>,
    /// The kubelet version that the machine's Node reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes_version: Option<String>,
    /// The version of the API server on this control plane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_server_version: Option<String>,
    /// The Talos version that the machine ran before the current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_talos_version: Option<String>,
    /// What the machine reports about its running system. Upgrades derive its installer image from this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installer: Option<crate::upgrade::InstallerFacts>,
    /// Whether the machine could join the cluster, after a wipe if it is running. Set only while the annotation `ichor.maesh.dev/check-rejoin` requests the check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejoin_check: Option<RejoinCheck>,
    /// The reset for which the agent removes this machine. The TalosMachine is recreated afterward.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset: Option<ResetRequest>,
    /// The last Talos upgrade or rollback that Ichor started on this machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installation: Option<crate::installation::Installation>,
    /// The machine's last configuration trial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<TrialStatus>,
}

/// The result of checking the join configuration against a machine before its wipe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RejoinCheck {
    /// The annotation value that requested this check. The agent checks once for each value.
    pub token: String,
    /// Whether a join configuration exists and fits the machine.
    pub passed: bool,
    /// Why the check failed, and how to fix the cause. After a pass, what was not checked.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl TalosMachineStatus {
    /// The only part of the removal status that may exist before a removal begins: who waived the
    /// last-worker rule. `None` if it was not waived.
    pub fn waiver(&self) -> Option<RemovalStatus> {
        let waived = self.removal.as_ref()?.last_worker_waived_by.clone()?;
        Some(RemovalStatus {
            last_worker_waived_by: Some(waived),
            ..RemovalStatus::default()
        })
    }
}

/// The reset for which the agent removes this machine. The TalosMachine is recreated afterward.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ResetRequest {
    /// The name of the TalosOperation.
    pub operation: String,
    /// The authenticated user who created the operation.
    pub requested_by: String,
}

impl TalosMachine {
    /// The keys of the join Secret that can hold the machine's configuration. The first that exists
    /// is used, and the last is that of the role.
    pub fn join_secret_keys(&self) -> [String; 3] {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        [
            format!("{name}.yaml"),
            format!("{}-{name}.yaml", self.spec.cluster_ref.name),
            format!("{}.yaml", self.spec.role.as_str()),
        ]
    }

    /// The token of a failed configuration trial. The annotation `resume` with this value repeats the trial.
    pub fn failed_trial(&self) -> Option<String> {
        let applied = self.condition(crate::conditions::CONFIG_APPLIED)?;
        let mut entries = self.status.as_ref()?.configuration.iter();
        let has_failed = entries.any(|entry| entry.state == EntryState::Failed);
        has_failed.then(|| format!("trial-{}", applied.last_transition_time.0.as_second()))
    }

    /// Whether a reverted trial waits to be repeated. The repetition starts like a new change.
    pub fn awaits_trial(&self) -> bool {
        let trial = self
            .status
            .as_ref()
            .and_then(|status| status.trial.as_ref());
        trial.is_some_and(|trial| trial.waiting)
    }

    /// The reset for which the agent removes this machine.
    pub fn reset(&self) -> Option<&ResetRequest> {
        self.status.as_ref()?.reset.as_ref()
    }

    /// Whether the object is being deleted.
    pub fn is_being_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Whether it carries Ichor's finalizer.
    pub fn has_finalizer(&self) -> bool {
        let mut finalizers = self.finalizers().iter();
        finalizers.any(|f| f == names::MACHINE_FINALIZER)
    }

    /// The finalizers of other controllers that keep the deleted object after Ichor has finished.
    pub fn kept_by_others(&self) -> Option<&[String]> {
        let finalizers = self.metadata.finalizers.as_deref().unwrap_or_default();
        let others = self.is_being_deleted() && !self.has_finalizer() && !finalizers.is_empty();
        others.then_some(finalizers)
    }

    /// Whether some of its configuration takes effect only with its next boot.
    pub fn waits_for_boot(&self) -> bool {
        let status = self.status.as_ref();
        let mut entries = status.into_iter().flat_map(|s| &s.configuration);
        let is_staged = |entry: &ConfigurationEntry| match entry.state {
            EntryState::Staged => true,
            EntryState::Sending | EntryState::TakenBack => entry.boot_id.is_some(),
            _ => false,
        };
        entries.any(is_staged)
            || !self.pending_boot_changes().is_empty()
            || self.awaiting_boot().is_some()
    }

    /// The applied changes that are complete only after the next boot.
    pub fn awaiting_boot(&self) -> Option<&crate::config_record::AwaitingBoot> {
        self.status.as_ref()?.awaiting_boot.as_deref()
    }

    /// The boot-time changes that are not staged yet.
    pub fn pending_boot_changes(&self) -> &[BootChange] {
        let status = self.status.as_ref();
        status.map_or(&[], |status| &status.pending_boot_changes)
    }

    /// The last boot-time change that left the machine unhealthy.
    pub fn boot_failure(&self) -> Option<&BootFailure> {
        self.status.as_ref()?.boot_failure.as_ref()
    }

    /// A token for the conflicting values and the time the conflict began. `None` without a
    /// conflict.
    pub fn conflict(&self) -> Option<String> {
        let entries = &self.status.as_ref()?.configuration;
        let theirs = entries
            .iter()
            .filter(|own| own.state == EntryState::Conflict);
        let theirs: Vec<_> = theirs.map(|own| (&own.map, &own.key, &own.found)).collect();
        let since = &self.condition(CONFIG_APPLIED)?.last_transition_time;
        let digest = Sha256::digest(format!("{since:?} {theirs:?}"));
        let number = u64::from_be_bytes(*digest.first_chunk()?);
        (!theirs.is_empty()).then(|| names::format_etcd_id(number))
    }

    /// The result of the rejoin check that `token` requested, once the agent has written it.
    pub fn rejoin_check(&self, token: &str) -> Option<&RejoinCheck> {
        let check = self.status.as_ref()?.rejoin_check.as_ref();
        check.filter(|check| check.token == token)
    }

    /// Whether it is a control plane.
    pub fn is_control_plane(&self) -> bool {
        self.spec.role == MachineRole::ControlPlane
    }

    /// The value of an annotation.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations().get(key).map(String::as_str)
    }

    /// Whether an annotation is `"true"`.
    pub fn consents(&self, key: &str) -> bool {
        self.annotation(key) == Some("true")
    }

    /// The recorded identity, or an empty one.
    pub fn identity(&self) -> MachineIdentity {
        self.status
            .as_ref()
            .and_then(|s| s.identity.clone())
            .unwrap_or_default()
    }

    /// The status of the drain in progress. `None` before it starts and after it finishes, when the
    /// counts no longer describe the Node.
    pub fn drain_under_way(&self) -> Option<&DrainStatus> {
        self.status
            .as_ref()?
            .drain
            .as_ref()
            .filter(|_| !self.is_drained())
    }

    /// Whether the removal's drain is finished.
    pub fn is_drained(&self) -> bool {
        self.has_finished(RemovalStep::Drain)
    }

    /// Whether `step` of the removal is done.
    pub fn has_finished(&self, step: RemovalStep) -> bool {
        self.removal().is_some_and(|removal| {
            let mut steps = removal.steps.iter();
            steps.any(|s| s.name == step.as_str() && s.finished_at.is_some())
        })
    }

    /// Whether the machine has left etcd or finished its reset step. From then on, the removal
    /// cannot be refused or canceled.
    pub fn is_past_leave(&self) -> bool {
        self.has_finished(RemovalStep::LeaveEtcd) || self.has_finished(RemovalStep::Reset)
    }

    /// Whether the removal can no longer be canceled: it [is past its leave](Self::is_past_leave),
    /// or has an unsettled intent to leave or reset. An intent that was withdrawn, because the call
    /// was not sent or had no effect, does not count.
    pub fn is_past_return(&self) -> bool {
        self.intent().is_some_and(|i| i.call().is_removal()) || self.is_past_leave()
    }

    /// The Talos call whose result is not known yet, if there is one.
    pub fn intent(&self) -> Option<&Intent> {
        self.status.as_ref()?.intent.as_ref()
    }

    /// The `ControlPlaneReady` condition, if it is False or Unknown.
    pub fn unready_control_plane(&self) -> Option<&Condition> {
        self.condition(CONTROL_PLANE_READY)
            .filter(|condition| condition.status != ConditionStatus::True)
    }

    /// The value of `status.foundAt`, unless `spec.address` has been corrected.
    pub fn found_at(&self) -> Option<&str> {
        self.status
            .as_ref()?
            .found_at
            .as_deref()
            .filter(|at| *at != self.spec.address)
    }

    /// Whether the machine of `other` responds at this machine's address.
    pub fn is_displaced_by(&self, other: &Self) -> bool {
        let seen = self
            .status
            .as_ref()
            .and_then(|s| s.unexpected_hardware_uuid.as_ref());
        seen.is_some() && seen == other.identity().hardware_uuid.as_ref()
    }

    /// Whether the condition of `type_` is True.
    pub fn is(&self, type_: &str) -> bool {
        self.condition(type_).map(|c| c.status) == Some(ConditionStatus::True)
    }

    /// The reason of the `Ready` condition.
    pub fn ready_reason(&self) -> Option<MachineReadyReason> {
        MachineReadyReason::of(self.condition(READY)?.reason)
    }

    /// The value of `status.maintenance`.
    pub fn maintenance(&self) -> Option<&MaintenanceStatus> {
        self.status.as_ref()?.maintenance.as_ref()
    }

    /// The value of `status.removal`.
    pub fn removal(&self) -> Option<&RemovalStatus> {
        self.status.as_ref()?.removal.as_ref()
    }

    /// The value of `status.talosVersion`.
    pub fn talos_version(&self) -> Option<&str> {
        self.status.as_ref()?.talos_version.as_deref()
    }

    /// The value of `status.heldChanges`. They do not delay the machine's other changes.
    pub fn held_changes(&self) -> &[crate::config_record::HeldChange] {
        self.status.as_ref().map_or(&[], |s| &s.held_changes)
    }

    /// The condition of `type_`.
    pub fn condition(&self, type_: &str) -> Option<&Condition> {
        crate::common::find_condition(&self.status.as_ref()?.conditions, type_)
    }
}
