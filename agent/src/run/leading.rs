//! Starts the controllers when this replica becomes the leader, and stops them safely when it no
//! longer is.
//!
//! A leader steps down on SIGTERM, when it loses the election, or when it cannot list machines for a minute. It marks
//! its locks and open intents `handed-over`, so that the next leader can take them at once, and then resigns. The
//! process exits if stepping down hangs, or if the controllers are unresponsive for a minute.

mod cut_off;
mod heartbeat;
mod leftovers;

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::heartbeat::Heartbeat;
use crate::controllers::{self, Holders};
use crate::engine::handover::hand_over_intents;
use crate::engine::lock::hand_over;
use crate::run::RunError;
use crate::runtime::context::Context;
use crate::runtime::election::Election;
use crate::runtime::replica::Replica;

/// How long running reconciles may take to finish after the term ends. Canceled work resumes from
/// its stored state, as after a crash.
const PASSES_END_WITHIN: Duration = Duration::from_secs(30);

/// Campaigns and leads repeatedly until `stop`.
///
/// Fails if the controllers hang, or if a term cannot be ended.
pub async fn lead(
    replica: &Replica,
    elects: bool,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    let (settings, metrics) = (&replica.settings, &replica.metrics);
    let mut makes_way = false;
    while !stop.is_cancelled() {
        let mut election = Election::new(replica);
        let campaign = async {
            if makes_way {
                // Give the other replicas time to acquire the Lease.
                stop.run_until_cancelled(tokio::time::sleep(settings.election_duration * 2))
                    .await;
            }
            !stop.is_cancelled() && (!elects || election.campaign(stop).await)
        };
        let leads = tokio::select! {
            biased;
            leads = campaign => leads,
            never = leftovers::hand_over(replica) => match never {},
        };
        if !leads {
            break;
        }
        tracing::info!("leading");
        metrics.leader.set(1);
        let ended = term(replica, elects, &mut election, stop).await;
        metrics.leader.set(0);
        makes_way = ended?;
        if elects {
            election.resign().await;
        }
    }
    Ok(())
}

/// Runs one term and returns whether this replica is stepping down for another.
async fn term(
    replica: &Replica,
    elects: bool,
    election: &mut Election,
    stop: &CancellationToken,
) -> Result<bool, RunError> {
    let (ctx, wakes) = Context::new(replica.clone());
    let holders = Holders::new(&ctx);
    let controllers = Box::pin(controllers::run(ctx.clone(), wakes, holders.clone()));
    let heartbeat = Heartbeat::default();
    let work = replica
        .controllers
        .spawn(heartbeat.clone().during(controllers));
    let mut work = AbortOnDropHandle::new(work);
    let _reachability =
        AbortOnDropHandle::new(replica.controllers.spawn(cut_off::watch(ctx.clone())));
    let let_expire = CancellationToken::new();
    let mut hold = async || {
        if elects {
            election.hold(&let_expire).await;
        } else {
            let_expire.cancelled().await;
        }
    };
    let makes_way = tokio::select! {
        () = stop.cancelled() => Ok(false),
        () = hold() => Ok(false),
        () = ctx.step_down.notified() => Ok(true),
        // Only a restart frees a blocked thread.
        () = heartbeat.stopped() => Err(RunError::Stuck(format!(
            "the controllers were unresponsive for {:?}",
            heartbeat::LIMIT
        ))),
        _ = &mut work => {
            tracing::error!("the controllers stopped unexpectedly; giving up leadership");
            Ok(true)
        }
    };
    if makes_way.is_err() {
        // A call in flight may never finish now, and must not keep the other replicas waiting.
        let_expire.cancel();
    }
    end(&ctx, &holders, &mut work, hold).await?;
    makes_way
}

/// Ends the term: starts no new work, waits for calls in flight and running reconciles, and hands
/// the cluster locks to the next leader. Leadership is held only while a call is in flight, because
/// no other replica could continue with that machine.
async fn end(
    ctx: &Context,
    holders: &Holders,
    work: &mut AbortOnDropHandle<()>,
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
    hand_over_intents(ctx);
    if !work.is_finished() && timeout(PASSES_END_WITHIN, &mut *work).await.is_err() {
        tracing::warn!(
            "canceling reconciles that are still running {PASSES_END_WITHIN:?} after leadership ended"
        );
        work.abort();
    }
    timeout(PASSES_END_WITHIN, hand_over(holders.locks()))
        .await
        .map_err(|_| {
            RunError::Stuck(
                "failed to cancel the running reconciles after leadership ended".to_owned(),
            )
        })
}

#[cfg(test)]
mod tests;
