//! TalosMachine: one machine, and what the agent knows and does about it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::common::{Condition, ConditionStatus, DrainOptions};
use crate::conditions::{CONFIG_APPLIED, CONTROL_PLANE_READY, RemovalStep};
use crate::names;

/// What a machine is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MachineRole {
    /// Runs etcd and the control plane.
    ControlPlane,
    /// Runs workloads.
    Worker,
}

impl MachineRole {
    /// The word as it stands in `spec.role`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ControlPlane => "controlplane",
            Self::Worker => "worker",
        }
    }
}

impl std::fmt::Display for MachineRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::ControlPlane => "control plane",
            Self::Worker => "worker",
        })
    }
}

/// Names the TalosCluster of a machine, in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterReference {
    /// Name of the TalosCluster, in this object's namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// A machine running Talos Linux, as a person declares it.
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
    doc = "A machine running Talos Linux that belongs to a TalosCluster. Deleting an approved one drains it, takes it out of etcd, wipes it and confirms that, in this order and under the cluster's lock.",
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
#[x_kube(validation = ("!(self.approved && self.rejected)", "a machine is approved or rejected, not both"))]
#[x_kube(validation = ("!(oldSelf.role == 'controlplane' && oldSelf.approved && !self.approved)", "the approval of a control plane is not taken back: delete the TalosMachine instead, so that it leaves etcd in order"))]
pub struct TalosMachineSpec {
    /// The TalosCluster that this machine belongs to. It never changes.
    #[x_kube(validation = ("self.name == oldSelf.name", "clusterRef is immutable: delete this TalosMachine and create one for the other cluster"))]
    pub cluster_ref: ClusterReference,
    /// `controlplane` or `worker`. It never changes.
    #[x_kube(validation = ("self == oldSelf", "role is immutable: delete this TalosMachine and create one with the other role"))]
    pub role: MachineRole,
    /// Whether a person has accepted this machine into the cluster. Ichor does nothing to a machine that is not approved.
    #[serde(default)]
    pub approved: bool,
    /// Whether a person has turned this machine down.
    #[serde(default)]
    pub rejected: bool,
    /// Where its Talos API answers, and no other machine's: an IP address or a host name, with a port where it is not 50000. It may be corrected at any time: every step compares identities.
    #[schemars(
        length(min = 1, max = 260),
        regex(
            pattern = r"^(\[[0-9A-Fa-f:.]+\](:[0-9]{1,5})?|[0-9A-Fa-f:]*:[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*|[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?(:[0-9]{1,5})?)$"
        )
    )]
    pub address: String,
    /// Name of its Kubernetes Node. Without it, the name that Talos reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$")
    )]
    pub node_name: Option<String>,
    /// Has the agent give this machine, while it is in maintenance mode, its configuration, and with it the cluster's keys: the fingerprint of the certificate that it shows there (`kubectl ichor approve` writes it), or `Any` for whoever answers at the address, as long as the machine has never run in the cluster. Setting it takes the verb `approve` on this machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(Any|[A-Za-z0-9+/]{43}=)$"))]
    pub join: Option<String>,
    /// How its Node is drained, where it differs from the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<DrainOptions>,
}

/// What tells this machine from every other one. Recorded by the agent; the hardware
/// UUID once, the rest following it while no removal runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MachineIdentity {
    /// SMBIOS UUID of the machine; none where its firmware gives none, or only zeros. Never overwritten, except by annotation `ichor.maesh.dev/accept-hardware`.
    #[serde(
        default,
        rename = "hardwareUUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub hardware_uuid: Option<String>,
    /// Talos' node identity; it lies on STATE and is new after a wipe.
    #[serde(default, rename = "nodeID", skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// ID of its etcd member, 16 hex digits.
    #[serde(
        default,
        rename = "etcdMemberID",
        skip_serializing_if = "Option::is_none"
    )]
    pub etcd_member_id: Option<String>,
    /// Name of its etcd member: the host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_member_name: Option<String>,
    /// Peer URLs of its etcd member.
    #[serde(
        default,
        rename = "etcdPeerURLs",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub etcd_peer_urls: Vec<String>,
    /// A member ID that annotation `ichor.maesh.dev/etcd-member-id` still names and that counts no more: the machine joined etcd again under another one since.
    #[serde(
        default,
        rename = "supersededMemberID",
        skip_serializing_if = "Option::is_none"
    )]
    pub superseded_member_id: Option<String>,
    /// UID of its Kubernetes Node.
    #[serde(default, rename = "nodeUID", skip_serializing_if = "Option::is_none")]
    pub node_uid: Option<String>,
    /// Name of its Kubernetes Node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_name: Option<String>,
    /// `spec.address` when it last answered there with the cluster's keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Machine type that Talos reports: `controlplane`, `worker`, `init`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_type: Option<String>,
    /// UID of the TalosCluster that it was adopted into.
    #[serde(
        default,
        rename = "clusterUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub cluster_uid: Option<String>,
}

