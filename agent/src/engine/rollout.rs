//! What a procedure needs from the rollout that runs it on one machine.

use ichor_api::obstacle::Obstacle;
use ichor_api::operation::{NodeOperation, OperationPhase};
use ichor_api::rollout::AwaitedDaemonSet;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_rollout::Hold;
use ichor_rules::availability::Symptoms;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::pull::Pull;
use super::state::Slot;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::timers::Timers;
use crate::runtime::waiters::Priority;
use ichor_api::reason::Reason;

/// The objects of one pass.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    pub operation: &'a TalosOperation,
    pub name: &'a str,
    pub machine: Option<&'a TalosMachine>,
    pub cluster: Option<&'a TalosCluster>,
}

impl Subject<'_> {
    /// Whether the agent, and not `spec.drain.timeout` or a user's consent, bounds a blocked drain.
    pub fn has_drain_limit(self) -> bool {
        let options = self
            .cluster
            .zip(self.machine)
            .map(|(c, m)| c.drain_options(m));
        self.operation.is_automatic() && options.is_some_and(|options| options.timeout.is_none())
    }
}

#[async_trait::async_trait]
pub trait Rollout: Send + Sync {
    /// The operation's image pull on `machine`, which the preflight may have started.
    fn pull(&self, machine: &str) -> Slot<Pull>;

    /// What to do with the machine, unless it has finished.
    fn orders(&self, subject: Subject<'_>) -> Option<Orders>;

    /// What the reboot waits for without the lock, if anything. `timer` measures that wait,
    /// and `boot` is the machine's current boot ID.
    fn before_reboot(
        &self,
        ctx: &Context,
        timer: &mut Timers<()>,
        subject: Subject<'_>,
        all: &[TalosMachine],
        boot: Option<&str>,
    ) -> Staging;

    fn after_reboot(&self, machine: &TalosMachine, ended_boot: &str) -> BootOutcome;

    /// Records the machine as in flight if it may start. Called under the lock, before the cordon.
    async fn start(
        &self,
        ctx: &Context,
        subject: Subject<'_>,
    ) -> Result<Result<(), Obstacle>, PassError>;

    /// Checks replicated storage for an operation on one machine whose Node is Ready.
    async fn before_single(
        &self,
        managed: &kube::Client,
        subject: Subject<'_>,
    ) -> Result<(), Obstacle>;

    /// Checks the gates again if the drain has taken long.
    async fn after_drain(&self, ctx: &Context, subject: Subject<'_>) -> Result<(), Obstacle>;

    /// Why a machine that has started must be uncordoned and wait again, if it must.
    async fn gives_way(
        &self,
        ctx: &Context,
        subject: Subject<'_>,
        at: Checkpoint,
    ) -> Option<String>;

    /// Stores the machine's progress. Fails with a conflict if its orders may have changed.
    async fn record(
        &self,
        ctx: &Context,
        subject: Subject<'_>,
        new: Progress<'_>,
    ) -> kube::Result<TalosOperation>;
}

/// Whether the configuration changes that a reboot should apply are staged.
pub enum Staging {
    Settled,
    Awaited(String),
    /// The reboot exists only for changes that cannot be staged now, so the machine is skipped.
    Impossible(String),
}

/// What the operation asks of one machine.
pub struct Orders {
    pub request: NodeOperation,
    /// The place in the queue for the cluster lock, unless the reboot is a repair.
    pub priority: Priority,
    /// Whether the machine is in flight. `None` for an operation on a single machine.
    pub in_flight: Option<bool>,
    pub pause: Option<Hold>,
    /// Why the operation continues without the machine.
    pub skip: Option<String>,
    /// Why a drained machine has to wait before it sends its call.
    pub call_waits: Option<String>,
    pub blocked_since: Option<Time>,
    /// The reboot only undoes the change that has damaged the machine.
    pub is_undo: bool,
    /// The machine has paused an automatic Kubernetes upgrade, which continues once it is ready.
    pub awaits_recovery: bool,
}

impl Orders {
    /// Whether the pause keeps a machine with such a Node from starting.
    pub fn holds(&self, node_ready: Option<bool>) -> bool {
        let is_repair = Symptoms::of_node(node_ready).repair().is_some();
        self.pause.is_some_and(|hold| hold.stops(is_repair))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checkpoint {
    Drain,
    BlockedDrain,
    Call,
}

/// The state of one machine within an operation.
#[derive(Clone, Copy)]
pub struct Progress<'a> {
    pub machine: &'a str,
    pub phase: OperationPhase,
    pub reason: Reason,
    pub message: &'a str,
    /// The boot that the call ended, when that becomes known.
    pub ended_boot: Option<&'a str>,
    /// Replaces the machine's recorded DaemonSets.
    pub daemon_sets: Option<&'a [AwaitedDaemonSet]>,
    pub blocking_pod: Option<&'a ichor_api::machine::DrainPodStatus>,
    pub drain: Option<&'a ichor_api::machine::DrainStatus>,
    /// Forgets the machine's reboot, so that the operation can send another.
    pub requeues: bool,
}

impl<'a> Progress<'a> {
    pub fn new(machine: &'a str, phase: OperationPhase, reason: Reason, message: &'a str) -> Self {
        Self {
            machine,
            phase,
            reason,
            message,
            ended_boot: None,
            daemon_sets: None,
            blocking_pod: None,
            drain: None,
            requeues: false,
        }
    }
}

/// The result of the boot-time changes that a reboot has activated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BootOutcome {
    /// There were none, or the machine is healthy with them.
    #[default]
    Settled,
    /// The machine's health is still being checked.
    Verifying(String),
    /// The machine is unhealthy, and the changes are being reverted.
    Failed(String),
}
