//! What the upgrade of one machine's components needs from the rollout that runs it.

use std::time::Duration;

use ichor_api::kubernetes::KubernetesReason;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_upgrade::Version;
use ichor_upgrade::kubernetes::Component;

use crate::cluster::components::ComponentError;
use crate::cluster::error::PassError;
use crate::runtime::context::Context;

/// The objects of one pass.
pub struct Subject {
    pub operation: TalosOperation,
    pub name: String,
    pub machine: Option<TalosMachine>,
    pub cluster: Option<TalosCluster>,
}

#[async_trait::async_trait]
pub trait Rollout: Sync {
    /// What to do with the machine, unless it has finished.
    fn orders(&self, subject: &Subject) -> Option<Orders>;

    /// Records the machine as in flight if it may start. Called under the lock.
    async fn start(&self, ctx: &Context, subject: &Subject)
    -> Result<Result<(), Block>, PassError>;

    /// Why a machine that has started must not send its call, if it must not.
    async fn gives_way(&self, ctx: &Context, subject: &Subject) -> Option<String>;

    /// Stores the machine's progress. Fails with a conflict if its orders may have changed.
    async fn record(
        &self,
        ctx: &Context,
        subject: &Subject,
        report: Report,
    ) -> kube::Result<TalosOperation>;
}

/// What the operation asks of one machine.
pub struct Orders {
    pub version: Version,
    /// The components that must have this version afterwards.
    pub components: &'static [Component],
    pub in_flight: bool,
    /// The operation is paused or canceled.
    pub is_held: bool,
    /// The machine has paused an automatic upgrade, which continues once the machine is ready.
    pub awaits_recovery: bool,
    /// Why the operation continues without the machine.
    pub skip: Option<String>,
    pub allows_downtime: bool,
    pub blocked_for: Duration,
}

/// The state of one machine within the operation.
pub enum Report {
    Blocked(Block),
    Paused(Block),
    Running(String),
    Skipped(String),
    Complete(String),
}

/// Why the upgrade cannot continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    pub reason: &'static str,
    pub message: String,
}

impl Block {
    pub fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
        }
    }

    /// A check failed, or could not be made.
    pub fn check(cause: impl std::fmt::Display) -> Self {
        Self::new(
            KubernetesReason::PreflightFailed.as_str(),
            cause.to_string(),
        )
    }
}

impl From<ComponentError> for Block {
    fn from(error: ComponentError) -> Self {
        Self::check(error)
    }
}