/// An irreversible call that is about to be sent, or was sent and is not settled. Written before the call, taken away when its outcome is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Intent {
    /// The call: `LeaveEtcd`, `RemoveMember`, `Reset`, …
    pub step: String,
    /// The operation that it belongs to: kind, name, UID and purpose.
    pub operation: String,
    /// The agent instance that sends it: its pod's UID.
    pub instance: String,
    /// When the call ends at the latest, on the sender's wall clock; for people.
    pub deadline: Time,
    /// How long the call may take, in seconds: waits count from here on the judge's own clock.
    #[serde(default)]
    pub deadline_seconds: i64,
    /// Talos node identity that the call is meant for.
    #[serde(default, rename = "nodeID", skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// Boot that the call is meant for.
    #[serde(default, rename = "bootID", skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// Machine that the call is meant for.
    #[serde(
        default,
        rename = "hardwareUUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub hardware_uuid: Option<String>,
    /// etcd member that the call removes, 16 hex digits.
    #[serde(default, rename = "memberID", skip_serializing_if = "Option::is_none")]
    pub member_id: Option<String>,
    /// UID of the Lease under which it was written.
    #[serde(default, rename = "leaseUID", skip_serializing_if = "Option::is_none")]
    pub lease_uid: Option<String>,
    /// `leaseTransitions` under which it was written: with the UID, the fencing token.
    #[serde(default)]
    pub lease_transitions: i64,
    /// Partitions that a reset wipes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wipe: Vec<String>,
    /// Whether a reset reboots the machine afterwards.
    #[serde(default)]
    pub reboot: bool,
    /// Whether a reset was seen to stop the machine's services: the wipe comes right after that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub services_stopped: bool,
}

/// One step of a removal with its times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemovalStepStatus {
    /// Name of the step: Lock, Check, Drain, LeaveEtcd, Reset, Confirm, Finish.
    pub name: String,
    /// When it first began.
    pub started_at: Time,
    /// When it was done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
}

/// How far the removal of this machine has come.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemovalStatus {
    /// The step that the removal is in: Lock, Check, Drain, LeaveEtcd, Reset, Confirm, Finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// Every step so far, with its times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["name".into()]))]
    pub steps: Vec<RemovalStepStatus>,
    /// Partitions that the reset was told to wipe.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wiped: Vec<String>,
    /// Whether the machine was seen in maintenance mode after the reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<bool>,
    /// Boot in which it left etcd; on another one it joins again by itself.
    #[serde(
        default,
        rename = "leaveBootID",
        skip_serializing_if = "Option::is_none"
    )]
    pub leave_boot_id: Option<String>,
    /// ID of the member that left, 16 hex digits.
    #[serde(
        default,
        rename = "leftMemberID",
        skip_serializing_if = "Option::is_none"
    )]
    pub left_member_id: Option<String>,
    /// Set where a leave was tried and did not happen: it is repeated by member ID, through a survivor.
    #[serde(
        default,
        rename = "leaveByID",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub leave_by_id: bool,
    /// Set where the machine was let go without being wiped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_wiped: bool,
    /// When the machine counts as dead if it stays silent: a removal that waits for that goes on by itself then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_at: Option<Time>,
    /// Set while the removal is held for a person: the token that annotation `ichor.maesh.dev/continue-removal` must equal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
    /// Who waived the last-worker rule with the verb `override`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_worker_waived_by: Option<String>,
    /// Who deleted the TalosMachine, as the API server knows them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
}

