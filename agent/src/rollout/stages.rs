//! The work that an upgrade adds before, between and after the machines of a rollout.

use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosOperation};

use super::survey::{Reads, Survey};
use crate::engine::Outcome;
use crate::engine::rollout::Rollout;
use crate::error::PassError;
use crate::runtime::context::Context;

/// The defaults add nothing.
#[async_trait::async_trait]
pub trait Stages: Send + Sync {
    /// Records the operation's start, hold or end on its TalosCluster.
    async fn record(&self, _: &Context, _: &TalosOperation) -> Result<(), PassError> {
        Ok(())
    }

    /// Checks all machines before the first one starts.
    async fn preflight(
        &self,
        _: &Context,
        _: &dyn Rollout,
        _: &TalosOperation,
        _: &TalosCluster,
        _: &Survey,
    ) -> Result<(), Obstacle> {
        Ok(())
    }

    /// The last gate before a machine starts.
    async fn before_machine(
        &self,
        _: &Context,
        _: &TalosOperation,
        _: &TalosCluster,
        _machine: &str,
        _: Reads,
    ) -> Result<(), Obstacle> {
        Ok(())
    }

    /// Continues after all listed machines have finished. With `None`, the rollout ends the operation.
    async fn advance(
        &self,
        _: &Context,
        _: &dyn Rollout,
        _: &TalosOperation,
        _: Option<&TalosCluster>,
    ) -> Result<Option<Outcome>, PassError> {
        Ok(None)
    }
}

#[cfg(test)]
impl Stages for () {}
