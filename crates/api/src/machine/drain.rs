//! The progress of a Node's drain.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The PodDisruptionBudget that blocks the pod's eviction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BudgetStatus {
    /// The name of the PodDisruptionBudget, in the pod's namespace.
    pub name: String,
    /// The number of disruptions that are currently allowed.
    #[serde(default)]
    pub allowed: i32,
    /// The current number of healthy pods.
    #[serde(default)]
    pub current: i32,
    /// The required number of healthy pods.
    #[serde(default)]
    pub desired: i32,
}

/// A pod that remains on a draining Node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainPodStatus {
    /// The namespace of the pod.
    pub namespace: String,
    /// The name of the pod.
    pub name: String,
    /// When the drain started waiting for the pod. Absent if the pod has kept the drain from starting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Why the pod remains, such as `Budget` (a PodDisruptionBudget), `LastReplica`, `NotMigratable`, `Terminating`, `Finalizer`, `Unmanaged`, `EmptyDir`, `Throttled` or `Error`.
    #[schemars(with = "String")]
    pub reason: crate::reason::Reason,
    /// The PodDisruptionBudget that blocks the pod's eviction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<BudgetStatus>,
    /// A human-readable explanation of the reason.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The progress of the Node's drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainStatus {
    /// The number of pods to evict when the drain started.
    #[serde(default)]
    pub total: i32,
    /// The number of pods that have left the Node.
    #[serde(default)]
    pub evicted: i32,
    /// The number of pods that remain.
    #[serde(default)]
    pub remaining: i32,
    /// When the drain started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When the agent last checked the remaining pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_pass_at: Option<Time>,
    /// The version of the rules with which the work began. Only the migration reads this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules_version: Option<i32>,
    /// The first 20 remaining pods, sorted by namespace and name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<DrainPodStatus>,
}