/// A PodDisruptionBudget that keeps a pod where it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BudgetStatus {
    /// Its name, in the pod's namespace.
    pub name: String,
    /// Disruptions it allows now.
    #[serde(default)]
    pub allowed: i32,
    /// Healthy pods it counts now.
    #[serde(default)]
    pub current: i32,
    /// Healthy pods it asks for.
    #[serde(default)]
    pub desired: i32,
}

/// A pod that is left on a Node that is being drained, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainPodStatus {
    /// Namespace of the pod.
    pub namespace: String,
    /// Name of the pod.
    pub name: String,
    /// Since when it has been waited for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Why it is left: `Budget`, `Terminating`, `Finalizer`, `Unmanaged`, `EmptyDir`, `Throttled`, `Error`, …
    pub reason: String,
    /// The budget that blocks its eviction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<BudgetStatus>,
    /// The same for a person.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// How far the drain of this machine's Node has come.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainStatus {
    /// Pods that had to go when the drain began.
    #[serde(default)]
    pub total: i32,
    /// Pods that are gone.
    #[serde(default)]
    pub evicted: i32,
    /// Pods that are left.
    #[serde(default)]
    pub remaining: i32,
    /// When the drain began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When the last pass was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_pass_at: Option<Time>,
    /// The first 20 of those left, by namespace and name, and why each is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<DrainPodStatus>,
}

/// A machine in maintenance mode, as it shows itself to anybody.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceStatus {
    /// Fingerprint of its certificate, as it stands on the machine's console. It makes a new one at each boot, and when its address, host name or clock change.
    pub fingerprint: String,
    /// SMBIOS UUID that it tells.
    #[serde(
        default,
        rename = "hardwareUUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub hardware_uuid: Option<String>,
    /// Its disks: path, size and model.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<String>,
}

/// What the agent has seen and done.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TalosMachineStatus {
    /// `Ready`, `Joined`, `Joining`, `Removal`, `ConfigApplied`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// The `metadata.generation` that this status was written for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// What tells this machine from every other one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<MachineIdentity>,
    /// An irreversible call that is about to be sent, or was sent and is not settled yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intent: Option<Intent>,
    /// Who waits at its address for a configuration; only while the machine is in maintenance mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<MaintenanceStatus>,
    /// What TalosConfigPatches have set in the machine's configuration. All else in there is not theirs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub configuration: Vec<ConfigurationEntry>,
    /// How far the removal has come: the step it is in and the times of each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal: Option<RemovalStatus>,
    /// How far the drain has come: totals, and the first pods that are left with the reason for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<DrainStatus>,
    /// Talos version that the machine reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub talos_version: Option<String>,
    /// Platform that Talos reports, such as `metal`, `aws` or `container`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<String>,
    /// Kubernetes version that its Node reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes_version: Option<String>,
}

/// How far an entry of the configuration has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EntryState {
    /// The machine is about to be given it, or was and is not seen to be well since.
    Sending,
    /// The machine runs with it for a few minutes, and goes back by itself unless it stays well.
    Tried,
    /// The machine has tried it, and went back.
    Failed,
    /// The machine runs with it.
    Applied,
    /// The machine runs with it after its next boot.
    Staged,
    /// Somebody else has written something else there, which stays.
    Conflict,
    /// No patch names it any more; the machine runs without it after its next boot.
    TakenBack,
}

/// An entry of a machine's configuration that TalosConfigPatches have set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigurationEntry {
    /// The map that it is in: `machine.sysctls`.
    pub map: String,
    /// Its key.
    pub key: String,
    /// What the patches say.
    pub value: String,
    /// What stood there before; absent: nothing did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// What else of ours may stand there until this is in effect: it may not arrive, or another tool writes from
    /// what the machine runs with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
    /// What somebody else has set there, where the state is `Conflict`; absent: they took it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
    /// The TalosConfigPatch that says it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub patch: String,
    /// `Sending`, `Tried`, `Failed`, `Applied`, `Staged`, `Conflict` or `TakenBack`.
    pub state: EntryState,
    /// The boot in which it was written, where it takes effect with the next one.
    #[serde(default, rename = "bootID", skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
}

impl ConfigurationEntry {
    /// Whether its machine was given it, or had it taken back, and is not seen to be well since.
    pub fn is_open(&self) -> bool {
        matches!(self.state, EntryState::Sending | EntryState::Tried)
            || (self.state == EntryState::TakenBack && self.boot_id.is_none())
    }

