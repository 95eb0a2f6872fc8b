//! Starts the controllers when this replica becomes the leader, and stops them safely when it no
//! longer is.

use std::sync::Arc;
use std::time::Duration;

use ichor_lock::clock::Clock;
use kube::Client;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::controllers::{self, Wakes};
use crate::engine::lock::hand_over;
use crate::run::{RunArgs, RunError};
use crate::runtime::context::Context;
use crate::runtime::election::{self, Election};
use crate::runtime::lease::KubeLease;
use crate::runtime::metrics::Metrics;
use crate::runtime::settings::Settings;

/// How long running reconciles may take to finish after the term ends. Canceled work resumes from
/// its stored state, as after a crash.
const PASSES_END_WITHIN: Duration = Duration::from_secs(30);

/// Campaigns and leads repeatedly until `stop`.
///
/// Fails if a term cannot be ended.
pub async fn lead(
    args: &RunArgs,
    settings: &Settings,
    client: &Client,
    clock: &Arc<dyn Clock>,
    metrics: &Arc<Metrics>,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    while !stop.is_cancelled() {
        let lease = KubeLease::election(
            client.clone(),
            &args.instance.pod_namespace,
            election::LEASE,
        );
        let mut election = Election::new(
            lease,
            &args.instance.pod_uid,
            settings.election_duration,
            settings.election_renew,
            clock.clone(),
        );
        if !args.no_election && !election.campaign(stop).await {
            break;
        }
        tracing::info!("leading");
        metrics.leader.set(1);
        let ended = term(args, settings, client, clock, metrics, &mut election, stop).await;
        metrics.leader.set(0);
        let makes_way = ended?;
        if !args.no_election {
            election.resign().await;
        }
        if makes_way {
            // Give the other replicas time to acquire the Lease.
            tokio::select! {
                () = stop.cancelled() => {}
                () = tokio::time::sleep(settings.election_duration * 2) => {}
            }
        }
    }
    Ok(())
}

/// Runs one term and returns whether this replica is stepping down for another.
async fn term(
    args: &RunArgs,
    settings: &Settings,
    client: &Client,
    clock: &Arc<dyn Clock>,
    metrics: &Arc<Metrics>,
    election: &mut Election,
    stop: &CancellationToken,
) -> Result<bool, RunError> {
    let (wake_machines, machines) = mpsc::unbounded_channel();
    let (wake_clusters, clusters) = mpsc::unbounded_channel();
    let ctx = Context::new(
        client.clone(),
        args.instance.clone(),
        settings.clone(),
        clock.clone(),
        metrics.clone(),
        wake_machines,
        wake_clusters,
    );
    let mut work = tokio::spawn(controllers::run(ctx.clone(), Wakes { machines, clusters }));
    let for_ever = CancellationToken::new();
    let mut hold = async || {
        if args.no_election {
            for_ever.cancelled().await;
        } else {
            election.hold(&for_ever).await;
        }
    };
    let makes_way = tokio::select! {
        () = stop.cancelled() => false,
        () = hold() => false,
        () = ctx.step_down.notified() => true,
        _ = &mut work => {
            tracing::error!("the controllers stopped unexpectedly; giving up leadership");
            true
        }
    };
    end(&ctx, &mut work, hold).await?;
    Ok(makes_way)
}

/// Ends the term: starts no new work, waits for calls in flight and running reconciles, and hands
/// the cluster locks to the next leader. Leadership is held only while a call is in flight, because
/// no other replica could continue with that machine.
async fn end(
    ctx: &Context,
    work: &mut JoinHandle<()>,
    mut hold: impl AsyncFnMut(),
) -> Result<(), RunError> {
    ctx.stopping.cancel();
    ctx.calls.close();
    if !ctx.calls.is_empty() {
        tracing::info!(
            calls = ctx.calls.len(),
            "waiting for Talos requests in progress before giving up leadership"
        );
        let wait = ctx.settings.shutdown_wait;
        let answered = timeout(wait, ctx.calls.wait());
        tokio::pin!(answered);
        let answered = tokio::select! {
            answered = &mut answered => answered,
            () = hold() => answered.await,
        };
        if answered.is_err() {
            return Err(RunError::Stuck(format!(
                "a Talos request did not finish within {wait:?}"
            )));
        }
    }
    if !work.is_finished() && timeout(PASSES_END_WITHIN, &mut *work).await.is_err() {
        tracing::warn!(
            "canceling reconciles that are still running {PASSES_END_WITHIN:?} after leadership ended"
        );
        work.abort();
    }
    timeout(PASSES_END_WITHIN, hand_over(ctx))
        .await
        .map_err(|_| {
            RunError::Stuck(
                "failed to cancel the running reconciles after leadership ended".to_owned(),
            )
        })
}

#[cfg(test)]
mod tests;
