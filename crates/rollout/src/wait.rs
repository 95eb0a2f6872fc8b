//! Every cause for which a machine can wait, with its reason and its message.

use ichor_api::conditions::RolloutReason;
use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use ichor_schedule::window::Closed;

use crate::queue::Failure;
use crate::{FailedCheck, Gate, Hold, StorageProblem};

/// Why a machine may not proceed. Match it without a wildcard, so that a new wait reaches every plan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wait {
    #[error("the rollout is {}", if *.0 == Hold::Canceled { "canceled" } else { "paused" })]
    Held(Hold),
    #[error("waiting for {0}, which has priority")]
    Yielded(String),
    #[error("waiting for {0}, which goes first")]
    Turn(String),
    #[error(
        "waiting for {0}, because a control plane never restarts together with another machine"
    )]
    ControlPlane(String),
    #[error("waiting for the canary {0} to become healthy")]
    Canary(String),
    #[error(
        "waiting for {0}, because a worker with replicated storage or an agent replica restarts alone"
    )]
    Alone(String),
    #[error("waiting for {0}, which is in a different zone")]
    Zone(String),
    #[error("waiting for spec.rollout.delay to pass after {0}")]
    Delay(String),
    #[error("no worker can restart, because spec.workers.maxUnavailable is 0")]
    ZeroLimit,
    /// The rollout's own machines fill the window.
    #[error("waiting for a worker to finish, because spec.workers.maxUnavailable allows {0}")]
    Full(usize),
    /// Workers that the rollout is not working on fill the window.
    #[error("spec.workers.maxUnavailable is reached by unavailable workers: {}", .0.join(", "))]
    Unavailable(Vec<String>),
    #[error("waiting to learn the outcome of the request to {0}")]
    Call(String),
    #[error("waiting for the patches of {0}, which are applied before its upgrade")]
    Patches(String),
    /// A patch is queued behind this machine.
    #[error("{}", queue(.0, *.1))]
    Queue(String, Option<Failure>),
    #[error(transparent)]
    Closed(Closed),
    #[error("waiting for {machine} to recover from its last change: {loss}")]
    Loss { machine: String, loss: String },
    #[error("waiting for the workloads of {machine}: {cause}")]
    Workload { machine: String, cause: String },
    #[error("waiting for {}", .0.stored.message)]
    HealthCheck(FailedCheck),
    #[error("{}: {}", storage(.0.reason), .0.cause)]
    Storage(StorageProblem),
    #[error("waiting to drain {0}, because no other Node accepts pods")]
    LastNode(String),
}

impl Wait {
    pub fn gate(&self) -> Gate {
        self.classify().0
    }

    /// The reason that an operation reports.
    pub fn reason(&self) -> Reason {
        self.classify().1
    }

    fn classify(&self) -> (Gate, Reason) {
        match self {
            Self::Held(_) | Self::Closed(Closed::Paused(_)) => (Gate::Pause, Reason::RolloutPaused),
            Self::Closed(Closed::Invalid(..) | Closed::Until(_)) => {
                (Gate::Window, Reason::WindowClosed)
            }
            Self::Turn(_)
            | Self::ControlPlane(_)
            | Self::Canary(_)
            | Self::Alone(_)
            | Self::Zone(_)
            | Self::Full(_)
            | Self::Call(_)
            | Self::Patches(_)
            | Self::Queue(..) => (Gate::Pace, Reason::Queued),
            Self::Yielded(_) => (Gate::Pace, Reason::Yielded),
            Self::Delay(_) => (Gate::Pace, Reason::Delay),
            Self::ZeroLimit | Self::Unavailable(_) => (Gate::Pace, Reason::MaxUnavailable),
            Self::Loss { .. } => (Gate::Losses, Reason::NotRecovered),
            Self::HealthCheck(check) => (Gate::HealthChecks, check.reason.into()),
            Self::Storage(problem) => (Gate::Storage, problem.reason.into()),
            Self::Workload { .. } => (Gate::Workloads, Reason::WorkloadsNotReady),
            Self::LastNode(_) => (Gate::LastNode, Reason::LastWorker),
        }
    }
}

impl From<&Wait> for Obstacle {
    fn from(wait: &Wait) -> Self {
        let mut obstacle = Self::new(wait.reason(), wait.to_string());
        match wait {
            Wait::Storage(problem) => obstacle.objects.clone_from(&problem.objects),
            Wait::Unavailable(workers) => obstacle.machines.clone_from(workers),
            Wait::Loss { machine, .. } | Wait::Workload { machine, .. } => {
                obstacle.machines.push(machine.clone());
            }
            _ => {}
        }
        obstacle
    }
}

fn storage(reason: RolloutReason) -> &'static str {
    match reason {
        RolloutReason::StorageFaulted => "blocked because replicated storage needs a repair",
        RolloutReason::StorageUnknown => {
            "waiting because the state of replicated storage is unknown"
        }
        _ => "waiting for replicated storage to recover",
    }
}

fn queue(name: &str, failure: Option<Failure>) -> String {
    match failure {
        Some(Failure::Unhealthy | Failure::Reverted) => {
            format!("rollout blocked: {name} is unhealthy after a configuration change")
        }
        Some(Failure::Refused) => {
            format!("rollout blocked: the configuration was rejected on {name}")
        }
        None => format!("waiting for {name} to pass its health check after a configuration change"),
    }
}