    /// Whether it is a whole document: the map is its kind, and the key its name.
    pub fn is_document(&self) -> bool {
        !self.map.contains('.')
    }

    /// Whether it was never seen in effect as it is meant to be.
    pub fn is_on_its_way(&self) -> bool {
        !matches!(self.state, EntryState::Applied | EntryState::Conflict)
    }

    /// Whether both are records of the same place.
    pub fn is_of(&self, other: &Self) -> bool {
        (&self.map, &self.key) == (&other.map, &other.key)
    }
}

impl TalosMachineStatus {
    /// Of a removal's record, what may stand there before the removal begins: who waived the
    /// last-worker rule. `None` where nobody did.
    pub fn waiver(&self) -> Option<RemovalStatus> {
        let waived = self.removal.as_ref()?.last_worker_waived_by.clone()?;
        Some(RemovalStatus {
            last_worker_waived_by: Some(waived),
            ..RemovalStatus::default()
        })
    }
}

impl TalosMachine {
    /// Whether the object is being deleted.
    pub fn is_being_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Whether it carries Ichor's finalizer.
    pub fn has_finalizer(&self) -> bool {
        self.metadata
            .finalizers
            .as_deref()
            .is_some_and(|f| f.iter().any(|f| f == names::MACHINE_FINALIZER))
    }

    /// The finalizers of others that alone keep the deleted object: Ichor is done with it.
    pub fn kept_by_others(&self) -> Option<&[String]> {
        let finalizers = self.metadata.finalizers.as_deref().unwrap_or_default();
        let others = self.is_being_deleted() && !self.has_finalizer() && !finalizers.is_empty();
        others.then_some(finalizers)
    }

    /// Whether some of its configuration takes effect only with its next boot.
    pub fn waits_for_boot(&self) -> bool {
        let status = self.status.as_ref();
        let mut entries = status.into_iter().flat_map(|s| &s.configuration);
        entries.any(|e| {
            e.state == EntryState::Staged || (e.state == EntryState::TakenBack && !e.is_open())
        })
    }

    /// Stands for what somebody else has set where patches say something else, and since when; none: nothing.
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

    /// Whether it is a control plane.
    pub fn is_control_plane(&self) -> bool {
        self.spec.role == MachineRole::ControlPlane
    }

    /// The value of an annotation.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata
            .annotations
            .as_ref()
            .and_then(|a| a.get(key))
            .map(String::as_str)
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

    /// Where the drain stands; `None` before it has begun, and once it is finished: its last
    /// counts are no news of the Node then.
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
        let status = self.status.as_ref();
        let removal = status.and_then(|status| status.removal.as_ref());
        removal.is_some_and(|removal| {
            let mut steps = removal.steps.iter();
            steps.any(|s| s.name == step.as_str() && s.finished_at.is_some())
        })
    }

    /// Whether the machine is out of etcd, or its reset is done with: from here on nothing
    /// refuses its removal or takes it back.
    pub fn is_past_leave(&self) -> bool {
        self.has_finished(RemovalStep::LeaveEtcd) || self.has_finished(RemovalStep::Reset)
    }

    /// Whether the removal can no longer be taken back: it [is past its
    /// leave](Self::is_past_leave), or the intent of the leave or the reset is written and not
    /// settled. One that was withdrawn, since nothing was sent or nothing came of it, counts
    /// no more.
    pub fn is_past_return(&self) -> bool {
        let intent = self.status.as_ref().and_then(|s| s.intent.as_ref());
        let intended = intent
            .is_some_and(|i| matches!(i.step.as_str(), "LeaveEtcd" | "RemoveMember" | "Reset"));
        intended || self.is_past_leave()
    }

    /// The `ControlPlaneReady` condition, if it is False or Unknown.
    pub fn unready_control_plane(&self) -> Option<&Condition> {
        self.condition(CONTROL_PLANE_READY)
            .filter(|condition| condition.status != ConditionStatus::True)
    }

    /// The condition of `type_`.
    pub fn condition(&self, type_: &str) -> Option<&Condition> {
        self.status
            .as_ref()
            .and_then(|s| crate::common::find_condition(&s.conditions, type_))
    }
}
