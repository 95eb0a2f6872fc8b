//! Connects the stages of an upgrade to the rollout that runs it.

use std::collections::HashSet;

use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosOperation};
use tokio::sync::Mutex;

use super::kubernetes::{self, AppliedManifests};
use super::patches::PatchWaits;
use super::prefetch::Prefetch;
use super::{backup, history, preflight};
use crate::engine::Outcome;
use crate::engine::rollout::Rollout;
use crate::error::PassError;
use crate::rollout::stages::Stages;
use crate::rollout::survey::{Reads, Survey};
use crate::runtime::context::Context;

/// The stages of one operation. Each stage skips the types of operation that it does not concern.
#[derive(Default)]
pub struct UpgradeStages {
    /// The machines that have passed a Talos upgrade's preflight. Each is checked again at its turn.
    preflighted: Mutex<HashSet<String>>,
    manifests: Mutex<Option<AppliedManifests>>,
    patch_waits: Mutex<PatchWaits>,
    prefetch: Mutex<Prefetch>,
}

#[async_trait::async_trait]
impl Stages for UpgradeStages {
    async fn record(&self, ctx: &Context, operation: &TalosOperation) -> Result<(), PassError> {
        history::record(ctx, operation).await
    }

    async fn preflight(
        &self,
        ctx: &Context,
        rollout: &dyn Rollout,
        operation: &TalosOperation,
        cluster: &TalosCluster,
        survey: &Survey,
    ) -> Result<(), Obstacle> {
        Box::pin(self.prefetch.lock().await.start(ctx, operation, cluster)).await;
        let mut passed = self.preflighted.lock().await;
        preflight::check(ctx, rollout, &mut passed, operation, cluster, survey).await
    }

    async fn before_machine(
        &self,
        ctx: &Context,
        operation: &TalosOperation,
        cluster: &TalosCluster,
        machine: &str,
        reads: Reads,
    ) -> Result<(), Obstacle> {
        self.patch_waits
            .lock()
            .await
            .check(ctx, cluster, operation, machine)?;
        backup::backup_gate(ctx, cluster, operation, machine, reads == Reads::Direct).await
    }

    async fn advance(
        &self,
        ctx: &Context,
        rollout: &dyn Rollout,
        operation: &TalosOperation,
        cluster: Option<&TalosCluster>,
    ) -> Result<Option<Outcome>, PassError> {
        if operation.kubernetes_target().is_none() || operation.is_being_deleted() {
            return Ok(None);
        }
        let next = kubernetes::advance(ctx, rollout, &self.manifests, operation, cluster);
        Box::pin(next).await.map(Some)
    }
}
