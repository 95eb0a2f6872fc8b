//! A Kubernetes cluster on [real Talos nodes](crate::real_talos), with real kubelets, static pods
//! and kube-proxy. Every node is a control plane that also runs workloads.

mod install;
mod terminal;

use std::fmt::Debug;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::config::Kubeconfig;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;

pub use self::terminal::Terminal;
use crate::error::{BedError, Result};
use crate::real_talos::{Kubernetes, RealTalos, address, variable};

/// The unit of every timeout in a real cluster.
pub const MINUTE: Duration = Duration::from_mins(1);

/// A running cluster. It ends with the lab.
pub struct Cluster {
    /// The Talos nodes.
    pub nodes: Arc<RealTalos>,
    /// The administrator's shell.
    pub terminal: Terminal,
    /// The directory in which logs are kept.
    pub logs: PathBuf,
    /// The administrator's client.
    pub client: Client,
}

impl Cluster {
    /// Starts `count` nodes and waits for their system pods. Ichor is not installed yet.
    /// Call it within [`isolated`](crate::real_talos::isolated).
    pub async fn start(count: usize) -> Result<Self> {
        Self::start_from(count, None).await
    }

    /// Like [`start`](Self::start), but with the older Kubernetes in `previous`, a directory from
    /// `build-cluster.sh`. The registry has the images of both versions.
    pub async fn start_from(count: usize, previous: Option<PathBuf>) -> Result<Self> {
        let kubernetes = Kubernetes {
            previous,
            files: variable("ICHOR_KUBERNETES")?.into(),
            release: variable("ICHOR_RELEASE")?.into(),
        };
        let logs = PathBuf::from(variable("ICHOR_LAB_LOGS")?);
        let terminal = Terminal::new(
            std::env::temp_dir().join("home"),
            &kubernetes.files.join("bin"),
        )?;
        terminal.write_launcher(&logs.join("shell"))?;
        terminal.log(format_args!("starting a {count}-node cluster"));
        let nodes = RealTalos::start_with(count, Some(kubernetes)).await?;

        // The kubelet deletes the logs of deleted pods; hard links preserve them.
        let mut preserve = Command::new("bash");
        preserve.current_dir(nodes.dir());
        preserve.args([
            "-c",
            "while sleep 3; do cp -aln cp-*/var/log/pods logs 2>/dev/null; done",
        ]);
        nodes.keep("preserve-pod-logs", preserve)?;

        let endpoints: Vec<_> = (1..=count).map(address).collect();
        let script = format!(
            "cp ../nodes/{{talosconfig,controlplane.yaml}} .; talosctl config endpoint {}; talosctl -n {} kubeconfig",
            endpoints.join(" "),
            address(1),
        );
        terminal.run(&script).await?;
        let _ = rustls::crypto::ring::default_provider().install_default();
        let invalid = |e| BedError::Refused(format!("the kubeconfig is invalid: {e}"));
        let kubeconfig =
            Kubeconfig::read_from(terminal.home().join(".kube/config")).map_err(invalid)?;
        let options = kube::config::KubeConfigOptions::default();
        let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &options)
            .await
            .map_err(invalid)?;
        config.proxy_url = None;
        let client =
            Client::try_from(config).map_err(|e| BedError::api("failed to create a client", e))?;
        let cluster = Self {
            nodes,
            terminal,
            logs,
            client,
        };
        cluster.system_pods_ready(count).await?;
        // Talos reads the kubelet's pods every 15 seconds, and `doctor` reports Talos' view.
        let script = format!(
            "until [ \"$(talosctl -n {} get staticpodstatus | grep -cw True)\" = {} ]; do sleep 1; done",
            endpoints.join(","),
            3 * count,
        );
        cluster.terminal.run(&script).await?;
        Ok(cluster)
    }

    /// Wipes the only node, and bootstraps it again with its original configuration and secrets.
    pub async fn recreate_single_node(&self) -> Result<()> {
        self.nodes.power_off(1).await?;
        self.terminal
            .run("mv ../nodes/cp-1 ../nodes/wiped-cp-1")
            .await?;
        self.nodes.power_on(1).await?;
        self.nodes.configure(1).await?;
        let talosctl = format!("talosctl -n {}", address(1));
        let script = format!(
            "until {talosctl} service etcd 2>&1 | grep Preparing >/dev/null; do sleep 1; done; {talosctl} bootstrap"
        );
        self.terminal.run(&script).await?;
        self.system_pods_ready(1).await
    }

    /// Waits until `count` nodes each have three ready static pods and kube-proxy.
    pub async fn system_pods_ready(&self, count: usize) -> Result<()> {
        self.until(
            "the system pods to be ready",
            10 * MINUTE,
            "kube-system",
            |pods: &[Pod]| {
                (pods.iter().filter(|pod| is_ready(pod)).count() == 4 * count).then_some(())
            },
        )
        .await
    }

    /// Lists the objects in a namespace until `check` returns a value. Tolerates API outages.
    pub async fn until<K, T>(
        &self,
        what: &str,
        limit: Duration,
        namespace: &str,
        mut check: impl FnMut(&[K]) -> Option<T>,
    ) -> Result<T>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        self.terminal.log(format_args!("waiting for {what}"));
        let api = Api::<K>::namespaced(self.client.clone(), namespace);
        let (started, all) = (Instant::now(), ListParams::default());
        loop {
            let detail = match crate::wait::bounded(Duration::from_secs(5), api.list(&all)).await {
                Ok(list) => match check(&list.items) {
                    Some(value) => return Ok(value),
                    None => String::new(),
                },
                Err(error) => error,
            };
            if started.elapsed() > limit {
                return Err(BedError::Timeout {
                    what: what.to_owned(),
                    seconds: limit.as_secs(),
                    detail,
                });
            }
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    }

    /// Saves the cluster's objects with the logs, if the API server responds.
    pub async fn save_state(&self) {
        let script = format!(
            "set +e; cd '{}'; get() {{ timeout 20 kubectl get -A \"$@\"; }}; \
             get nodes,pods,leases,events -o wide >objects.txt; get ichor -o yaml >ichor.yaml",
            self.logs.display()
        );
        let _ = self.terminal.run(&script).await;
    }
}

/// Whether a pod is ready and not being deleted.
pub fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|c| c.type_ == "Ready" && c.status == "True")
}
