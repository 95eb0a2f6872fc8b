//! Takes etcd backups on a schedule and for `etcdSnapshot` operations.
//!
//! Backups change no machine, so they take no cluster lock and continue during holds. A scheduled
//! backup needs no write to the API server, which a full etcd database would refuse.
//!
//! The agent takes one backup at a time, across all clusters. It retries a scheduled backup until that succeeds, after a
//! delay that doubles from 30 seconds to 16 minutes. An operation fails after three attempts. Deleting the operation stops
//! its retries, but not an attempt that has started.
//!
//! An attempt is abandoned if `s3` or `recipients` changes before its upload. The Warning Event `BackupDestinationChanged`
//! reports a new location or new recipients, and the Event `BackupsPruned` and the log name every deleted backup.
//! A failure to prune never prevents a backup.

mod attempt;
mod failure;
pub(super) mod operation;
mod source;
mod status;

use std::sync::Arc;
use std::time::Duration;

use ichor_api::TalosCluster;
use ichor_api::backup::BackupTrigger;
use kube::ResourceExt as _;
use kube::runtime::controller::Controller;
use tokio::sync::Mutex;

use self::attempt::{Bucket, Request};
use self::failure::Failure;
use self::status::Outcome;
use super::{changed, drive, watched};
use crate::error::PassError;
use crate::migrate;
use crate::runtime::context::Context;
use crate::runtime::requests::reread;
use crate::runtime::table::Table;
use crate::runtime::time;

/// How often the bucket is listed while no backup is due.
const REFRESH: Duration = Duration::from_hours(1);

#[derive(Clone)]
pub struct State {
    /// The failures of each cluster's schedule. Whoever uses the cluster's bucket locks its entry.
    schedules: Table<Mutex<Retries>>,
    operations: Table<Mutex<Retries>>,
}

impl State {
    pub fn new(ctx: &Context) -> Self {
        Self {
            schedules: ctx.table(|_| Mutex::default()),
            operations: ctx.table(|_| Mutex::default()),
        }
    }
}

/// The consecutive failures of a schedule or an operation.
#[derive(Default)]
struct Retries {
    failures: u32,
    not_before: Duration,
    generation: Option<i64>,
}

impl Retries {
    /// Counts a failure, and returns the delay until the next attempt.
    fn fail(&mut self, ctx: &Context) -> Duration {
        let delay = ctx.settings.retry * (1 << self.failures.min(5));
        self.failures += 1;
        self.not_before = ctx.clock.now() + delay;
        delay
    }

    fn remaining(&self, ctx: &Context) -> Option<Duration> {
        self.not_before.checked_sub(ctx.clock.now())
    }
}

/// Runs the schedules for one term of leadership.
pub(super) async fn run(ctx: Context, state: State) {
    let (store, stream) = watched::<TalosCluster>(&ctx, |cluster| changed(cluster, None));
    let pass = |cluster: Arc<TalosCluster>, ctx: Arc<Context>| {
        let state = state.clone();
        async move {
            let work = Box::pin(reconcile(&ctx, &state, &cluster));
            ctx.stopping
                .run_until_cancelled(work)
                .await
                .unwrap_or(Ok(None))
        }
    };
    drive(&ctx, Controller::for_stream(stream, store), pass).await;
}

async fn reconcile(
    ctx: &Context,
    state: &State,
    cached: &TalosCluster,
) -> Result<Option<Duration>, PassError> {
    let has_status = cached
        .status
        .as_ref()
        .is_some_and(|status| status.backup.is_some());
    if cached.spec.backup.is_none() && !has_status {
        return Ok(None);
    }
    let namespace = cached.namespace().unwrap_or_default();
    if let Some(delay) = migrate::delay(ctx, &namespace, &cached.name_any()).await? {
        return Ok(Some(delay));
    }
    let schedule = state.schedules.get(&cached.uid().unwrap_or_default());
    let mut retries = schedule.lock().await;
    let Some(cluster) = reread(&ctx.reader, cached)
        .await?
        .filter(|c| !c.is_torn_down())
    else {
        return Ok(None);
    };
    if cluster.spec.backup.is_none() {
        return status::clear(ctx, &cluster).await.map(|()| None);
    }
    let generation = cluster.metadata.generation;
    if retries.generation != generation {
        *retries = Retries {
            generation,
            ..Retries::default()
        };
    }
    if let Some(delay) = retries.remaining(ctx) {
        return Ok(Some(delay));
    }
    let (outcome, delay) = match back_up_if_due(ctx, &cluster).await {
        Ok(outcome) => {
            retries.failures = 0;
            let delay = time_until_due(&cluster, &outcome);
            (outcome, delay)
        }
        Err(failure) => (Outcome::Failed(failure), retries.fail(ctx)),
    };
    status::record(ctx, &cluster, &outcome).await?;
    Ok(Some(delay))
}

async fn back_up_if_due(ctx: &Context, cluster: &TalosCluster) -> Result<Outcome, Failure> {
    let bucket = Bucket::open(ctx, cluster).await?;
    let listed = Outcome::Listed(bucket.records());
    if !time_until_due(cluster, &listed).is_zero() {
        return bucket.listed();
    }
    // Publish the due time first, so that the alert also fires if no attempt ever ends.
    if let Err(error) = status::record(ctx, cluster, &listed).await {
        tracing::warn!(%error, "failed to update the backup status; taking the backup anyway");
    }
    let request = Request {
        trigger: BackupTrigger::Scheduled,
        operation: None,
        requested_by: None,
        machine: None,
    };
    bucket.take(&request).await
}

fn time_until_due(cluster: &TalosCluster, outcome: &Outcome) -> Duration {
    let now = time::now();
    let due = status::after(cluster, outcome, now).and_then(|status| status.due_at);
    due.map_or(REFRESH, |due| {
        Duration::try_from(now.duration_until(due.0))
            .unwrap_or_default()
            .min(REFRESH)
    })
}
