//! A Kubernetes cluster on [real Talos nodes](crate::real_talos), with real kubelets, static pods,
//! kube-proxy, Flannel and CoreDNS. The control planes also run workloads, and share a virtual IP.
//!
//! The cluster differs from production in these ways:
//!
//! - Nodes cannot be wiped, so a removal ends with a power-off and `skip-reset`.
//! - CPU and memory limits are not enforced, and kube-proxy uses iptables.
//! - All images are assembled from Go modules and packages, and the plugin is a debug build.
//! - Talos 1.13 runs etcd 3.6.16 instead of 3.6.12, and the containerd of Talos 1.14.
//! - Flannel's daemon is real, but a small program replaces its CNI plugin. CoreDNS has only the plugins that Talos uses.

mod fault_command;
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
use crate::real_talos::{FIRST_WORKER, Kubernetes, RealTalos, address, variable};

/// The unit of every timeout in a real cluster.
pub const MINUTE: Duration = Duration::from_mins(1);

/// The address that moves between the control planes. It is below the nodes' own addresses, so the
/// kubelet and etcd would choose it if Talos did not exclude it.
pub const VIRTUAL_IP: &str = "10.77.0.5";

/// The nodes of a new cluster, and the versions that they start with.
#[derive(Clone, Copy, Debug, Default)]
pub struct Layout {
    /// The number of control planes.
    pub control_planes: usize,
    /// The number of workers.
    pub workers: usize,
    /// Starts with Talos 1.13 instead of 1.14. The registry has the installers of both.
    pub previous_talos: bool,
    /// Starts with Kubernetes 1.33 instead of 1.34. The registry has the images of both.
    pub previous_kubernetes: bool,
    /// Runs Cilium instead of Flannel and kube-proxy.
    pub cilium: bool,
}

impl Layout {
    /// Only control planes, with the current versions.
    pub fn control_planes(count: usize) -> Self {
        Self {
            control_planes: count,
            ..Self::default()
        }
    }

    /// The numbers of the nodes.
    pub fn nodes(self) -> impl Iterator<Item = usize> {
        (1..=self.control_planes).chain(FIRST_WORKER..FIRST_WORKER + self.workers)
    }
}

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
    /// The nodes that the cluster started with.
    pub layout: Layout,
}

impl Cluster {
    /// Starts the nodes and waits for their system pods. Ichor is not installed yet.
    /// Call it within [`isolated`](crate::real_talos::isolated).
    pub async fn start(layout: Layout) -> Result<Self> {
        let directory = |name: &str| variable(name).map(PathBuf::from);
        let optional = |wanted: bool, name: &str| wanted.then(|| directory(name)).transpose();
        let (current, addons) = (directory("ICHOR_KUBERNETES")?, directory("ICHOR_ADDONS")?);
        let logs = directory("ICHOR_LAB_LOGS")?;
        let terminal = Terminal::new(
            std::env::temp_dir().join("home"),
            &[current.join("bin"), addons.join("bin")],
        )?;
        let older = optional(layout.previous_kubernetes, "ICHOR_PREVIOUS_KUBERNETES")?;
        let cilium = optional(layout.cilium, "ICHOR_CILIUM")?;
        let kubernetes = Kubernetes {
            cilium: cilium.clone(),
            versions: older.into_iter().chain([current]).collect(),
            previous_talos: optional(layout.previous_talos, "ICHOR_PREVIOUS_TALOS")?,
            addons,
            release: directory("ICHOR_RELEASE")?,
        };
        terminal.write_launcher(&logs.join("shell"))?;
        terminal.log(format_args!("starting a cluster: {layout:?}"));
        let count = layout.control_planes;
        let nodes = RealTalos::start_with(count, Some(kubernetes)).await?;
        for worker in layout.nodes().skip(count) {
            nodes.power_on(worker).await?;
            nodes.configure(worker).await?;
        }

        fault_command::serve(terminal.home(), &nodes, layout)
            .map_err(|e| BedError::file(terminal.home(), e))?;
        // The kubelet deletes the logs of deleted pods; hard links preserve them.
        let mut preserve = Command::new("bash");
        preserve.current_dir(nodes.dir());
        preserve.args([
            "-c",
            "while sleep 3; do cp -aln */var/log/pods logs 2>/dev/null; done",
        ]);
        nodes.keep("preserve-pod-logs", preserve)?;

        let endpoints: Vec<_> = (1..=count).map(address).collect();
        let script = format!(
            "cp ../nodes/{{talosconfig,controlplane.yaml}} .; talosctl config endpoint {}; talosctl -n {} kubeconfig",
            endpoints.join(" "),
            address(1),
        );
        terminal.run(&script).await?;
        if let Some(cilium) = cilium {
            let apply = format!(
                "until kubectl apply -f '{}/cilium.yaml' &>/dev/null; do sleep 3; done",
                cilium.display()
            );
            terminal.run(&apply).await?;
        }
        let client = connect(&terminal, None).await?;
        let cluster = Self {
            nodes,
            terminal,
            logs,
            client,
            layout,
        };
        cluster.system_pods_ready().await?;
        // Talos reads the kubelet's pods every 15 seconds, and `doctor` reports Talos' view.
        let script = format!(
            "until [ \"$(talosctl -n {} get staticpodstatus | grep -cw True)\" = {} ]; do sleep 1; done",
            endpoints.join(","),
            3 * count,
        );
        cluster.terminal.run(&script).await?;
        // Talos labels a new Node only after a backoff, and `init` reads the role from that label.
        let script = format!(
            "until [ \"$(kubectl get nodes -l node-role.kubernetes.io/control-plane -o name | wc -l)\" = {count} ]; do sleep 1; done"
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
        self.system_pods_ready().await
    }

    /// The administrator's client for the API server at `host`.
    pub async fn client_of(&self, host: &str) -> Result<Client> {
        connect(&self.terminal, Some(host)).await
    }

    /// Waits for each control plane's static pods, the pod network, and CoreDNS.
    pub async fn system_pods_ready(&self) -> Result<()> {
        let layout = self.layout;
        let nodes = layout.nodes().count();
        // Each node has kube-proxy and Flannel, or Cilium's agent. Cilium also has two operators.
        let network = nodes + if layout.cilium { nodes.min(2) } else { nodes };
        let expected = 3 * layout.control_planes + network + 2;
        self.until(
            "the system pods to be ready",
            10 * MINUTE,
            "kube-system",
            |pods: &[Pod]| {
                (pods.iter().filter(|pod| is_ready(pod)).count() == expected).then_some(())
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
             get nodes,pods,leases,events -o wide >objects.txt; get tcl,tm,tcp,talosoperations -o yaml >ichor.yaml",
            self.logs.display()
        );
        let _ = self.terminal.run(&script).await;
    }
}

/// Reads the terminal's kubeconfig. `host` replaces the server in it.
async fn connect(terminal: &Terminal, host: Option<&str>) -> Result<Client> {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let invalid = |e| BedError::Refused(format!("the kubeconfig is invalid: {e}"));
    let mut kubeconfig =
        Kubeconfig::read_from(terminal.home().join(".kube/config")).map_err(invalid)?;
    if let Some((host, cluster)) = host.zip(kubeconfig.clusters[0].cluster.as_mut()) {
        cluster.server = Some(format!("https://{host}:6443"));
    }
    let options = kube::config::KubeConfigOptions::default();
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &options)
        .await
        .map_err(invalid)?;
    config.proxy_url = None;
    Client::try_from(config).map_err(|e| BedError::api("failed to create a client", e))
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
