//! What a reboot needs from the rollout that runs it.

use ichor_api::operation::{NodeOperation, OperationPhase, TalosOperationStatus};
use ichor_api::{TalosMachine, TalosOperation};

use crate::cluster::error::PassError;
use crate::engine::Outcome;
use crate::runtime::context::Context;
use crate::runtime::timers::Timers;

#[async_trait::async_trait]
pub trait Rollout: Sync {
    /// The machine to act on and the action, unless none is left.
    fn request(&self, operation: &TalosOperation) -> Option<NodeOperation>;

    fn is_paused(&self, operation: &TalosOperation) -> bool;

    /// What the reboot waits for without the lock, if anything. `timer` measures that wait.
    fn before_reboot(
        &self,
        ctx: &Context,
        timer: &mut Timers<()>,
        operation: &TalosOperation,
        machine: &TalosMachine,
        all: &[TalosMachine],
    ) -> Option<String>;

    fn after_reboot(&self, machine: &TalosMachine, ended_boot: &str) -> BootOutcome;

    fn record(&self, status: &mut TalosOperationStatus, of: &TalosOperation, new: Progress<'_>);

    /// Called once the machine has finished and the lock is released.
    async fn advance(
        &self,
        ctx: &Context,
        operation: &TalosOperation,
    ) -> Result<Outcome, PassError>;
}

/// The state of one machine within an operation.
pub struct Progress<'a> {
    pub machine: &'a str,
    pub phase: OperationPhase,
    pub reason: &'a str,
    pub message: &'a str,
    /// The boot that the call ended, when that becomes known.
    pub ended_boot: Option<&'a str>,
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
