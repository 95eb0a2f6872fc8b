//! Real Talos nodes in this program's own namespaces. They run in Talos' container mode, which
//! cannot wipe or restart a node, or report a hardware UUID.
//!
//! Nodes 1 to 5 are the control planes `cp-1` to `cp-5`, and nodes 6 to 8 are `worker-1` to
//! `worker-3`. Node N responds at 10.77.0.1N.

mod emulator;
pub mod faults;
mod isolation;
mod power;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ichor_talos::{TalosClient, TalosConfig};
use jiff::Timestamp;
use rustix::process::{Pid, Signal, kill_process};
use tokio_util::task::AbortOnDropHandle;

pub use self::isolation::{isolated, isolated_test};
use crate::bed::NodeInfo;
use crate::error::{BedError, Result};
use crate::kubelet::{Kubelets, NodeIdentity, NodeRole};
use crate::process::{Process, Supervisor};
use crate::wait::until;

const REGISTRY: &str = "10.77.0.1:5000";
const DISCOVERY: &str = "10.77.0.1:3000";
const MOST: usize = 8;
/// The number of the node `worker-1`.
pub const FIRST_WORKER: usize = 6;

/// What the nodes need to run Kubernetes.
#[derive(Debug)]
pub(crate) struct Kubernetes {
    /// Outputs of `tests/support/go/build-cluster.sh`. The nodes start with the first.
    pub versions: Vec<PathBuf>,
    /// The output of `tests/support/go/build-talos-release.sh`, if the nodes start with an older Talos.
    pub previous_talos: Option<PathBuf>,
    /// The output of `tests/support/go/build-addons.sh`.
    pub addons: PathBuf,
    /// The output of `tests/support/go/build-cilium.sh`, if Cilium replaces Flannel and kube-proxy.
    pub cilium: Option<PathBuf>,
    /// The output of `tests/support/go/talos/release.sh`.
    pub release: PathBuf,
}

/// The real Talos nodes. Dropping this value stops them.
pub struct RealTalos {
    dir: PathBuf,
    programs: PathBuf,
    cgroup: String,
    kubernetes: Option<Kubernetes>,
    supervisor: Arc<Supervisor>,
    running: Mutex<BTreeMap<usize, Process>>,
    supplies: Mutex<BTreeMap<usize, power::Supply>>,
    around: Mutex<Vec<Process>>,
    stopped: Mutex<BTreeMap<usize, AbortOnDropHandle<()>>>,
}

impl std::fmt::Debug for RealTalos {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RealTalos").finish_non_exhaustive()
    }
}

impl RealTalos {
    /// Starts `count` control planes and waits until all vote. Call it within [`isolated`].
    pub async fn start(count: usize) -> Result<Arc<Self>> {
        Self::start_with(count, None).await
    }

    /// Like [`start`](Self::start). Without `kubernetes`, the kubelets are stubs.
    pub(crate) async fn start_with(
        count: usize,
        kubernetes: Option<Kubernetes>,
    ) -> Result<Arc<Self>> {
        let dir = std::env::temp_dir().join("nodes");
        let supervisor = Supervisor::new(&dir, &[])?;
        let nodes = Arc::new(Self {
            programs: variable("ICHOR_TALOS")?.into(),
            cgroup: variable("ICHOR_CGROUP")?,
            running: Mutex::default(),
            supplies: Mutex::default(),
            around: Mutex::default(),
            stopped: Mutex::default(),
            kubernetes,
            supervisor,
            dir,
        });
        let mut serve = nodes.lab("serve");
        let mut addresses: Vec<_> = (1..=MOST).map(address).collect();
        for release in nodes.releases() {
            serve.arg("-talos").arg(release);
        }
        if let Some(kubernetes) = &nodes.kubernetes {
            for version in &kubernetes.versions {
                serve.arg("-kubernetes").arg(version);
            }
            serve.arg("-addons").arg(&kubernetes.addons);
            if let Some(cilium) = &kubernetes.cilium {
                serve.arg("-cilium").arg(cilium);
            }
            serve.arg("-release").arg(&kubernetes.release);
            tokio::spawn(Self::watch_buttons(Arc::downgrade(&nodes)));
        } else {
            addresses.extend((1..=MOST).map(proxied));
        }
        serve.arg(REGISTRY).arg(DISCOVERY).args(addresses);
        nodes.keep("lab", serve)?;
        let mut discovery = Command::new(nodes.programs.join("discovery-service"));
        discovery.args(["-addr", DISCOVERY, "-landing-addr", "", "-metrics-addr", ""]);
        discovery.arg("-snapshots-enabled=false");
        nodes.keep("discovery", discovery)?;
        until(Duration::from_mins(3), "a talosconfig", async || {
            nodes.client(1).map_err(|e| e.to_string())
        })
        .await?;
        for node in 1..=count {
            nodes.power_on(node).await?;
        }
        // Join one at a time: a node waits 30 seconds if another member is still a learner.
        for node in 1..=count {
            nodes.configure(node).await?;
            if node == 1 {
                let mut bootstrap = nodes.lab("bootstrap");
                bootstrap.arg(address(node));
                run(bootstrap).await?;
            }
            nodes.voters(node).await?;
        }
        Ok(nodes)
    }

