//! The TalosCluster resource: settings that a cluster's machines share, and the state of etcd.

use std::collections::BTreeMap;

use derive_more::Display;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};

use crate::common::{Condition, DrainOptions, SecretReference, find_condition};
use crate::conditions::OBSERVING;
use crate::conditions::words;
use crate::machine::{ConfigurationEntry, MachineIdentity, TalosMachineSpec};
use crate::names;

/// The desired number of control planes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct ControlPlaneSpec {
    /// The desired number of control planes: 1, 3 or 5. A removal that would leave fewer is blocked. The count cannot be lowered to 1.
    #[x_kube(validation = ("self in [1, 3, 5]", "count must be 1, 3 or 5"))]
    #[x_kube(validation = ("self != 1 || oldSelf == 1", "count cannot be lowered to 1, because going from two control planes to one risks etcd quorum"))]
    pub count: i32,
}

/// Settings for workers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkersSpec {
    /// The number or percentage of workers that may be unavailable during a rollout, including those that already are. A percentage rounds down, to at least 1. With `0` or `0%`, no worker starts. A worker is unavailable while it runs a trial or its Node is NotReady or missing, unless it was skipped. A cordon alone does not count.
    #[serde(default = "default_max_unavailable")]
    #[x_kube(validation = ("type(self) == int ? self >= 0 : self.matches('^(100|[1-9]?[0-9])%$')", "maxUnavailable must be a non-negative integer or a percentage from 0% to 100%"))]
    pub max_unavailable: IntOrString,
}

fn default_max_unavailable() -> IntOrString {
    IntOrString::Int(1)
}

/// Whether workloads can run on control planes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Schedulable {
    /// Control planes run workloads, so the last worker is not protected.
    #[serde(rename = "true")]
    True,
    /// Control planes run no workloads, so the last worker is protected.
    #[serde(rename = "false")]
    False,
    /// The taints and cordons of the control plane Nodes decide.
    #[default]
    #[serde(rename = "auto")]
    Auto,
}

/// Whether Ichor changes machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Mode {
    /// Ichor applies versions, patches and requests.
    #[default]
    Manage,
    /// Ichor reports health and takes backups, but changes no machine and no Node.
    Observe,
}

/// How machines are approved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Approval {
    /// Directly, unless a GitOps controller manages the object.
    #[default]
    Relaxed,
    /// Always through a pull request.
    Strict,
}

/// The type of Git host. Defaults to the type that the URL indicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum GitProvider {
    /// GitHub, also Enterprise.
    Github,
    /// GitLab.
    Gitlab,
    /// Gitea.
    Gitea,
    /// Forgejo.
    Forgejo,
}

/// The Git repository that contains this cluster's objects. The plugin opens pull requests there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitOpsSpec {
    /// The URL of the repository.
    #[schemars(length(min = 1, max = 2048))]
    pub repository: String,
    /// The branch that is deployed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub branch: Option<String>,
    /// The directory in the repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub path: Option<String>,
    /// The type of Git host. Defaults to the type that the URL indicates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<GitProvider>,
    /// A Secret with a token for the Git host, in the key `token`. Requires the label `ichor.maesh.dev/credentials: git` and the annotation `ichor.maesh.dev/host`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret_ref: Option<SecretReference>,
}

/// The Kubernetes cluster that these machines form. Defaults to the cluster that the agent runs in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KubernetesSpec {
    /// The Kubernetes version to upgrade to, such as `v1.37.0`. If omitted, Ichor does not change the version. An upgrade changes only image tags, so private repositories and the kubelet's `-fat` or `-slim` variant stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(max = 64), regex(pattern = crate::upgrade::VERSION_PATTERN))]
    pub version: Option<String>,
    /// A Secret with a kubeconfig, in the key `kubeconfig` or `value`. Requires the label `ichor.maesh.dev/credentials: kubernetes`. Omit it for the cluster that the agent runs in. A Kubernetes upgrade connects with a client certificate from Talos, so the server must not be a proxy that terminates TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret_ref: Option<SecretReference>,
}

