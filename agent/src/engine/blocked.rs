//! Why work cannot continue now.

use crate::safeguards::mode;
use crate::safeguards::restore::Hold;
use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use ichor_api::restore::HeldWorkKind;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_rollout::Wait;
use kube::ResourceExt as _;

use crate::runtime::time::stamp;

/// A reason, and a message without a countdown, so that waiting causes no status writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    pub reason: Reason,
    pub message: String,
    /// Set if a gate of the rollout is the cause.
    pub wait: Option<Box<Wait>>,
}

impl Blocked {
    pub fn new(reason: impl Into<Reason>, message: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            message: message.into(),
            wait: None,
        }
    }

    /// The record of this wait, if a user chose it or it needs a person when it lasts.
    pub fn obstacle(&self, earlier: Option<&Obstacle>) -> Option<Box<Obstacle>> {
        if !matches!(self.reason, Reason::WindowClosed | Reason::RolloutPaused) {
            self.reason.remedy()?;
        }
        let mut obstacle = Obstacle::after(earlier, self.reason, &self.message, stamp());
        if let Some(Wait::Storage(problem)) = self.wait.as_deref() {
            obstacle.objects.clone_from(&problem.objects);
        } else if let Some(Wait::Unavailable(workers)) = self.wait.as_deref() {
            obstacle.machines.clone_from(workers);
        }
        Some(Box::new(obstacle))
    }

    /// `cluster` is in `Observe` mode.
    pub fn observed(cluster: &TalosCluster) -> Self {
        Self::new(Reason::ObserveMode, ichor_rules::mode::cause(cluster))
    }

    /// Why `operation` starts no machine, if the operation is held after a migration.
    pub fn after_migration(cluster: &TalosCluster, operation: &TalosOperation) -> Option<Self> {
        let hold = mode::check_migration(cluster, HeldWorkKind::Operation, &operation.name_any());
        hold.err().map(Self::from)
    }

    /// A check before a Kubernetes upgrade failed, or could not be made.
    pub fn check(cause: impl std::fmt::Display) -> Self {
        Self::new(Reason::PreflightFailed, cause.to_string())
    }
}

impl From<crate::probe::components::ComponentError> for Blocked {
    fn from(error: crate::probe::components::ComponentError) -> Self {
        Self::check(error)
    }
}

impl From<Hold> for Blocked {
    fn from(hold: Hold) -> Self {
        Self::new(hold.reason(), hold.to_string())
    }
}

impl From<&Wait> for Blocked {
    fn from(wait: &Wait) -> Self {
        Self {
            wait: Some(Box::new(wait.clone())),
            ..Self::new(wait.reason(), wait.to_string())
        }
    }
}

impl From<ichor_upgrade::Blocker> for Blocked {
    fn from(blocker: ichor_upgrade::Blocker) -> Self {
        Self::new(blocker.reason, blocker.message)
    }
}

impl From<&ichor_rules::Check> for Blocked {
    fn from(check: &ichor_rules::Check) -> Self {
        let reason = check.reason.map_or(Reason::Held, Reason::from);
        Self::new(reason, check.to_string())
    }
}