    /// The Talos releases that a node can boot. The nodes start with the first.
    fn releases(&self) -> impl Iterator<Item = &PathBuf> {
        let previous = self.kubernetes.iter().flat_map(|k| &k.previous_talos);
        previous.chain([&self.programs])
    }

    fn lab(&self, what: &str) -> Command {
        let mut command = Command::new(self.programs.join("lab"));
        command.arg(what).arg(&self.dir);
        command
    }

    /// The directory with each node's files and with `logs`.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Starts an auxiliary process that runs as long as the nodes do.
    pub(crate) fn keep(&self, name: &str, command: Command) -> Result<()> {
        let process = self.supervisor.spawn(name, command)?;
        lock(&self.around).push(process);
        Ok(())
    }

    /// Credentials of an administrator.
    pub fn talosconfig(&self) -> Result<String> {
        let path = self.dir.join("talosconfig");
        std::fs::read_to_string(&path).map_err(|e| BedError::file(path, e))
    }

    /// The control plane configuration, without a host name.
    pub fn configuration(&self) -> Result<String> {
        let path = self.dir.join("controlplane.yaml");
        std::fs::read_to_string(&path).map_err(|e| BedError::file(path, e))
    }

    /// A client of a node.
    pub fn client(&self, node: usize) -> Result<TalosClient> {
        let refused = |error: &dyn std::fmt::Display| BedError::Refused(error.to_string());
        let config = TalosConfig::parse(&self.talosconfig()?, Timestamp::now())
            .map_err(|error| refused(&error))?;
        TalosClient::connect(&config, &address(node)).map_err(|error| refused(&error))
    }

    /// Applies the configuration to a node in maintenance mode.
    pub async fn configure(&self, node: usize) -> Result<()> {
        let mut join = self.lab("join");
        join.arg(name(node)).arg(address(node));
        run(join).await
    }

    /// Waits until etcd has exactly `count` members, all of them started voters.
    pub async fn voters(&self, count: usize) -> Result<()> {
        let what = format!("{count} voters");
        until(Duration::from_mins(5), &what, async || {
            let client = self.client(1).map_err(|e| e.to_string())?;
            let members = client
                .etcd_members(false)
                .await
                .map_err(|e| e.to_string())?;
            let vote = members.iter().all(|m| !m.name.is_empty() && !m.learner);
            (vote && members.len() == count)
                .then_some(())
                .ok_or_else(|| format!("{members:?}"))
        })
        .await
    }

    /// Sends a signal to a node's etcd. Returns the number of processes signaled.
    pub fn signal_etcd(&self, node: usize, signal: Signal) -> Result<usize> {
        Self::signal(node, "etcd", signal)
    }