/// The Talos version, the API credentials and the configuration for new machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TalosSpec {
    /// The Talos version to upgrade to, such as `v1.14.1`. If omitted, Ichor does not change the version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(max = 64), regex(pattern = crate::upgrade::VERSION_PATTERN))]
    pub version: Option<String>,
    /// Talos versions that selected workers run instead of `version`, whether older or newer. The first matching entry applies. A pin never downgrades a machine. A new machine without Talos installs its pinned version, but a wipe keeps the installed one. An upgrade operation leaves a pinned worker out, unless it names that worker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub pins: Vec<crate::pin::Pin>,
    /// A Secret with a talosconfig, in the key `talosconfig` or `config`. It needs the role `os:admin`, or `os:reader` and `os:etcd:backup` in `Observe` mode. Requires the label `ichor.maesh.dev/credentials: talos`, unless a Talos ServiceAccount owns the Secret.
    pub credentials_secret_ref: SecretReference,
    /// A Secret with the Talos configurations for new machines. The agent uses the first key that exists: `MACHINE.yaml`, `CLUSTER-MACHINE.yaml`, then `controlplane.yaml` or `worker.yaml`. Requires the label `ichor.maesh.dev/credentials: configuration`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_secret_ref: Option<SecretReference>,
}

words! {
    /// The effect of deleting a TalosCluster on its machines.
    #[derive(Default, Serialize, Deserialize, JsonSchema)]
    DeletionPolicy {
        /// The machines keep running. Only the objects are deleted.
        #[default]
        Orphan,
        /// The machines are wiped, workers first.
        Reset,
    }
}

/// The desired state of the cluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ichor.maesh.dev",
    version = "v1alpha1",
    kind = "TalosCluster",
    plural = "talosclusters",
    singular = "taloscluster",
    shortname = "tcl",
    category = "ichor",
    namespaced,
    status = "TalosClusterStatus",
    doc = "A TalosCluster has the credentials and shared settings of a Talos Linux cluster, and reports the health of its etcd.",
    printcolumn(
        name = "Declared",
        type_ = "integer",
        json_path = ".spec.controlPlane.count"
    ),
    printcolumn(
        name = "Approved",
        type_ = "integer",
        json_path = ".status.controlPlanes.approved"
    ),
    printcolumn(name = "Voters", type_ = "integer", json_path = ".status.etcd.voters"),
    printcolumn(
        name = "Healthy",
        type_ = "integer",
        json_path = ".status.etcd.healthy"
    ),
    printcolumn(
        name = "Workers",
        type_ = "integer",
        json_path = ".status.workers.approved"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].status"
    ),
    printcolumn(
        name = "Transitioning",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Transitioning')].status"
    ),
    printcolumn(
        name = "Talos",
        type_ = "string",
        json_path = ".status.upgrade.talosVersion"
    ),
    printcolumn(
        name = "Kubernetes",
        type_ = "string",
        json_path = ".status.upgrade.kubernetesVersion"
    ),
    printcolumn(
        name = "Up-to-date",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='UpToDate')].status"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Mode",
        type_ = "string",
        json_path = ".spec.mode",
        priority = 1
    ),
    printcolumn(
        name = "Lock",
        type_ = "string",
        json_path = ".status.lock.operation",
        priority = 1
    ),
    printcolumn(
        name = "Leader",
        type_ = "string",
        json_path = ".status.etcd.leader",
        priority = 1
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Healthy')].reason",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = ("!has(self.deletionPolicy) || self.deletionPolicy != 'Reset' || (has(self.kubernetes) && has(self.kubernetes.credentialsSecretRef))", "deletionPolicy Reset requires spec.kubernetes.credentialsSecretRef, because the agent cannot wipe the cluster that it runs in"))]
pub struct TalosClusterSpec {
    /// With `Observe`, Ichor reports health and takes backups, but changes no machine and no Node. Work in progress first reaches a safe state, and the condition `Observing` then becomes True. Defaults to `Manage`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// The desired number of control planes.
    pub control_plane: ControlPlaneSpec,
    /// Settings for workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workers: Option<WorkersSpec>,
    /// Whether workloads can run on control planes. If they cannot, the last worker is protected from removal, reboot and shutdown. `auto` decides from the taints and cordons of the control plane Nodes.
    #[serde(default)]
    pub schedulable: Schedulable,
    /// With `strict`, `kubectl ichor approve` opens a pull request even for a machine that no GitOps controller manages. Admission allows a direct approval, and records it as an override if the user has the RBAC verb `override`.
    #[serde(default)]
    pub approval: Approval,
    /// The Git repository that contains this cluster's objects. The plugin opens pull requests there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gitops: Option<GitOpsSpec>,
    /// The Kubernetes cluster that these machines form. Defaults to the cluster that the agent runs in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<KubernetesSpec>,
    /// The Talos version, the API credentials and the configuration for new machines.
    pub talos: TalosSpec,
    /// The effect of deleting this object: `Orphan` leaves the machines running, and `Reset` wipes them. The value is recorded when the teardown starts. Setting `Reset` requires the RBAC verb `override`.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    /// The drain options for all machines of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<DrainOptions>,
    /// Settings for the rollout of TalosConfigPatches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<ConfigurationSpec>,
    /// Settings for verified, encrypted etcd backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<crate::backup::BackupSpec>,
    /// Controls when a rollout starts its next machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<crate::rollout::RolloutSpec>,
    /// Settings for storage that Ichor cannot inspect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<crate::storage::StorageSpec>,
    /// Settings for the upgrades that `spec.talos.version` and `spec.kubernetes.version` request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrades: Option<crate::upgrade::UpgradesSpec>,
}

/// Who reboots machines that have staged configuration changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Reboots {
    /// An administrator, with `kubectl ichor reboot --pending`.
    #[default]
    Manual,
    /// The agent, in a rollout.
    Automatic,
}

