//! The options of a test cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

use crate::controlplane::users::User;
use crate::error::Result;
use crate::gitops::{Manager, Parts};
use crate::kubelet::{KubeletOptions, Kubelets};

use super::NodeInfo;

/// Talos nodes that run outside the test bed.
pub trait RealNodes: std::fmt::Debug + Send + Sync {
    /// An administrator's talosconfig.
    fn talosconfig(&self) -> Result<String>;
    /// The configuration of a control plane.
    fn configuration(&self) -> Result<String>;
    /// Runs a simulated kubelet for each node while the node is up.
    fn follow(self: Arc<Self>, kubelets: Arc<Kubelets>) -> AbortOnDropHandle<()>;
}

/// Where the API server stores its objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum EtcdMode {
    /// In a separate etcd, so the API stays available if the simulated cluster loses quorum.
    #[default]
    Separate,
    /// In the etcd of the simulated control planes.
    Shared,
}

/// Where the agent's pods run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum AgentPlacement {
    /// On an extra Node that Ichor does not manage.
    #[default]
    Aside,
    /// On the managed machines, as in production.
    Nodes,
}

/// A callback for each line of progress.
pub type Progress = Arc<dyn Fn(&str) + Send + Sync>;

/// The components of a test bed, and the timings of its simulators.
#[derive(Clone)]
pub struct BedOptions {
    /// The number of approved control planes, at least 1. A spare is always added.
    pub control_planes: usize,
    /// Workers.
    pub workers: usize,
    /// Real Talos nodes, and the subset that has approved TalosMachines. Set `control_planes` and
    /// `workers` to 0 to run no simulated machines.
    pub real: Option<(Arc<dyn RealNodes>, Vec<NodeInfo>)>,
    /// The Talos release that the nodes behave like: `1.13` or `1.14`.
    pub talos: String,
    /// Which etcd the API server uses.
    pub etcd: EtcdMode,
    /// How many agents run: 0 to 2. With none there is no webhook either.
    pub agents: usize,
    /// Additional agent arguments (`--lease-duration=3s`, `--divide-durations=60`).
    pub agent_args: Vec<String>,
    /// Whether the agents log every reconcile, so that tests can count them.
    pub log_reconciles: bool,
    /// A prebuilt agent binary. Without one, the agent is built.
    pub agent_program: Option<PathBuf>,
    /// Additional environment variables of the agents.
    pub agent_env: Vec<(String, String)>,
    /// Which nodes run the agent's pods.
    pub agent_placement: AgentPlacement,
    /// How long a Node can miss heartbeats before it becomes `Unknown`.
    pub node_monitor_grace: Duration,
    /// Options for the simulated kubelets.
    pub kubelet: KubeletOptions,
    /// How long things take on the simulated machines.
    pub timings: crate::sim::Timings,
    /// Users besides `admin`, `editor` and `viewer`.
    pub users: Vec<User>,
    /// The GitOps controller. Setting one adds two workers that are managed in Git: `m1` (approved)
    /// and `m2` (pending).
    pub gitops: Manager,
    /// Whether the Git host and GitOps controller are simulated or real.
    pub gitops_parts: Parts,
    /// The state directory. Defaults to a temporary one that is removed with the test bed.
    pub state: Option<PathBuf>,
    /// The shell command that installs Ichor. Defaults to applying the overlay for clusters in the
    /// `default` namespace.
    pub install: Option<String>,
    /// Whether to create the TalosCluster and its TalosMachines.
    pub declare: bool,
    /// Whether to wait at the start until the agent has adopted every approved machine.
    pub wait_for_adoption: bool,
    /// A callback for each line of progress.
    pub progress: Progress,
}

impl Default for BedOptions {
    fn default() -> Self {
        Self {
            control_planes: 3,
            workers: 2,
            real: None,
            talos: "1.14".to_owned(),
            etcd: EtcdMode::Separate,
            agents: 1,
            agent_args: Vec::new(),
            log_reconciles: true,
            agent_program: None,
            agent_env: Vec::new(),
            agent_placement: AgentPlacement::Aside,
            node_monitor_grace: Duration::from_secs(5),
            kubelet: KubeletOptions::default(),
            timings: crate::sim::Timings::default(),
            users: Vec::new(),
            gitops: Manager::None,
            gitops_parts: Parts::StandIn,
            state: None,
            install: None,
            declare: true,
            wait_for_adoption: true,
            progress: Arc::new(|line| tracing::info!("{line}")),
        }
    }
}

impl BedOptions {
    /// Equal for options that describe the same cluster.
    pub(crate) fn sharing_key(&self) -> String {
        let Self {
            control_planes,
            workers,
            real,
            talos,
            etcd,
            agents,
            agent_args,
            log_reconciles,
            agent_program,
            agent_env,
            agent_placement,
            node_monitor_grace,
            kubelet,
            timings,
            users,
            gitops,
            gitops_parts,
            install,
            declare,
            wait_for_adoption,
            state: _,
            progress: _,
        } = self;
        let users: Vec<_> = users
            .iter()
            .map(|user| (&user.name, &user.groups))
            .collect();
        let real = real
            .as_ref()
            .map(|(lab, nodes)| (Arc::as_ptr(lab).addr(), nodes));
        let machines = (control_planes, workers, real, talos, kubelet, timings);
        let kubernetes = (etcd, node_monitor_grace, users, gitops, gitops_parts);
        let agents = (
            agents,
            agent_args,
            agent_env,
            agent_program,
            agent_placement,
        );
        let setup = (log_reconciles, install, declare, wait_for_adoption);
        format!("{machines:?} {kubernetes:?} {agents:?} {setup:?}")
    }

    /// The cluster's `spec.controlPlane.count`: the largest of 1, 3 and 5 that does not exceed the
    /// number of control planes. Two control planes give 3, as in a growing cluster.
    pub fn declared_count(&self) -> i32 {
        let real = self.real.as_ref().map_or(0, |(_, nodes)| nodes.len());
        match self.control_planes + real {
            0 | 1 => 1,
            2..=4 => 3,
            _ => 5,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_count_is_one_three_or_five() {
        let of = |control_planes| {
            BedOptions {
                control_planes,
                ..BedOptions::default()
            }
            .declared_count()
        };
        let counts: Vec<i32> = (1..=7).map(of).collect();
        assert_eq!(counts, [1, 3, 3, 3, 5, 5, 5]);
    }
}
