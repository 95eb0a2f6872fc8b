//! Drains a Node with the semantics of `kubectl drain`, in short passes.
//!
//! [`pass()`] cordons the Node, evicts pods and reports those that remain. The caller writes the
//! status, waits with [`settle`] and calls it again. Every pod goes through the Eviction API,
//! except the agent's own ([`delete_agent_pod`]).

mod calls;
mod concurrency;
mod conditions;
mod cordon;
mod event;
mod evict;
mod forecast;
mod last_replica;
mod pass;
mod report;
mod retry;
mod returned;
mod settle;
#[cfg(test)]
mod tests;
mod volumes;
mod wave;

use std::time::Duration;

use ichor_api::common::DrainOptions;
use ichor_api::machine::DrainStatus;
use ichor_rules::drain::SelectorError;
use k8s_openapi::jiff::Timestamp;

pub use calls::{is_only_node, pods_on};
pub use cordon::uncordon;
pub use event::{announce_blocked, blocked_note};
pub use forecast::lasting_blocker;
pub use pass::{delete_agent_pod, pass};
pub use retry::{Blocker, blocker_now};
pub use settle::settle;
pub use volumes::volume_attachments;

/// An error that stops a whole pass. Failures of single pods are reported in the status instead.
#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    /// The skip selector is invalid.
    #[error(
        "cannot start the drain: {0}. Fix spec.drain.skipSelector on the TalosCluster or TalosMachine"
    )]
    Selector(#[from] SelectorError),
    /// The state of the Node's storage could not be read.
    #[error(transparent)]
    Storage(#[from] ichor_k8s::reader::ReadError),
    /// The cluster lock was lost, so another operation may be running.
    #[error(
        "the drain stopped because the cluster lock was lost; it resumes when the agent reacquires the lock"
    )]
    LockLost,
    /// The API server refused a call.
    #[error("failed to {what}: {}", ichor_k8s::reader::api_cause(.source))]
    Api {
        /// The attempted action.
        what: String,
        /// Why it failed.
        #[source]
        source: Box<kube::Error>,
    },
    /// The API server did not respond in time.
    #[error("failed to {what}: the API server did not respond within {} s", .after.as_secs())]
    Timeout {
        /// The attempted action.
        what: String,
        /// The timeout.
        after: Duration,
    },
    /// Every attempt to update the Node conflicted with another write.
    #[error(
        "failed to {what}: {} attempts conflicted with other updates to the Node",
        cordon::TRIES
    )]
    Contended {
        /// The attempted action.
        what: String,
    },
}

/// The limits of a pass. The defaults are measured; `bench drain` has options to try others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrainLimits {
    /// Concurrent evictions per PodDisruptionBudget. The API server retries conflicts on its status
    /// every half second. Serial evictions are slowest, because each conflicts with the disruption
    /// controller's write, and unlimited concurrency is also slow.
    pub per_budget: usize,
    /// Concurrent evictions per PodDisruptionBudget at the start of a pass.
    pub initial_per_budget: usize,
    /// An eviction is slow if it takes this much longer than the fastest one under the same
    /// PodDisruptionBudget. Slow evictions lower the concurrency, and the others raise it.
    pub slow_eviction: Duration,
    /// The delay between starting two evictions under one PodDisruptionBudget. Pacing cuts
    /// conflicts by a third without slowing the drain.
    pub pace: Duration,
    /// Concurrent evictions that count against no PodDisruptionBudget.
    pub unbudgeted: usize,
    /// Concurrent evictions in total.
    pub in_flight: usize,
    /// The timeout for a read or a patch.
    pub read: Duration,
    /// The timeout for one eviction. The API server itself retries for 10 s.
    pub evict: Duration,
    /// How long after its first eviction a pass may start another.
    pub begin_within: Duration,
    /// The poll interval while pods are leaving.
    pub poll: Duration,
    /// The retry interval while the drain is blocked, and the longest wait between passes.
    pub retry: Duration,
    /// How long an operator may take to allow the eviction of its pod before the drain is blocked.
    pub operator_wait: Duration,
    /// How long the last Ready pod of a ReplicaSet is kept for a replacement to become Ready.
    pub replacement_wait: Duration,
    /// The time that does not count towards `spec.drain.timeout`, because such a pod was kept.
    pub timeout_extension: Duration,
}