/// Settings for the rollout of TalosConfigPatches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigurationSpec {
    /// Who reboots machines that have staged changes: an administrator (`Manual`), or the agent (`Automatic`).
    #[serde(default)]
    pub reboots: Reboots,
    /// How long a machine's patches must stay unchanged before the agent applies them. Defaults to `2m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        with = "String",
        length(max = 16),
        regex(pattern = r"^([0-9]+(ms|s|m|h))+$")
    )]
    pub settle: Option<String>,
}

/// Machine counts for one role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RoleCounts {
    /// The value of `spec.controlPlane.count`. Not set for workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared: Option<i32>,
    /// The number of approved machines.
    #[serde(default)]
    pub approved: i32,
    /// The number of approved machines that are Ready.
    #[serde(default)]
    pub healthy: i32,
}

/// The last observed state of an etcd member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdMemberStatus {
    /// The member ID, as 16 hex digits.
    pub id: String,
    /// The member name, which is the host name. Empty until the member has started.
    #[serde(default)]
    pub name: String,
    /// The member's peer URLs.
    #[serde(default, rename = "peerURLs", skip_serializing_if = "Vec::is_empty")]
    pub peer_urls: Vec<String>,
    /// The name of the TalosMachine that runs the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// Whether the member is a learner, which cannot vote.
    #[serde(default)]
    pub learner: bool,
    /// Whether the member has started.
    #[serde(default)]
    pub started: bool,
    /// Whether the member is a healthy voter.
    #[serde(default)]
    pub healthy: bool,
    /// When the member was first observed not to be a healthy voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unhealthy_since: Option<Time>,
    /// Why the member is not healthy.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The member's database. Not set while the member does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<EtcdDatabase>,
}

/// The size of an etcd member's database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdDatabase {
    /// The size on disk in bytes, rounded up to a whole MiB. It counts towards the quota.
    pub size: i64,
    /// The bytes that a defragmentation would keep, rounded up to a whole MiB.
    pub size_in_use: i64,
    /// The size in bytes at which the member raises `NOSPACE`: `quota-backend-bytes` in the machine's active configuration, or 2 GiB. Not set if the quota is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<i64>,
}

/// The type of an etcd alarm.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, Display,
)]
#[display(rename_all = "UPPERCASE")]
pub enum AlarmKind {
    /// The member's database is full, so etcd rejects writes.
    #[serde(rename = "NOSPACE")]
    NoSpace,
    /// The member's data differs from the others'.
    #[serde(rename = "CORRUPT")]
    Corrupt,
    /// An alarm type that this version of Ichor does not recognize.
    #[serde(rename = "UNKNOWN", other)]
    Unknown,
}

/// An alarm that an etcd member has raised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdAlarm {
    /// The member ID, as 16 hex digits.
    #[serde(rename = "memberID")]
    pub member_id: String,
    /// The alarm type: the database is full (`NOSPACE`), the member's data is inconsistent (`CORRUPT`), or Ichor does not recognize the alarm (`UNKNOWN`).
    pub alarm: AlarmKind,
}

