//! The record of whether a machine can run the same workloads as before its last change.

mod settings;
mod workloads;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::settings::{ChangedSettings, RegistryProbe};
pub use self::workloads::{ExpectedWorkload, WorkloadLoss, WorkloadRecord};
use crate::rollout::AwaitedDaemonSet;
use crate::{TalosMachine, names};

/// The state of a machine before a change that has not proved healthy yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Recovery {
    /// When the last change began.
    pub changed_at: Time,
    /// The boot that the change ends, if the change includes a reboot.
    #[serde(default, rename = "bootID", skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// Set if the change installs Talos. Identifies the cluster's Talos target at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub talos_target: Option<String>,
    /// Set if the change upgrades the kubelet. The new Kubernetes version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes_target: Option<String>,
    /// The configuration entries that the change sets or removes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<String>,
    /// The entries that changed while the machine was already damaged, and when. Each is also in `entries`, unless all losses began earlier.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub later_entries: BTreeMap<String, Time>,
    /// The other machines that had the damaging values when a user first edited these entries. Further edits reach only those machines while a health check fails.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<SharedChange>,
    /// The name of the Node before the change.
    pub node_name: String,
    /// The pressure and network conditions that the Node already had.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub node_conditions: Vec<String>,
    /// The DaemonSets that had a Ready pod on the Node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub daemon_sets: Vec<AwaitedDaemonSet>,
    /// Digests of the health checks that passed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub health_checks: Vec<String>,
    /// Those of `healthChecks` that have passed again since the machine returned. A corrected release waits for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovered_checks: Vec<String>,
    /// The differences from that state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
    /// Since when the machine has had no losses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy_since: Option<Time>,
    /// Whether a user with the RBAC verb `override` skipped the machine, so that its losses block no other machine.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
    /// Whether the machine itself has no unproven change, so that only `workloads` and `sinceHealthyBoot` apply.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proven: bool,
    /// The applications that the change may affect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workloads: Option<Box<WorkloadRecord>>,
    /// The pods that the agent could connect to before a trial of network settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reachable_pods: Vec<PodEndpoint>,
    /// The registries that the machine has yet to reach after a change of their settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub registries: Vec<RegistryProbe>,
    /// The configuration changes since the machine's last healthy boot, oldest first. A correction of these changes does not wait for the machine's health.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub since_healthy_boot: Vec<ChangedSettings>,
}

/// A port of a pod in the pod network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PodEndpoint {
    /// The namespace of the pod.
    pub namespace: String,
    /// The name of the pod.
    pub name: String,
    /// The Node of the pod.
    pub node: String,
    /// The IP address and the port.
    pub address: String,
}

/// The part of a damaging change that has reached the same other machines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SharedChange {
    /// The configuration entries.
    pub entries: Vec<String>,
    /// The names of the TalosMachines.
    pub machines: Vec<String>,
}

/// A boot that waits for extension services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BootWait {
    /// The version of the rules with which the work began. Only the migration reads this field.
    pub rules_version: i32,
}

/// The type of a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LossKind {
    /// The Node has another name.
    NodeName,
    /// The Node has a new pressure or network condition.
    NodeCondition,
    /// The pod of a DaemonSet is not Ready.
    DaemonSet,
    /// A health check fails.
    HealthCheck,
    /// The machine cannot pull images from a registry.
    ImagePull,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// Something that worked before a change, and does not work now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// The type of the loss.
    pub kind: LossKind,
    /// The new name of the Node, the type of the condition, the repository that cannot be pulled, the DaemonSet as `NAMESPACE/NAME`, or the digest of the health check.
    pub name: String,
    /// A description of the loss.
    pub message: String,
    /// When the agent first saw the loss.
    pub since: Time,
    /// Since when the DaemonSet has had no pod on the Node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub absent_since: Option<Time>,
}

impl Loss {
    /// Whether the loss keeps other machines from starting. A failing health check is a gate of its own.
    pub fn blocks_others(&self) -> bool {
        self.kind != LossKind::HealthCheck
    }
}

