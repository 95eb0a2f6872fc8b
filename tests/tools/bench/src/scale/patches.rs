//! Compares the rollouts of 50 and 500 patches, and measures admission and leadership under that load.

use ichor_api::names::AGENT_NAMESPACE;
use ichor_bed::error::{BedError, Result};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;

use super::admission::{Latency, Route, Sampler};
use super::cluster::Cluster;
use super::meter::{Meter, Usage, figure};
use super::{Options, rollout_time, steady_state, stop};
use crate::Size;
use crate::table::Row;

const ROLLOUT: &str = "rollout";

struct Rollout {
    /// The time until all patches were applied; `None` at the deadline.
    seconds: Option<f64>,
    usage: Usage,
    latencies: Vec<Latency>,
}

pub async fn run(options: &Options, size: Size) -> Result<Vec<Row>> {
    let (machines, patches) = size.choose(([30], [50, 500]), ([5], [2, 6]));
    let clusters = options.start(&machines, &patches).await?;
    let Some(largest) = clusters.last() else {
        return Ok(Vec::new());
    };
    let period = options.period(size);
    for cluster in &clusters {
        cluster.set_settle(size.choose(10, 1)).await?;
    }
    let transitions_before = leader_transitions(largest).await?;

    // Let the reconciles of the setup finish.
    tokio::time::sleep(period / 12).await;
    let sampler = Sampler::start(largest).await?;
    tokio::time::sleep(period / 2).await;
    let unloaded = sampler.finish(largest, "before the rollout").await?;
    if let Some(failure) = unloaded.iter().find_map(|route| route.failures.first()) {
        return Err(BedError::Refused(failure.clone()));
    }

    let (mut rows, mut rollouts) = (Vec::new(), Vec::new());
    for cluster in &clusters {
        // Sample every rollout, so that all have the same additional load.
        let sampler = Sampler::start(cluster).await?;
        let meter = Meter::start(cluster, ROLLOUT)?;
        let time = cluster.create_patches(options.deadline()).await?;
        let usage = meter.finish()?;
        rows.push(rollout_time(cluster, ROLLOUT, time));
        rows.extend(usage.rows());
        rollouts.push(Rollout {
            seconds: time.map(|time| time.as_secs_f64()),
            usage,
            latencies: sampler.finish(cluster, ROLLOUT).await?,
        });
    }
    let idle = steady_state(&clusters, "idle", period).await?;
    rows.extend(idle.iter().flat_map(Usage::rows));
    let transitions = leader_transitions(largest).await? - transitions_before;

    let name = &largest.name;
    if let ([first, _, ..], [small, .., large], [small_idle, .., large_idle]) =
        (&clusters[..], &rollouts[..], &idle[..])
    {
        let what = format!("{name} against {}", first.name);
        let is_finished = small.seconds.and(large.seconds).is_some();
        let seconds = |rollout: &Rollout| rollout.seconds.unwrap_or(f64::INFINITY);
        let ratios = [
            Row::new(format!("{what}: time until applied"), "s", seconds(large))
                .against(seconds(small)),
            Row::new(format!("{what}: idle CPU"), "cores", large_idle.cores)
                .against(small_idle.cores),
        ];
        rows.extend(ratios.map(|row| row.goal(2.0).finished(is_finished)));
    }
    if let (Some(rollout), Some(idle)) = (rollouts.last(), idle.last()) {
        let peak = rollout.usage.peak_mib.max(idle.peak_mib);
        let peak = Row::new(format!("{name}: peak memory"), "MiB", peak);
        rows.push(peak.goal(96.0).finished(rollout.seconds.is_some()));
        rows.extend(admission_rows(&unloaded, &rollout.latencies));
    }
    rows.push(
        Row::new(
            format!("{name}: leadership transitions"),
            "",
            transitions.into(),
        )
        .goal(0.0),
    );
    stop(clusters).await?;
    Ok(rows)
}

fn admission_rows(idle: &[Latency], loaded: &[Latency]) -> Vec<Row> {
    let mut rows = Vec::new();
    for (idle, loaded) in idle.iter().zip(loaded) {
        let route = loaded.route.describe();
        let what = format!("{route}: 99th percentile, rollout against idle");
        let p99 = Row::new(what, "ms", loaded.p99_ms).against(idle.p99_ms);
        let failures = figure(loaded.failures.len() as u64);
        let failures = Row::new(format!("{route}: failures"), "calls", failures);
        rows.extend(match loaded.route {
            Route::ApiServer => [p99.goal(3.0), failures.goal(0.0)],
            Route::Control | Route::Direct => [p99, failures],
        });
    }
    rows
}

/// The election Lease's count of transitions. It also grows if the same replica is elected again.
async fn leader_transitions(cluster: &Cluster) -> Result<i32> {
    let api: Api<Lease> = Api::namespaced(cluster.client.clone(), AGENT_NAMESPACE);
    let lease = api.get(ichor_agent::election::LEASE).await;
    let lease = lease.map_err(|e| BedError::api("failed to read the election Lease", e))?;
    Ok(lease
        .spec
        .and_then(|spec| spec.lease_transitions)
        .unwrap_or_default())
}
