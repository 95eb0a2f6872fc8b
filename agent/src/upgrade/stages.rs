//! Connects the stages of an upgrade to the rollout that runs it.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_fleet::patch::Patching;
use tokio::sync::Mutex;

use super::kubernetes::{self, AppliedManifests};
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
    /// Since when the upgrade has waited for each machine's patches.
    patch_waits: Mutex<HashMap<String, Duration>>,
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
        let watched = ctx.watched_in(cluster);
        let all: Vec<_> = watched.iter().map(AsRef::as_ref).collect();
        let patching = Patching {
            cluster,
            patches: &ctx.patches().unwrap_or_default(),
            all: &all,
            now: crate::runtime::time::now(),
        };
        // The wait is bounded, because patches that keep changing never settle, and a booting
        // machine still receives them.
        if let Some(wait) = patching.before_upgrade(operation, machine) {
            let (mut since, now) = (self.patch_waits.lock().await, ctx.clock.now());
            if now < *since.entry(machine.to_owned()).or_insert(now) + ctx.settings.return_wait {
                return Err(Obstacle::from(&wait));
            }
        }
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
