//! The record that lets the agent detect an etcd restore.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::find_condition;
use crate::conditions::{ClusterReason, HEALTHY, READY, RESTORED, RestoredReason};
use crate::reason::Reason;

/// The last recorded state of the control planes. An etcd snapshot contains this record, so after
/// a restore the record no longer matches the machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreDetection {
    /// A raft index that the etcd leader has reached. Only a restore lowers the index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft_index: Option<i64>,
    /// When the raft index was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_at: Option<Time>,
    /// The boot IDs of the control planes. A restore reboots or replaces every control plane.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub boots: Vec<RecordedBoot>,
    /// Set while work is held. To release the held work, set the annotation
    /// `ichor.maesh.dev/resume` to this token, which requires the RBAC verb `override`.
    /// Each hold has a new token, so an earlier confirmation does not release a later hold. A hold after a
    /// mere outage also ends when no work is pending, or when an unreachable control plane responds without having rebooted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
    /// The work that starts or continues when the hold is released.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<HeldWork>,
    /// The IDs of the etcd members that the last restore left behind. Once the hold for that restore
    /// is released, Ichor ignores an etcd cluster that these members form.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub discarded_members: Vec<String>,
    /// The TalosMachines on which the discarded etcd cluster is running. Power them off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub discarded_cluster_machines: Vec<String>,
}

/// One boot of a control plane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecordedBoot {
    /// The name of the TalosMachine.
    pub machine: String,
    /// The kernel's boot ID.
    #[serde(rename = "bootID")]
    pub boot_id: String,
}

/// Work that is held after a possible etcd restore, or after an upgrade of Ichor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HeldWork {
    /// The kind of work.
    pub kind: HeldWorkKind,
    /// The name of the TalosMachine, of the TalosOperation for the kind `Operation`, or of the TalosCluster for `Upgrade`.
    pub name: String,
}

/// The kinds of work that can be held.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum HeldWorkKind {
    /// The removal of a machine.
    Removal,
    /// A TalosOperation, such as a reboot.
    Operation,
    /// The first configuration of a new machine.
    Join,
    /// A configuration change on a machine.
    Configuration,
    /// The automatic upgrade of the cluster.
    Upgrade,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl std::fmt::Display for HeldWork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let work = match self.kind {
            HeldWorkKind::Removal => "removal of",
            HeldWorkKind::Operation => "TalosOperation",
            HeldWorkKind::Join => "join of",
            HeldWorkKind::Configuration => "configuration of",
            HeldWorkKind::Upgrade => "upgrade of",
            HeldWorkKind::Unknown => "work on",
        };
        write!(f, "{work} {}", self.name)
    }
}

impl crate::TalosCluster {
    /// The restore detection record, if the agent has written one.
    pub fn restore_detection(&self) -> Option<&RestoreDetection> {
        self.status.as_ref()?.restore_detection.as_ref()
    }

    /// The token that releases work held after a restore, while there is such a hold.
    pub fn restore_hold(&self) -> Option<&str> {
        self.restore_detection()?.hold.as_deref()
    }

    /// The reason of the condition `Restored` during a hold. Only `Restored` means that Ichor saw a restore.
    pub fn restore_reason(&self) -> Reason {
        match self.condition(RESTORED).map(|condition| condition.reason) {
            None | Some(Reason::RaftIndexDecreased | Reason::Acknowledged) => Reason::Restored,
            Some(outage) => outage,
        }
    }

    /// The cause of that hold, as a clause that can follow "because".
    pub fn restore_cause(&self) -> &'static str {
        match self.restore_reason() {
            Reason::AllControlPlanesRebooted => "all control planes have rebooted",
            Reason::ControlPlanesUnreachable => "the agent reaches no control plane",
            _ => "etcd was restored",
        }
    }

    /// The IDs of the etcd members that a restore left behind. Empty until an administrator has
    /// acknowledged the restore, because a machine that was bootstrapped by mistake looks the same.
    pub fn discarded_members(&self) -> &[String] {
        let status = self.status.as_ref();
        let record = status.filter(|status| !status.holds_for_restore());
        let record = record.and_then(|status| status.restore_detection.as_ref());
        record.map_or(&[], |record| &record.discarded_members)
    }

    /// Whether the agent reports that some control planes run a separate etcd cluster.
    pub fn has_multiple_etcd_clusters(&self) -> bool {
        self.multiple_etcd_clusters(HEALTHY).is_some()
    }

    /// The agent's message, if there are several etcd clusters and it trusts none of them.
    pub fn untrusted_etcd(&self) -> Option<&str> {
        self.multiple_etcd_clusters(READY)
    }

    /// The agent does not query etcd during a teardown, so its last report is ignored then.
    fn multiple_etcd_clusters(&self, type_: &str) -> Option<&str> {
        let condition = find_condition(&self.status.as_ref()?.conditions, type_)?;
        let is_reported = condition.reason == ClusterReason::MultipleEtcdClusters;
        (is_reported && !self.is_being_deleted()).then_some(&condition.message)
    }
}

impl crate::TalosClusterStatus {
    /// Whether work is held for a restore that is certain, and not acknowledged yet.
    pub fn holds_for_restore(&self) -> bool {
        find_condition(&self.conditions, RESTORED)
            .is_some_and(|c| c.reason == RestoredReason::RaftIndexDecreased)
    }
}
