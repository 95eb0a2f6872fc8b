//! What a configuration change needs from the rollout that runs it. `all` are the cluster's machines.

use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosMachine};

use crate::error::PassError;
use crate::runtime::context::Context;

#[async_trait::async_trait]
pub trait Order: Sync {
    /// Whether the healthy `machine` may now change `entries`, which restart something.
    async fn admit(
        &self,
        ctx: &Context,
        cluster: &TalosCluster,
        machine: &TalosMachine,
        all: &[&TalosMachine],
        entries: &[String],
    ) -> Result<(), Obstacle>;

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
