//! The input of every decision.

use ichor_api::conditions::RolloutReason;
use ichor_api::health::HealthCheckFailure;
use ichor_api::recovery::{Recovery, WorkloadRecord};
use ichor_schedule::window::Closed;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::Health;
use crate::workloads::Census;

/// One change, and the cluster that it is to reach. Methods take an index into `machines`.
///
/// `failing_checks`, `storage` and `census` are `None` until they have been read.
#[derive(Clone, Debug)]
pub struct Fleet {
    pub change: Change,
    /// The change's machines in their order, then the cluster's other machines.
    pub machines: Vec<Machine>,
    /// `spec.workers.maxUnavailable` as a number of workers.
    pub limit: usize,
    pub hold: Option<Hold>,
    /// The removal, join or revert that waits for the lock, such as "the removal of worker-3".
    pub rival: Option<String>,
    pub closed: Option<Closed>,
    pub failing_checks: Option<Vec<FailedCheck>>,
    pub storage: Option<Storage>,
    pub census: Option<Census>,
    pub now: Timestamp,
}

#[derive(Clone, Debug, Default)]
pub struct Change {
    pub kind: Kind,
    /// The spec or a patch causes it, and no user's request.
    pub automatic: bool,
    /// A user chose the machines and their order.
    pub named: bool,
    /// Set if a user has run `kubectl ichor start`. The change keeps its purpose.
    pub start: Option<Started>,
}

#[derive(Clone, Debug, Default)]
pub struct Started {
    /// The digests of the health checks that failed at that time, if the user chose to ignore them.
    pub ignored_checks: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// A configuration change that takes effect without a reboot.
    Patch,
    #[default]
    Reboot,
    /// A reboot only to apply the configuration.
    PendingReboot,
    /// An upgrade, with the identifier of the cluster's Talos target.
    Talos(String),
    /// An upgrade to this version.
    Kubernetes(String),
    Rollback,
}

/// Why the whole rollout has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Hold {
    /// A person paused it. Repairs continue.
    Paused,
    /// It paused itself after a failure, and needs new consent.
    Failed,
    Canceled,
}

impl Hold {
    pub fn stops(self, is_repair: bool) -> bool {
        self != Self::Paused || !is_repair
    }
}

/// A health check that does not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedCheck {
    pub reason: RolloutReason,
    /// The entry of `status.healthChecks`.
    pub stored: HealthCheckFailure,
}

/// The state of replicated storage.
pub type Storage = Result<(), StorageProblem>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageProblem {
    pub reason: RolloutReason,
    pub cause: String,
    /// The objects that a waiver has to name.
    pub objects: Vec<String>,
    /// The Node that has all failed copies, and no working one.
    pub confined_to: Option<String>,
}

impl StorageProblem {
    pub fn is_confined_to(&self, node: Option<&str>) -> bool {
        node.is_some() && self.confined_to.as_deref() == node
    }
}

#[derive(Clone, Debug, Default)]
pub struct Machine {
    pub name: String,
    pub control_plane: bool,
    pub state: State,
    pub work: Work,
    pub health: Health,
    pub node: Option<String>,
    pub node_ready: Option<bool>,
    /// Since when the Node is Ready.
    pub ready_since: Option<Time>,
    /// It is off, as its annotation `may-be-off` allows.
    pub is_off: bool,
    /// The Node's `topology.kubernetes.io/zone` label.
    pub zone: Option<String>,
    /// It holds replicated storage or runs an agent replica.
    pub alone: bool,
    /// The volumes that block only this machine, because their last replica is there.
    pub last_replicas: Option<StorageProblem>,
    /// No other Node accepts pods, and the cluster allows no downtime. `None` if that is unknown.
    pub is_last_node: Option<bool>,
    /// See [`crate::standing`].
    pub record: Option<Box<Recovery>>,
    /// See [`crate::workloads`].
    pub workloads: Option<Box<WorkloadRecord>>,
    /// The configuration entries that the change sets or removes on this machine.
    pub entries: Vec<String>,
    pub talos_version: Option<String>,
    pub is_rolled_back: bool,
}

/// How any unfinished operation occupies a machine. Of several, the greatest counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    #[default]
    Idle,
    /// The machine's DaemonSet pods have paused the operation.
    PodsOverdue,
    InFlight,
    /// The machine has returned, and its DaemonSet pods are not Ready yet.
    AwaitsPods,
}

/// How far the rollout has got with a machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum State {
    /// The machine belongs to the cluster, but not to the rollout.
    #[default]
    Outside,
    /// Not started, or uncordoned again.
    Waiting,
    /// Started, and its call has not been sent.
    Draining,
    /// The outcome of its call is not recorded yet.
    Sending,
    /// The call took effect, but the machine may still be running in its previous boot.
    Leaving,
    /// The previous boot has ended, and the machine is not healthy yet.
    Booting,
    /// The machine is healthy and uncordoned, and its DaemonSet pods are not Ready yet.
    Recovering,
    /// The same, after `spec.rollout.delay` and the wait for evicted workloads would have ended.
    Stalled,
    Healthy {
        /// It finished after the last skip, so it counts as a canary.
        proves: bool,
        /// `spec.rollout.delay` has not passed yet.
        delaying: bool,
    },
    Failed,
    Skipped,
}

impl State {
    pub(crate) fn is_sent(self) -> bool {
        matches!(
            self,
            Self::Sending | Self::Leaving | Self::Booting | Self::Recovering | Self::Stalled
        )
    }

    pub fn is_in_flight(self) -> bool {
        self == Self::Draining || self.is_sent()
    }

    pub(crate) fn is_delaying(self) -> bool {
        matches!(self, Self::Healthy { delaying: true, .. })
    }
}
