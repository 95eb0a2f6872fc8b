//! The progress of a machine's removal.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The start and end of one removal step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemovalStepStatus {
    /// The name of the step.
    pub name: String,
    /// When the step first started.
    pub started_at: Time,
    /// When the step finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
}

/// The progress of the machine's removal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemovalStatus {
    /// The current step: `Lock`, `Check`, `Drain`, `LeaveEtcd`, `Reset`, `Confirm` or `Finish`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// The steps that have started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["name".into()]))]
    pub steps: Vec<RemovalStepStatus>,
    /// The partitions that the agent asked Talos to wipe.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wiped: Vec<String>,
    /// Whether the machine was seen in maintenance mode after the reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<bool>,
    /// The boot ID when the machine left etcd. After a reboot, Talos rejoins etcd automatically.
    #[serde(
        default,
        rename = "leaveBootID",
        skip_serializing_if = "Option::is_none"
    )]
    pub leave_boot_id: Option<String>,
    /// The ID of the etcd member that left, as 16 hex digits.
    #[serde(
        default,
        rename = "leftMemberID",
        skip_serializing_if = "Option::is_none"
    )]
    pub left_member_id: Option<String>,
    /// Whether the machine failed to leave etcd, so that the agent removes its member through another control plane.
    #[serde(
        default,
        rename = "leaveByID",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub leave_by_id: bool,
    /// Whether the machine is being removed without a wipe.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_wiped: bool,
    /// When the machine will be considered dead if it stays unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_at: Option<Time>,
    /// Since when a safety rule has blocked the removal. The removal is held when this lasts too long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_since: Option<Time>,
    /// Set while the removal needs confirmation. To continue, set the annotation `ichor.maesh.dev/continue-removal` to this token, or run `kubectl ichor remove` again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
    /// The user who waived the last-worker rule with the RBAC verb `override`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_worker_waived_by: Option<String>,
    /// The authenticated user who deleted the TalosMachine, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
}
