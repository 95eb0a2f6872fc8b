//! Reads what Talos knows about Kubernetes on a machine.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::IpAddr;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::client::TalosClient;
use crate::error::CallError;

/// The most bytes that a kubeconfig archive may have, compressed or not.
const KUBECONFIG_LIMIT: usize = 1 << 20;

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

/// The settings of a control plane's API server.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiServer {
    /// The image, which may be Talos' default.
    pub image: String,
    /// The port on which the server listens.
    pub local_port: Option<u16>,
    #[expect(clippy::zero_sized_map_values, reason = "the values may be secret")]
    extra_args: Option<BTreeMap<String, IgnoredAny>>,
}

impl ApiServer {
    /// Whether the machine configuration sets the flag `name`.
    pub fn has_flag(&self, name: &str) -> bool {
        self.extra_args
            .as_ref()
            .is_some_and(|flags| flags.contains_key(name))
    }
}

impl TalosClient {
    /// The settings of the API server. `None` on a worker.
    pub async fn api_server(&self) -> Result<Option<ApiServer>, CallError> {
        let (_, namespace, kind, id) = COMPONENTS[0];
        self.find_yaml(namespace, kind, id).await
    }

    /// The virtual IPs that the machine holds now.
    pub async fn virtual_ips(&self) -> Result<Vec<IpAddr>, CallError> {
        let all = self
            .list("network-config", "AddressSpecs.net.talos.dev")
            .await?;
        // The IDs have the form `vip/LINK/LINK/ADDRESS/BITS`.
        let ids = all
            .into_iter()
            .filter_map(|resource| Some(resource.metadata?.id));
        Ok(ids
            .filter_map(|id| id.strip_prefix("vip/")?.rsplit('/').nth(1)?.parse().ok())
            .collect())
    }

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
        let call = machine.kubeconfig(());
        let archive = self
            .read_bytes("Kubeconfig", KUBECONFIG_LIMIT, call)
            .await?;
        first_file(&archive)
            .ok_or_else(|| self.odd("Kubeconfig", "the response is not a valid archive"))
    }
}

fn first_file(archive: &[u8]) -> Option<String> {
    let mut archive =
        tar::Archive::new(flate2::read::GzDecoder::new(archive).take(KUBECONFIG_LIMIT as u64));
    std::io::read_to_string(archive.entries().ok()?.next()?.ok()?).ok()
}
