//! Which checks a machine must pass before Ichor disrupts it, and in which order.
//!
//! [`crate::evaluate`] runs them: on direct reads in the agent, and on status in `kubectl ichor plan`.
//!
//! A worker's operation continues without etcd's member list, and then detects a membership change only by the number
//! of control plane TalosMachines. The reboot of a control plane whose own components are not ready does not wait for
//! those of its peers.

use ichor_api::conditions::{BlockedReason, ClusterReason, HEALTHY};
use ichor_api::{TalosCluster, TalosMachine};
use kube::ResourceExt as _;

use crate::{Check, Rule};

/// A way to take down a machine, or a part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disruption {
    /// Restarts the kubelet or a control plane component.
    Restart,
    /// Reboots the machine, or powers it off.
    Reboot,
    /// Reboots the only control plane to undo a failed boot. It has no etcd or API then.
    RepairSoleVoter,
    /// Removes the machine from the cluster.
    Remove,
    /// Removes the etcd member that the machine had before it lost its disk.
    ReplaceMember,
}

/// One check in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safeguard {
    /// The remaining control planes are a majority.
    Quorum,
    /// Every etcd member has a TalosMachine.
    MemberOwners,
    /// etcd stays healthy after the member has left.
    LiveEtcd,
    /// The member has failed, and etcd can accept the same machine again.
    DeadMember,
    /// Enough control planes remain for `spec.controlPlane.count`.
    DeclaredCount,
    /// etcd keeps its quorum while the member is down.
    Away,
    /// The other control planes are running, and their components are ready.
    Peers,
    /// Another machine can run workloads.
    LastWorker,
    /// No other TalosCluster manages the same etcd.
    Duplicate,
    /// See [`alone`].
    Alone,
}

impl Disruption {
    /// The checks for `machine`. The first one that fails is reported.
    pub fn safeguards(self, machine: &TalosMachine) -> &'static [Safeguard] {
        #[allow(clippy::enum_glob_use, reason = "a table")]
        use Safeguard::*;
        match (self, machine.is_control_plane()) {
            // A member without a machine cannot be probed, so `LiveEtcd` would report it as
            // unhealthy and suggest the wrong fix.
            (Self::Remove, true) => &[
                Quorum,
                MemberOwners,
                LiveEtcd,
                DeadMember,
                DeclaredCount,
                Duplicate,
                Peers,
                Alone,
            ],
            (Self::Reboot, true) => &[Away, Peers, Duplicate, Alone],
            (Self::Restart, true) => &[Peers, Duplicate, Alone],
            (Self::Remove | Self::Reboot, false) => &[LastWorker, Duplicate, Alone],
            (Self::Restart, false) => &[Duplicate, Alone],
            (Self::ReplaceMember, _) => &[DeadMember, Duplicate],
            (Self::RepairSoleVoter, _) => &[Duplicate],
        }
    }
}

/// Makes `target` wait while it would exceed the limits together with the `disrupted` machines. A
/// control plane goes down alone, and at most `spec.workers.maxUnavailable` workers go down together.
pub fn alone(
    target: &TalosMachine,
    disrupted: &[&TalosMachine],
    cluster: &TalosCluster,
    workers: usize,
) -> Option<Check> {
    let others = || {
        disrupted
            .iter()
            .filter(|other| other.metadata.name != target.metadata.name)
    };
    let is_full = others().count() >= cluster.max_unavailable(workers);
    let other =
        others().find(|other| is_full || target.is_control_plane() || other.is_control_plane())?;
    let message = format!(
        "waiting for {} to recover from a configuration change or a reboot",
        other.name_any()
    );
    Some(Check::wait(
        Rule::Alone,
        BlockedReason::Yielded,
        None,
        message,
    ))
}

/// Blocks a disruption, because another TalosCluster manages the same etcd cluster.
pub fn duplicate(message: String) -> Check {
    Check::refuse(Rule::MemberOwners, BlockedReason::Held, None, message)
}

/// Describes another TalosCluster that manages the same etcd, if the cluster's status reports one.
pub fn reported_duplicate(cluster: &TalosCluster) -> Option<&str> {
    let healthy = cluster.condition(HEALTHY)?;
    (healthy.reason == ClusterReason::DuplicateCluster).then_some(healthy.message.as_str())
}
