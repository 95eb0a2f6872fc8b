//! The progress of a Kubernetes upgrade.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::TalosOperation;

/// A step of a Kubernetes upgrade. The steps run in this order.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum KubernetesStep {
    /// Check compatibility and pull the images. Nothing has changed yet.
    #[default]
    Preflight,
    /// Upgrade the API servers.
    #[serde(rename = "APIServer")]
    ApiServer,
    /// Upgrade the controller managers and schedulers, and set the image of kube-proxy. Only in an upgrade that an earlier release began.
    Controllers,
    /// Upgrade the kubelets, and with them the remaining components of each control plane.
    Kubelet,
    /// Apply Talos' own manifests.
    Manifests,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The progress of a Kubernetes upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KubernetesProgress {
    /// The current step. `status.machines` describes only this step.
    pub step: KubernetesStep,
    /// The lowest version of any API server before the upgrade.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub from: String,
    /// The first 100 objects of the bootstrap manifests that Ichor did not apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unapplied_manifests: Vec<UnappliedManifest>,
}

/// An object of the bootstrap manifests that Ichor did not apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnappliedManifest {
    /// The kind, namespace and name, such as `Deployment kube-system/coredns`.
    pub object: String,
    /// Why the object was not applied. With `ArgoCD`, `Flux` or `Helm`, upgrade the object in that tool. `OtherInventory`: its annotation `config.k8s.io/owning-inventory` names another inventory. `UserManifest`: it comes from an inline or extra manifest and differs from the cluster, so apply it yourself. `Deleted`: somebody deleted it after Talos created it. `Obsolete`: Talos no longer generates it, so delete it if nothing uses it.
    pub reason: UnappliedReason,
}

/// Why an object was not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum UnappliedReason {
    /// Argo CD manages it.
    #[serde(rename = "ArgoCD")]
    ArgoCd,
    /// Flux manages it.
    Flux,
    /// Helm manages it.
    Helm,
    /// It belongs to the inventory of another tool.
    OtherInventory,
    /// It comes from an inline or extra manifest, and does not match the cluster.
    UserManifest,
    /// Somebody deleted it after Talos had created it.
    Deleted,
    /// Talos no longer generates it. Ichor never deletes objects.
    Obsolete,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

crate::conditions::reasons! {
    /// Reasons of `Progressing` during a Kubernetes upgrade.
    KubernetesReason {
        /// A machine cannot be checked or cannot run the version, or the kubelet of a Node is too old for it.
        PreflightFailed,
        /// The cluster uses an API, flag, feature gate or admission plugin that the version removes.
        RemovedFeatureInUse,
        /// The machines are pulling the images.
        PullingImages,
        /// A machine cannot pull an image. The agent keeps retrying.
        ImageUnavailable,
        /// A machine has a staged configuration or runs a trial.
        ConfigurationInProgress,
        /// A component is receiving its image or restarting.
        UpgradingComponent,
        /// A component is not ready, on this machine or on another control plane.
        ComponentNotReady,
        /// Automatic work would reboot the only control plane, or restart the only API server. Set
        /// `spec.rollout.allowDowntime`.
        DowntimeNotAllowed,
        /// The workloads of Talos' manifests are restarting.
        ApplyingManifests,
        /// A manifest cannot be applied, or its workload makes no progress.
        ManifestFailed,
    }
}

impl TalosOperation {
    /// The target version, if this operation upgrades Kubernetes.
    pub fn kubernetes_target(&self) -> Option<&str> {
        self.spec.upgrade.as_ref()?.kubernetes.as_deref()
    }

    /// The current step of a Kubernetes upgrade.
    pub fn kubernetes_step(&self) -> KubernetesStep {
        let progress = self.status.as_ref().and_then(|s| s.kubernetes.as_ref());
        progress.map(|progress| progress.step).unwrap_or_default()
    }
}
