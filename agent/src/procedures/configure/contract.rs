//! What a configuration change needs from the rollout that runs it. `all` are the cluster's machines.

use ichor_api::machine::ConfigurationEntry;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::{Change, ParsedPatch};

use crate::engine::Blocked;
use crate::error::PassError;
use crate::runtime::context::Context;

#[async_trait::async_trait]
pub trait Order: Sync {
    /// The machine that has to finish before `machine` receives `changes`.
    fn ahead<'m>(
        &self,
        machine: &TalosMachine,
        changes: &[Change],
        patches: &[ParsedPatch],
        all: &[&'m TalosMachine],
    ) -> Option<&'m TalosMachine>;

    /// Whether `machine` is the first to run with one of `entries`.
    fn is_canary(
        &self,
        machine: &TalosMachine,
        entries: &[&ConfigurationEntry],
        all: &[&TalosMachine],
    ) -> bool;

    /// Why the healthy `machine` may not receive a change that restarts something now. `is_undo`
    /// means that the change repairs the damage of the previous one.
    async fn holds_restart(
        &self,
        ctx: &Context,
        cluster: &TalosCluster,
        machine: &TalosMachine,
        all: &[&TalosMachine],
        is_undo: bool,
    ) -> Option<Blocked>;

    /// Whether a reboot waits for `machine` to stage its changes, while a pause or a maintenance
    /// window holds the restarts that would come first.
    fn stages_first(&self, ctx: &Context, cluster: &TalosCluster, machine: &TalosMachine) -> bool;

    /// Requests the reboot that activates the staged revert of the failed boot `boot_id`.
    async fn request_revert(
        &self,
        ctx: &Context,
        machine: &TalosMachine,
        boot_id: &str,
    ) -> Result<(), PassError>;
}