/// Also reads the text that early agents stored, such as `cp-2: alarm NoSpace`. That text has no
/// member ID, so the alarm gets ID zero, which etcd never assigns, until the next observation.
fn stored_alarms<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<EtcdAlarm>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        Object(EtcdAlarm),
        Text(String),
    }
    let convert = |stored| match stored {
        Stored::Object(alarm) => alarm,
        Stored::Text(text) => {
            let (_member, cause) = text.split_once(':').unwrap_or_default();
            let cause = cause.to_ascii_uppercase();
            let known = [AlarmKind::Corrupt, AlarmKind::NoSpace]
                .into_iter()
                .find(|kind| cause.contains(&kind.to_string()));
            EtcdAlarm {
                member_id: names::format_etcd_id(0),
                alarm: known.unwrap_or(AlarmKind::Unknown),
            }
        }
    };
    let stored = Vec::<Stored>::deserialize(deserializer)?;
    Ok(stored.into_iter().map(convert).collect())
}

/// The last observed state of etcd.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdStatus {
    /// Deprecated: never set, because Talos does not report the etcd cluster ID.
    #[serde(default, rename = "clusterID", skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// All etcd members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["id".into()]))]
    pub members: Vec<EtcdMemberStatus>,
    /// The name of the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The number of voting members.
    #[serde(default)]
    pub voters: i32,
    /// The number of healthy voting members.
    #[serde(default)]
    pub healthy: i32,
    /// The number of members that are learners or have not started.
    #[serde(default)]
    pub learners: i32,
    /// The active alarms. etcd rejects writes until they are disarmed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "stored_alarms")]
    pub alarms: Vec<EtcdAlarm>,
    /// The error, if no control plane returned a member list with a leader.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When etcd was last queried. An observation is stale after two minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_at: Option<Time>,
}

/// The holder of the cluster lock. Absent while the lock is free.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LockStatus {
    /// The UID of the agent pod that holds the lock.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub holder: String,
    /// The purpose, kind and name of the operation that holds the lock.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub operation: String,
    /// When the lock was acquired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// When the lock expires unless it is renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
}

/// A machine that was removed without a wipe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NotWiped {
    /// The name of the deleted TalosMachine.
    pub machine: String,
    /// The machine's SMBIOS UUID.
    #[serde(rename = "hardwareUUID")]
    pub hardware_uuid: String,
    /// The machine's last known address.
    #[serde(default)]
    pub address: String,
    /// When the machine was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// When the machine was found running in this cluster again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen_again_at: Option<Time>,
}

/// A removal whose TalosMachine disappeared before the removal finished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AbandonedRemoval {
    /// The name of the deleted TalosMachine.
    pub machine: String,
    /// The UID of the deleted TalosMachine.
    #[serde(default)]
    pub uid: String,
    /// The Node that is still cordoned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The machine's SMBIOS UUID, if known.
    #[serde(
        default,
        rename = "hardwareUUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub hardware_uuid: Option<String>,
    /// The machine's last known address. The agent clears this entry when it finds the machine there in maintenance mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The last recorded step of the removal.
    #[serde(default)]
    pub step: String,
    /// When the agent detected the abandoned removal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Instructions for cleaning up.
    #[serde(default)]
    pub message: String,
}

/// A saved TalosMachine that the agent recreates after a canceled removal or a reinstallation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TakenBack {
    /// The name of the TalosMachine.
    pub name: String,
    /// The UID of the deleted TalosMachine.
    pub uid: String,
    /// The saved labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The saved annotations, except those that control a removal.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The saved `spec`.
    #[schemars(schema_with = "anything")]
    pub spec: TalosMachineSpec,
    /// The saved `status.identity`.
    #[serde(default)]
    pub identity: MachineIdentity,
    /// The saved `status.configuration`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "anythings")]
    pub configuration: Vec<ConfigurationEntry>,
    /// The saved `status.leftBehind`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "anythings")]
    pub left_behind: Vec<crate::config_record::LeftBehind>,
    /// The machine's last Talos installation, which a rollback needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installation: Option<crate::installation::Installation>,
}

pub(crate) fn anythings(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "array", "items": anything(generator)})
}

