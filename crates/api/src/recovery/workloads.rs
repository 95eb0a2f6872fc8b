//! The record of whether applications still run after a machine has changed.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A machine's part in the applications of a rollout. A drained machine receives pods only later, so this record lasts until the whole rollout is judged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadRecord {
    /// When the last change that restarts something began. Absent if the machine was only drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<Time>,
    /// The start of the five-minute wait for pods. Absent until the machine has returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watched_since: Option<Time>,
    /// Identifies the cluster's Talos target, if a change installed Talos.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub talos_target: Option<String>,
    /// The new Kubernetes version, if a change upgraded the kubelet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes_target: Option<String>,
    /// The configuration entries that changed, each with a digest of its value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub entries: BTreeMap<String, String>,
    /// The value of `entries` when the first of the losses began.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub suspected_entries: BTreeMap<String, String>,
    /// The workloads that have yet to be judged, or that are lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expected: Vec<ExpectedWorkload>,
    /// The same for the extended resources that the Node had, such as `nvidia.com/gpu`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// The workloads and resources that are lost. They stop automatic work.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<WorkloadLoss>,
}

impl WorkloadRecord {
    /// Whether a loss may be the fault of the machine. Refused pods never reach a machine.
    pub fn blames_machine(&self) -> bool {
        self.losses.iter().any(|loss| !loss.refused)
    }
}

/// The state of a workload before a drain or a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExpectedWorkload {
    /// The namespace of the pods.
    pub namespace: String,
    /// The kind of the pods' controller.
    pub kind: String,
    /// The name of the pods' controller.
    pub name: String,
    /// The number of its Ready pods, on all Nodes.
    pub ready: i32,
    /// The values of the label `controller-revision-hash` on those pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revisions: Vec<String>,
}

/// A workload or an extended resource that worked before a change, and does not work now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkloadLoss {
    /// The workload as `KIND NAMESPACE/NAME`, or the name of the resource.
    pub name: String,
    /// A description of the loss.
    pub message: String,
    /// When the agent first saw the loss.
    pub since: Time,
    /// Whether the pods run without restarts, and so may only be slow to start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starting: bool,
    /// Whether the controller cannot create the missing pods, for example because admission refuses them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
}

impl WorkloadLoss {
    /// A loss that is not a slow start.
    pub fn new(name: String, message: &str, since: Time) -> Self {
        Self {
            name,
            message: crate::common::one_line(message, 1024),
            since,
            starting: false,
            refused: false,
        }
    }
}