impl Recovery {
    /// The record of a Node without conditions or DaemonSets.
    pub fn new(node_name: String, changed_at: Time) -> Self {
        Self {
            changed_at,
            boot_id: None,
            talos_target: None,
            kubernetes_target: None,
            entries: Vec::new(),
            later_entries: BTreeMap::new(),
            shared: Vec::new(),
            node_name,
            node_conditions: Vec::new(),
            daemon_sets: Vec::new(),
            health_checks: Vec::new(),
            recovered_checks: Vec::new(),
            losses: Vec::new(),
            healthy_since: None,
            skipped: false,
            proven: false,
            workloads: None,
            reachable_pods: Vec::new(),
            registries: Vec::new(),
            since_healthy_boot: Vec::new(),
        }
    }

    /// The value of [`names::ACCEPT_LOSS`] that accepts the losses of this change.
    pub fn token(&self) -> String {
        self.changed_at.0.as_second().to_string()
    }

    /// The recorded loss of this kind and name.
    pub fn loss(&self, kind: LossKind, name: &str) -> Option<&Loss> {
        self.losses
            .iter()
            .find(|loss| loss.kind == kind && loss.name == name)
    }

    /// A loss that is seen at `now`. It keeps its start if it is already recorded.
    pub fn lose(&self, kind: LossKind, name: &str, message: &str, now: &Time) -> Loss {
        Loss {
            kind,
            name: name.to_owned(),
            message: crate::common::one_line(message, 1024),
            since: self
                .loss(kind, name)
                .map_or(now, |loss| &loss.since)
                .clone(),
            absent_since: None,
        }
    }

    /// The other machines that the damaging change of `entry` has reached, if that is recorded.
    pub fn shared_with(&self, entry: &str) -> Option<&[String]> {
        let part = self
            .shared
            .iter()
            .find(|part| part.entries.iter().any(|own| own == entry))?;
        Some(&part.machines)
    }

    /// Records that the damaging change of `entry` has reached `machines`.
    pub fn share(&mut self, entry: String, machines: Vec<String>) {
        match self
            .shared
            .iter_mut()
            .find(|part| part.machines == machines)
        {
            Some(part) => part.entries.push(entry),
            None => self.shared.push(SharedChange {
                entries: vec![entry],
                machines,
            }),
        }
    }
}

impl TalosMachine {
    /// The record of a change that is not proven yet, unless a user has accepted its losses.
    pub fn recovery(&self) -> Option<&Recovery> {
        self.unaccepted_recovery().filter(|record| !record.proven)
    }

    /// The value of `status.recovery.workloads`, unless a user has accepted the losses or skipped the machine.
    pub fn workload_record(&self) -> Option<&WorkloadRecord> {
        self.unaccepted_recovery()
            .filter(|record| !record.skipped)?
            .workloads
            .as_deref()
    }

    /// The losses in [`Self::workload_record`].
    pub fn workload_losses(&self) -> &[WorkloadLoss] {
        self.workload_record().map_or(&[], |record| &record.losses)
    }

    /// The value of `status.recovery`, unless a user has accepted its losses.
    pub fn unaccepted_recovery(&self) -> Option<&Recovery> {
        let record = self.status.as_ref()?.recovery.as_deref()?;
        (self.annotation(names::ACCEPT_LOSS) != Some(&record.token())).then_some(record)
    }

    /// The record of the last change, if the change has caused a loss.
    pub fn damage(&self) -> Option<&Recovery> {
        self.recovery().filter(|record| !record.losses.is_empty())
    }

    /// The first recorded loss that keeps other machines from starting.
    pub fn blocking_loss(&self) -> Option<&Loss> {
        let record = self.recovery().filter(|record| !record.skipped)?;
        record.losses.iter().find(|loss| loss.blocks_others())
    }

    /// Whether the machine has had a loss since Ichor installed its Talos image.
    pub fn is_damaged_by_installation(&self) -> bool {
        self.damage()
            .is_some_and(|record| record.talos_target.is_some())
    }
}