/// An open schema for values that the API server has already validated.
fn anything(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// A write that used the RBAC verb `override`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OverrideRecord {
    /// The action: `approve`, `reject`, `create`, `update` or `delete`.
    pub verb: String,
    /// The kind of the object.
    pub kind: String,
    /// The name of the object.
    pub name: String,
    /// The fields that an update changed, such as `spec.approved: true`, without text values. For an operation on one machine, the action and the machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed: Vec<String>,
    /// The authenticated user who made the change.
    pub user: String,
    /// When the change was made.
    pub time: Time,
    /// Whether the object matches Git again, because the change was merged or the GitOps controller reverted it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub settled: bool,
    /// What became of the change: no sync has decided yet (`Pending`), a sync left the new values (`Kept`) or restored the old ones (`Reverted`), a later change replaced them (`Superseded`), or Ichor cannot tell (`Unknown`, or absent).
    #[serde(
        default,
        skip_serializing_if = "crate::overrides::OverrideState::is_unknown"
    )]
    pub state: crate::overrides::OverrideState,
    /// When the agent found that a sync had reverted the change.
    #[serde(
        rename = "revertedAt",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub reverted_at: Option<Time>,
    /// The UID of the object.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// Digests of the changed fields that belong in Git.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub digests: Vec<crate::overrides::FieldDigest>,
    /// The Argo CD or Flux object that managed a deleted object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<crate::overrides::SyncOwner>,
}

words! {
    /// How a removal ended.
    #[derive(Serialize, Deserialize, JsonSchema)]
    RemovalOutcome {
        /// The machine left the cluster, and its wipe was confirmed.
        Wiped,
        /// The reset started, but the machine did not respond afterward.
        NotSeenAgain,
        /// The machine was removed with its data intact.
        NotWiped,
        /// The removal was canceled.
        TakenBack,
        /// A value of a newer release.
        #[serde(other)]
        #[schemars(skip)]
        Unknown,
    }
}

/// A removal that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemovalRecord {
    /// The name of the deleted TalosMachine.
    pub machine: String,
    /// The UID of the deleted TalosMachine.
    pub uid: String,
    /// The authenticated user who deleted the TalosMachine, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
    /// When the TalosMachine was deleted.
    pub requested_at: Time,
    /// When the removal ended.
    pub finished_at: Time,
    /// The result: the wipe was confirmed (`Wiped`), the reset started but the machine did not respond afterward (`NotSeenAgain`), the machine kept its data (`NotWiped`), or the removal was canceled (`TakenBack`).
    pub outcome: RemovalOutcome,
    /// The version of the rules with which the removal ended. The agent does not read this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules_version: Option<i32>,
    /// The TalosOperation, if the removal was a reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
}

/// A rollout that was deleted before it finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CanceledRollout {
    /// The name of the deleted TalosOperation.
    pub operation: String,
    /// The UID of the deleted TalosOperation.
    pub uid: String,
    /// The authenticated user who created the operation, if known, or `system:ichor:automatic` for the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
    /// When the TalosOperation was deleted.
    pub canceled_at: Time,
    /// The machines that had finished.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub done: Vec<String>,
    /// The machines that had not finished.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remaining: Vec<String>,
}

/// Set after an automatic rollout was canceled. The agent starts no other for the same cause until it is resumed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutHold {
    /// The name of the deleted TalosOperation.
    pub operation: String,
    /// Identifies the changes that caused the rollout.
    pub cause: String,
    /// To start the rollout again, set the annotation `ichor.maesh.dev/resume-rollout` to this token, or run `kubectl ichor resume tcl/NAME`.
    pub token: String,
}