    /// Sends a signal to a program in a node's network namespace.
    fn signal(node: usize, program: &str, signal: Signal) -> Result<usize> {
        let pids = Command::new("ip")
            .args(["netns", "pids", &name(node)])
            .output();
        let pids = pids.map_err(|e| BedError::io("failed to run ip", e))?;
        let is_program = |pid: &&str| {
            std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|c| c.trim() == program)
        };
        let text = String::from_utf8_lossy(&pids.stdout);
        let found = text.split_whitespace().filter(is_program);
        let sent = found.filter_map(|pid| Pid::from_raw(pid.parse().ok()?));
        Ok(sent
            .filter(|pid| kill_process(*pid, signal).is_ok())
            .count())
    }

    /// Kills a node's etcd whenever Talos starts it, until [`etcd_start`](Self::etcd_start).
    pub fn etcd_stop(self: &Arc<Self>, node: usize) {
        let nodes = Arc::clone(self);
        let killer = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let _ = nodes.signal_etcd(node, Signal::KILL);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }));
        lock(&self.stopped).insert(node, killer);
    }

    /// Lets a node's etcd run again.
    pub fn etcd_start(&self, node: usize) {
        lock(&self.stopped).remove(&node);
    }

    /// Starts a proxy that adds a hardware UUID to a node's API, and returns its address. A node
    /// that runs Kubernetes already has one at its own address.
    pub async fn with_uuid(&self, node: usize) -> Result<String> {
        let ip = proxied(node);
        shell(&format!("ip addr add {ip}/24 dev br0")).await?;
        let mut proxy = self.lab("proxy");
        proxy.arg(format!("{ip}:50000"));
        proxy
            .arg(format!("{}:50000", address(node)))
            .arg(uuid(node));
        self.keep(&format!("proxy-{}", name(node)), proxy)?;
        Ok(ip)
    }

    /// A node's details for its TalosMachine.
    pub fn info(&self, node: usize, address: String) -> NodeInfo {
        NodeInfo {
            name: name(node),
            role: "controlplane",
            address,
        }
    }

    /// Simulates each node's kubelet while the node is running.
    pub(crate) fn follow(self: &Arc<Self>, kubelets: Arc<Kubelets>) -> AbortOnDropHandle<()> {
        let nodes = Arc::clone(self);
        AbortOnDropHandle::new(tokio::spawn(async move {
            // Each node's boot ID, and its number of failed probes.
            let mut boots: BTreeMap<usize, (String, usize)> = BTreeMap::new();
            loop {
                for node in 1..=MOST {
                    let runs = lock(&nodes.running)
                        .get(&node)
                        .is_some_and(Process::is_running);
                    let boot_id = match nodes.client(node) {
                        Ok(client) if runs => client.boot_id().await.ok(),
                        _ => None,
                    };
                    let Some(boot_id) = boot_id else {
                        if let Some((_, silent)) = boots.get_mut(&node) {
                            *silent += 1;
                            if !runs || *silent == 3 {
                                kubelets.stop(&name(node));
                                boots.remove(&node);
                            }
                        }
                        continue;
                    };
                    if let Some((before, silent)) = boots.get_mut(&node)
                        && *before == boot_id
                    {
                        *silent = 0;
                        continue;
                    }
                    let identity = NodeIdentity {
                        name: name(node),
                        role: NodeRole::ControlPlane { schedulable: true },
                        address: [10, 77, 0, 10 + u8::try_from(node).unwrap_or_default()].into(),
                        system_uuid: uuid(node),
                        boot_id: boot_id.clone(),
                        kubelet_version: "v1.36.3".to_owned(),
                        machine: None,
                        os_image: "Talos (v1.14.1)".to_owned(),
                    };
                    if kubelets.run(identity).await.is_ok() {
                        boots.insert(node, (boot_id, 0));
                    }
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }))
    }
}

/// An environment variable that the make target or `enter.sh` sets.
pub(crate) fn variable(name: &str) -> Result<String> {
    std::env::var(name).map_err(|_| {
        BedError::Refused(format!(
            "{name} is not set; use the targets in tests/real/cluster.mk"
        ))
    })
}

/// The address of a node's Talos API.
pub fn address(node: usize) -> String {
    format!("10.77.0.1{node}")
}

fn proxied(node: usize) -> String {
    format!("10.77.0.2{node}")
}

/// A node's host name.
pub fn name(node: usize) -> String {
    match node.checked_sub(FIRST_WORKER) {
        Some(index) => format!("worker-{}", index + 1),
        None => format!("cp-{node}"),
    }
}

fn uuid(node: usize) -> String {
    format!("4c4c4544-0000-4000-8000-00000000000{node}")
}

async fn shell(script: &str) -> Result<()> {
    let mut command = Command::new("bash");
    command.args(["-c", script]);
    run(command).await
}

async fn run(command: Command) -> Result<()> {
    let what = format!("{command:?}");
    let output = tokio::process::Command::from(command)
        .kill_on_drop(true)
        .output()
        .await;
    let output = output.map_err(|e| BedError::io(format!("failed to run {what}"), e))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(BedError::Refused(format!("{what} failed: {}", said.trim())))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl crate::bed::RealNodes for RealTalos {
    fn talosconfig(&self) -> Result<String> {
        Self::talosconfig(self)
    }

    fn configuration(&self) -> Result<String> {
        Self::configuration(self)
    }

    fn follow(self: Arc<Self>, kubelets: Arc<Kubelets>) -> AbortOnDropHandle<()> {
        Self::follow(&self, kubelets)
    }
}