impl Default for DrainLimits {
    fn default() -> Self {
        Self {
            per_budget: 24,
            initial_per_budget: 2,
            slow_eviction: Duration::from_secs(2),
            pace: Duration::from_millis(20),
            unbudgeted: 64,
            in_flight: 128,
            read: Duration::from_secs(10),
            evict: Duration::from_secs(30),
            begin_within: Duration::from_secs(30),
            poll: Duration::from_secs(1),
            retry: Duration::from_secs(15),
            operator_wait: Duration::from_mins(2),
            replacement_wait: Duration::from_mins(1),
            timeout_extension: Duration::ZERO,
        }
    }
}

/// What to drain, and how.
#[derive(Clone, Debug)]
pub struct DrainRequest<'a> {
    /// Name of the Node.
    pub node: &'a str,
    /// The UID of the draining operation, which is recorded on the cordoned Node.
    pub operation_uid: &'a str,
    /// The cluster's `spec.drain`, overridden by the machine's.
    pub options: &'a DrainOptions,
    /// The machine is dead, so terminating pods count as gone.
    pub dead: bool,
    /// A pod that is not Ready stays and stops with the machine if a PodDisruptionBudget refuses its eviction.
    pub leaves_unready: bool,
    /// The agent's namespace. Empty if the Node is in another cluster, which has no agent pods.
    pub agent_namespace: &'a str,
    /// `status.drain` from the previous pass.
    pub previous: Option<&'a DrainStatus>,
    /// How long the drain has run, by the caller's monotonic clock.
    pub elapsed: Duration,
    /// The wall-clock time, used only for reporting.
    pub now: Timestamp,
    /// The limits of the pass.
    pub limits: DrainLimits,
}

/// One of the agent's own pods on the Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID, used as the precondition for deleting it.
    pub uid: String,
}

/// How a pass ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrainOutcome {
    /// No pods remain to be evicted.
    Drained,
    /// Pods are terminating. Check again soon.
    Progressing,
    /// The drain waits for a PodDisruptionBudget, a finalizer or an administrator.
    Blocked {
        /// The pods, causes, counts and remedy, for the `Removal` condition.
        message: String,
    },
    /// `spec.drain` forbids evicting some pods, so nothing was evicted.
    Refused {
        /// The pods, causes and remedy.
        message: String,
    },
    /// Only the agent's own pods are left.
    OnlyAgentPods {
        /// The agent pods that are not terminating yet.
        pods: Vec<AgentPod>,
    },
    /// The Node does not exist and its machine is dead, so no other request was made. If the
    /// machine is alive, the pods that are bound to the Node's name still run and are drained.
    NodeMissing,
    /// `spec.drain.timeout` expired with pods remaining. No pod was force-deleted.
    TimedOut {
        /// The pods, causes and timeout.
        message: String,
    },
}

/// The result of a pass.
#[derive(Clone, Debug, PartialEq)]
pub struct DrainPass {
    /// The new `status.drain`.
    pub status: DrainStatus,
    /// How it ended.
    pub outcome: DrainOutcome,
    /// The longest wait before the next pass. [`settle`] returns sooner if pods are deleted.
    pub again: Duration,
    /// A message that names the pods that arrived after the cordon.
    pub came_back: Option<String>,
    /// Whether the last Ready pod of a ReplicaSet was kept.
    pub(crate) keeps_replica: bool,
    /// The agent's pods, once all other pods that the drain evicts are terminating.
    pub(crate) movable_agents: Vec<AgentPod>,
    /// The UIDs of terminating pods.
    pub(crate) leaving: Vec<String>,
    /// The pod list's resourceVersion, from which [`settle`] watches.
    pub(crate) resource_version: Option<String>,
}

/// Reports whether the lock is still held. Called before every write.
type Held<'a> = &'a (dyn Fn() -> bool + Sync);
