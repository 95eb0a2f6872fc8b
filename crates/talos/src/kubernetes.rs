//! Reads what Talos knows about Kubernetes on a machine.

use std::io::Read as _;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tonic::Response;

use crate::client::TalosClient;
use crate::error::CallError;

/// The most bytes that a kubeconfig archive may have, compressed or not.
const KUBECONFIG_LIMIT: u64 = 1 << 20;

/// Each program, with the namespace, type and ID of the resource that holds its settings.
pub const COMPONENTS: [(&str, &str, &str, &str); 5] = [
    (
        "kube-apiserver",
        "controlplane",
        "APIServerConfigs.kubernetes.talos.dev",
        "kube-apiserver",
    ),
    (
        "kube-controller-manager",
        "controlplane",
        "ControllerManagerConfigs.kubernetes.talos.dev",
        "kube-controller-manager",
    ),
    (
        "kube-scheduler",
        "controlplane",
        "SchedulerConfigs.kubernetes.talos.dev",
        "kube-scheduler",
    ),
    (
        "kube-proxy",
        "controlplane",
        "BootstrapManifestsConfigs.kubernetes.talos.dev",
        "manifests",
    ),
    (
        "kubelet",
        "k8s",
        "KubeletConfigs.kubernetes.talos.dev",
        "kubelet",
    ),
];

/// A bootstrap manifest. It may contain Secrets, so it has no `Debug`.
pub struct Manifest {
    /// Such as `10-kube-proxy`.
    pub id: String,
    /// Whether Talos generates it, unlike an inline or extra manifest.
    pub is_builtin: bool,
    /// A YAML list of objects.
    pub objects: String,
}

impl TalosClient {
    /// The image of a program in [`COMPONENTS`], which may be Talos' default. `None` if it is disabled.
    pub async fn kubernetes_image(&self, program: &str) -> Result<Option<String>, CallError> {
        #[derive(Deserialize)]
        struct Settings {
            #[serde(alias = "proxyImage")]
            image: String,
            #[serde(alias = "proxyEnabled")]
            enabled: Option<bool>,
        }
        let Some((_, namespace, kind, id)) = COMPONENTS.into_iter().find(|c| c.0 == program) else {
            return Ok(None);
        };
        let settings = self.find_yaml::<Settings>(namespace, kind, id).await?;
        Ok(settings
            .filter(|s| s.enabled != Some(false))
            .map(|s| s.image))
    }

    /// The Kubernetes `PodStatus` of a static pod in `kube-system`. It is up to 15 seconds old.
    pub async fn static_pod_status<T: DeserializeOwned>(
        &self,
        pod: &str,
    ) -> Result<Option<T>, CallError> {
        self.find_yaml(
            "k8s",
            "StaticPodStatuses.kubernetes.talos.dev",
            &format!("kube-system/{pod}"),
        )
        .await
    }

    async fn find_yaml<T: DeserializeOwned>(
        &self,
        namespace: &str,
        kind: &str,
        id: &str,
    ) -> Result<Option<T>, CallError> {
        let mut all = self.list(namespace, kind).await?.into_iter();
        let found = all.find(|resource| resource.metadata.as_ref().is_some_and(|m| m.id == id));
        let parsed = found
            .map(|resource| serde_saphyr::from_str(&resource.spec.unwrap_or_default().yaml_spec));
        // The parser's error would quote the resource.
        parsed
            .transpose()
            .map_err(|_| self.odd(kind, "failed to decode the resource"))
    }

    /// The bootstrap manifests of a control plane.
    pub async fn manifests(&self) -> Result<Vec<Manifest>, CallError> {
        let all = self
            .list("controlplane", "Manifests.kubernetes.talos.dev")
            .await?;
        let manifests = all.into_iter().map(|resource| {
            let metadata = resource.metadata.unwrap_or_default();
            Manifest {
                id: metadata.id,
                is_builtin: metadata.owner == "k8s.ManifestController",
                objects: resource.spec.unwrap_or_default().yaml_spec,
            }
        });
        Ok(manifests.collect())
    }

    /// A new kubeconfig in the group `system:masters`. It cannot be revoked, so never store it.
    pub async fn admin_kubeconfig(&self) -> Result<String, CallError> {
        let mut machine = self.machine();
        let download = async {
            let mut chunks = machine.kubeconfig(()).await?.into_inner();
            let mut archive = Vec::new();
            while archive.len() as u64 <= KUBECONFIG_LIMIT
                && let Some(chunk) = chunks.message().await?
            {
                archive.extend_from_slice(&chunk.bytes);
            }
            Ok(Response::new(archive))
        };
        let archive = self.read("Kubeconfig", download).await?;
        first_file(&archive)
            .ok_or_else(|| self.odd("Kubeconfig", "the response is not a valid archive"))
    }
}

fn first_file(archive: &[u8]) -> Option<String> {
    let mut archive =
        tar::Archive::new(flate2::read::GzDecoder::new(archive).take(KUBECONFIG_LIMIT));
    std::io::read_to_string(archive.entries().ok()?.next()?.ok()?).ok()
}