/// The progress of the cluster's deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TeardownStatus {
    /// The value of `spec.deletionPolicy` when the teardown started.
    #[serde(default)]
    pub policy: DeletionPolicy,
    /// When the teardown started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Whether removals that can no longer be canceled still have time to finish. After that time, their machines are orphaned without a wipe.
    #[serde(default)]
    pub may_finish: bool,
    /// The number of remaining TalosMachines.
    #[serde(default)]
    pub remaining: i32,
    /// A description of the teardown's current state.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The observed state of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TalosClusterStatus {
    /// The conditions `Ready`, `Healthy`, `BackedUp`, `UpToDate`, `Transitioning`, `Restored` and `Observing`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// The `metadata.generation` that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The version of the agent that wrote this status. An older plugin warns about the difference.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_version: Option<String>,
    /// The format of the cluster's stored objects. The agent migrates them from a lower format, and changes nothing if the format is higher than that of the agent's release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format_version: Option<i32>,
    /// Set while work that an earlier release of Ichor left waiting needs a resume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration_hold: Option<crate::migration::MigrationHold>,
    /// The number of desired, approved and healthy control planes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_planes: Option<RoleCounts>,
    /// The number of approved and healthy workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workers: Option<RoleCounts>,
    /// The last observed state of etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<EtcdStatus>,
    /// When the client certificate in the talosconfig expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub talosconfig_expires_at: Option<Time>,
    /// The Talos roles of the client certificate in the talosconfig.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub talosconfig_roles: Vec<String>,
    /// The last result of `spec.rollout.healthChecks`. The agent evaluates them after an edit, while one fails, and while work is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_checks: Option<crate::health::HealthCheckStatus>,
    /// The holder of the cluster lock. Absent while the lock is free.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<LockStatus>,
    /// Machines that were removed without a wipe and still have the cluster's keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_wiped: Vec<NotWiped>,
    /// The machines that did not respond after their reset, for a week. One that returns with its keys moves to `notWiped`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed_wipes: Vec<NotWiped>,
    /// Removals whose TalosMachine disappeared before they finished, for example because its finalizer was removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned: Vec<AbandonedRemoval>,
    /// TalosMachines that the agent will recreate after a canceled removal or a reinstallation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taken_back: Vec<TakenBack>,
    /// The last 50 overrides, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<OverrideRecord>,
    /// The last 50 sensitive changes outside Git to backups, versions, the mode, and automatic or privileged operations, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub audit: Vec<crate::audit::AuditRecord>,
    /// The last 50 finished or canceled removals, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removals: Vec<RemovalRecord>,
    /// The progress of the cluster's deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub teardown: Option<TeardownStatus>,
    /// The record that detects an etcd restore, and the work that is held after one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_detection: Option<crate::restore::RestoreDetection>,
    /// The backups that the agent last found in the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<crate::backup::BackupStatus>,
    /// The last 5 rollouts that were deleted before they finished, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub canceled_rollouts: Vec<CanceledRollout>,
    /// Set after an automatic rollout was canceled. The agent starts no other for the same cause until it is resumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout_hold: Option<RolloutHold>,
    /// The running versions, and the state of automatic upgrades.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<crate::upgrade::UpgradeStatus>,
}

impl TalosCluster {
    /// Whether the object is being deleted.
    pub fn is_being_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Whether `spec.mode` is `Observe`.
    pub fn is_observed(&self) -> bool {
        self.spec.mode == Some(Mode::Observe)
    }

    /// The condition `Observing`.
    pub fn observing(&self) -> Option<&Condition> {
        self.condition(OBSERVING)
    }

    /// The condition of `type_`.
    pub fn condition(&self, type_: &str) -> Option<&Condition> {
        find_condition(&self.status.as_ref()?.conditions, type_)
    }

    /// Whether the condition `Observing` is True, after which the agent changes nothing.
    pub fn is_at_rest(&self) -> bool {
        self.observing()
            .is_some_and(|c| c.status == crate::ConditionStatus::True)
    }

    /// Whether teardown has begun: the deletion was requested, confirmed and passed its checks.
    pub fn is_torn_down(&self) -> bool {
        let status = self.status.as_ref();
        self.is_being_deleted() && status.is_some_and(|s| s.teardown.is_some())
    }

    /// Whether it carries Ichor's finalizer.
    pub fn has_finalizer(&self) -> bool {
        let mut finalizers = self.finalizers().iter();
        finalizers.any(|f| f == names::CLUSTER_FINALIZER)
    }

    /// The value of an annotation.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations().get(key).map(String::as_str)
    }

    /// Whether an annotation is `"true"`.
    pub fn consents(&self, key: &str) -> bool {
        self.annotation(key) == Some("true")
    }

    /// The cluster's drain options, overridden by those of `machine`.
    pub fn drain_options(&self, machine: &crate::TalosMachine) -> DrainOptions {
        let shared = self.spec.drain.clone().unwrap_or_default();
        let specific = machine.spec.drain.clone().unwrap_or_default();
        DrainOptions {
            empty_dir: specific.empty_dir.or(shared.empty_dir),
            unmanaged: specific.unmanaged.or(shared.unmanaged),
            grace_period_seconds: specific
                .grace_period_seconds
                .or(shared.grace_period_seconds),
            timeout: specific.timeout.or(shared.timeout),
            skip_selector: specific.skip_selector.or(shared.skip_selector),
        }
    }
}
