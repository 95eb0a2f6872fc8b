//! Adapts the number of concurrent evictions under one PodDisruptionBudget to the API server.
//!
//! Only one of several simultaneous writes of a status succeeds, so on a slow server many evictions
//! would retry until they time out. Such an eviction can use up a disruption without deleting its
//! pod, which Kubernetes corrects only after two minutes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, timeout_at};

use super::DrainLimits;

/// In every conflict, one eviction succeeds. If none succeeds for this long, the cause is something
/// else, such as a webhook that hangs, and a lower concurrency would only delay the other pods.
const WITHOUT_SUCCESS: Duration = Duration::from_secs(10);

/// Starts `evictions` in order, at most `maximum` at a time. Returns the results in any order.
pub(super) async fn run_adaptively<F: Future>(
    evictions: Vec<F>,
    succeeded: fn(&F::Output) -> bool,
    maximum: usize,
    limits: &DrainLimits,
) -> Vec<F::Output> {
    let mut concurrency = limits.initial_per_budget;
    let mut fastest: Option<Duration> = None;
    let mut adapts_until = Instant::now() + WITHOUT_SUCCESS;
    let mut waiting = evictions.into_iter().enumerate();
    let mut running = FuturesUnordered::new();
    let mut starts: BTreeMap<usize, Instant> = BTreeMap::new();
    let mut results = Vec::new();
    let is_slow = |time: Duration, fastest: Option<Duration>| {
        fastest.is_some_and(|fastest| time.saturating_sub(fastest) > limits.slow_eviction)
    };
    loop {
        concurrency = concurrency.min(maximum).max(1);
        let adapts = Instant::now() < adapts_until;
        let allowed = if !adapts {
            maximum
        } else if starts.values().any(|at| is_slow(at.elapsed(), fastest)) {
            // New evictions could win every conflict with the one that is still retrying.
            0
        } else {
            concurrency
        };
        for (index, eviction) in waiting.by_ref().take(allowed.saturating_sub(running.len())) {
            starts.insert(index, Instant::now());
            running.push(async move { (index, eviction.await) });
        }
        let next = if adapts {
            timeout_at(adapts_until, running.next()).await
        } else {
            Ok(running.next().await)
        };
        let (index, result) = match next {
            Ok(Some(finished)) => finished,
            Ok(None) => return results,
            Err(_) => continue,
        };
        let time = starts
            .remove(&index)
            .map_or(Duration::ZERO, |at| at.elapsed());
        // A success that itself took that long shows a slow server, and not an eviction that hangs.
        if succeeded(&result) && (adapts || time >= WITHOUT_SUCCESS) {
            adapts_until = Instant::now() + WITHOUT_SUCCESS.max(time * 2);
            fastest = Some(fastest.unwrap_or(time).min(time));
            if is_slow(time, fastest) {
                concurrency -= 1;
            } else {
                concurrency += 1;
            }
        }
        results.push(result);
    }
}
