//! Writes each cluster's TalosHistory from the watched objects. No other work waits for these writes.
//!
//! A change is written about five seconds late, so the plugin merges the history with the current objects. The agent
//! never acts on the history itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ichor_api::history::{ChangeRecord, TalosHistorySpec, TalosHistoryStatus};
use ichor_api::{TalosCluster, TalosHistory, TalosOperation};
use ichor_diagnosis::history::{self, PatchSummary};
use ichor_diagnosis::{Group, group_all};
use kube::{Api, Resource as _, ResourceExt as _};

use crate::migrate;
use crate::runtime::context::{Context, in_order};
use crate::runtime::requests::post_params;
use crate::runtime::table::locked;
use crate::runtime::{errors, time};

/// How many ended operations are kept while a history cannot be written.
const BACKLOG: usize = 20;
/// How many finished changes of a cluster the metrics report.
const EXPORTED: usize = 10;

/// The state of one cluster's history.
#[derive(Default)]
struct Writer {
    /// The last response. `None` after a failure, because the write may have succeeded.
    stored: Option<TalosHistory>,
    /// The last state of operations that may be gone, until it is recorded.
    ended: Vec<Arc<TalosOperation>>,
    /// The status that a failed write left. It follows the cluster until the retry, so that no change is missed.
    unsaved: Option<TalosHistoryStatus>,
    failures: u32,
    retry_at: Duration,
}

/// Runs until the future is dropped.
pub async fn run(ctx: &Context) {
    let (cache, interval) = (&ctx.cache, ctx.settings.observe / 6);
    let mut writers: BTreeMap<Option<String>, Writer> = BTreeMap::new();
    loop {
        tokio::time::sleep(interval).await;
        // In an empty cache, all work would seem to have ended.
        let Some(machines) = cache.machines.get().filter(|_| ctx.has_listed_operations()) else {
            continue;
        };
        if machines.wait_until_ready().await.is_err() {
            return;
        }
        let clusters = in_order(&cache.clusters);
        let operations = in_order(&cache.operations);
        let ended = std::mem::take(&mut *locked(&cache.ended_operations));
        let machines = in_order(&cache.machines);
        let patches = locked(&cache.patch_summaries).clone();
        writers.retain(|uid, _| clusters.iter().any(|cluster| cluster.metadata.uid == *uid));
        let groups = group_all(
            clusters.iter().map(AsRef::as_ref),
            machines.iter().map(AsRef::as_ref),
            operations.iter().map(AsRef::as_ref),
            None,
        );
        for group in groups {
            // The garbage collector deletes the history with its cluster.
            let cluster = group.cluster.filter(|cluster| !cluster.is_being_deleted());
            let Some(cluster) =
                cluster.filter(|_| migrate::is_done(ctx, group.namespace, group.name))
            else {
                continue;
            };
            let writer = writers.entry(cluster.uid()).or_default();
            let own = ended.iter().filter(|o| {
                o.metadata.namespace == cluster.metadata.namespace
                    && o.spec.cluster_ref.name == group.name
            });
            writer.ended.extend(own.cloned());
            let (ended, patches) = (writer.ended.clone(), patches.as_deref().map(Vec::as_slice));
            let mut group = group;
            group.operations.extend(ended.iter().map(AsRef::as_ref));
            if let Some(unsaved) = &mut writer.unsaved {
                history::update(unsaved, &group, patches, time::now());
            }
            if ctx.clock.now() >= writer.retry_at {
                let written = writer.write(ctx, cluster, &group, patches);
                match tokio::time::timeout(ctx.settings.observe, written).await {
                    Ok(Ok(())) => (writer.failures, writer.ended) = (0, Vec::new()),
                    Ok(Err(error)) => writer.fail(ctx, cluster, &error),
                    Err(error) => writer.fail(ctx, cluster, &error),
                }
            }
            writer
                .ended
                .drain(..writer.ended.len().saturating_sub(BACKLOG));
        }
        let finished = writers.iter().map(|(uid, w)| (uid.clone(), w.finished()));
        *locked(&cache.finished_changes) = finished.collect();
    }
}

impl Writer {
    /// The changes that have ended last.
    fn finished(&self) -> Vec<ChangeRecord> {
        let stored = self
            .stored
            .as_ref()
            .and_then(|stored| stored.status.as_ref());
        let all = self.unsaved.iter().chain(stored).flat_map(|s| &s.changes);
        let mut ended: Vec<_> = all.filter(|change| change.result.is_some()).collect();
        ended.sort_by_key(|change| std::cmp::Reverse(&change.finished_at));
        ended.into_iter().take(EXPORTED).cloned().collect()
    }

    async fn write(
        &mut self,
        ctx: &Context,
        cluster: &TalosCluster,
        group: &Group<'_>,
        patches: Option<&[PatchSummary]>,
    ) -> kube::Result<()> {
        let api = Api::<TalosHistory>::namespaced(ctx.client.clone(), group.namespace);
        let mut stored = if let Some(stored) = self.stored.take() {
            stored
        } else if let Some(found) = api.get_opt(group.name).await? {
            found
        } else {
            let mut new = TalosHistory::new(group.name, TalosHistorySpec::default());
            new.owner_references_mut().extend(cluster.owner_ref(&()));
            api.create(&post_params(), &new).await?
        };
        let before = stored.status.get_or_insert_default();
        let after = self.unsaved.get_or_insert_with(|| {
            let mut after = before.clone();
            history::update(&mut after, group, patches, time::now());
            after
        });
        if after != before {
            before.clone_from(after);
            stored = api
                .replace_status(group.name, &post_params(), &stored)
                .await?;
        }
        (self.stored, self.unsaved) = (Some(stored), None);
        Ok(())
    }

    fn fail(
        &mut self,
        ctx: &Context,
        cluster: &TalosCluster,
        error: &(dyn std::error::Error + 'static),
    ) {
        // Without the CRD or the permission, every attempt fails.
        if self.failures.is_multiple_of(60) {
            tracing::warn!(
                cluster = cluster.name_any(),
                error = errors::chain(error),
                "failed to write the TalosHistory; retrying"
            );
        }
        self.retry_at = ctx.clock.now() + ctx.settings.observe / 6 * self.failures.min(12);
        self.failures = self.failures.saturating_add(1);
    }
}
