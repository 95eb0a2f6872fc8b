//! Compares 20 and 200 machines: during a rollout, idle, and while an upgrade waits for its window.

use futures::future::try_join_all;
use ichor_api::conditions::{UP_TO_DATE, UpgradeReason};
use ichor_bed::error::{BedError, Result};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::cluster::{Cluster, SETUP};
use super::meter::{Meter, Usage};
use super::{Options, rollout_time, steady_state, stop};
use crate::Size;
use crate::table::Row;

const ROLLOUT: &str = "one changed patch";
/// A patch release of the simulated version, so that the upgrade needs no backup.
const TALOS: &str = "v1.14.2";

pub async fn run(options: &Options, size: Size) -> Result<Vec<Row>> {
    let (machines, patches) = size.choose(([20, 200], [50]), ([5, 6], [2]));
    let clusters = options.start(&machines, &patches).await?;
    let (period, deadline) = (options.period(size), options.deadline());
    let (mut rows, mut goals) = (Vec::new(), Vec::new());

    let created = try_join_all(clusters.iter().map(async |cluster| {
        // Keep the fixed waits short, because their idle cost would favor the larger cluster.
        cluster.set_settle(2).await?;
        cluster.create_patches(deadline).await
    }))
    .await?;
    let mut rollouts = Vec::new();
    for (cluster, created) in clusters.iter().zip(created) {
        if created.is_none() {
            rows.push(rollout_time(cluster, "initial patches", None));
        }
        let meter = Meter::start(cluster, ROLLOUT)?;
        let time = cluster.change_patch(deadline).await?;
        let usage = meter.finish()?;
        rows.push(rollout_time(cluster, ROLLOUT, time));
        rows.extend(usage.rows());
        rollouts.push((usage, created.and(time).is_some()));
    }
    let is_finished = rollouts.iter().all(|(_, is_finished)| *is_finished);

    let idle = steady_state(&clusters, "idle", period).await?;
    try_join_all(clusters.iter().map(request_upgrade)).await?;
    let waiting = steady_state(&clusters, "waiting for a window", period).await?;
    for cluster in &clusters {
        check_waiting(cluster).await.map_err(BedError::Refused)?;
    }

    for usages in [idle, waiting] {
        rows.extend(usages.iter().flat_map(Usage::rows));
        if let Some(usage) = usages.last() {
            let what = &usage.what;
            goals.extend([
                Row::new(format!("{what}: CPU"), "cores", usage.cores).goal(0.02),
                Row::new(
                    format!("{what}: resident memory"),
                    "MiB",
                    usage.resident_mib,
                )
                .goal(64.0),
            ]);
        }
    }
    if let ([first, .., last], [(small, _), .., (large, _)]) = (&clusters[..], &rollouts[..]) {
        let what = format!("{} against {}", last.name, first.name);
        for (name, unit, small, large) in [
            ("CPU time", "s", small.cpu_seconds, large.cpu_seconds),
            ("API requests", "calls", small.requests, large.requests),
        ] {
            let row = Row::new(format!("{what}: rollout's {name}"), unit, large);
            goals.push(row.against(small).goal(10.0));
        }
    }
    rows.extend(goals.into_iter().map(|row| row.finished(is_finished)));
    stop(clusters).await?;
    Ok(rows)
}

/// Raises the Talos version, with a maintenance window that opens in about 12 hours.
async fn request_upgrade(cluster: &Cluster) -> Result<()> {
    let opens = Timestamp::now() + SignedDuration::from_hours(12);
    let window = json!({"schedule": opens.strftime("0 %-H * * *").to_string(), "duration": "1h"});
    let spec = json!({"rollout": {"windows": [window]}, "talos": {"version": TALOS}});
    cluster.edit(spec).await?;
    let is_waiting = async || check_waiting(cluster).await;
    let what = "the upgrade to wait for its window";
    cluster.wait(SETUP, what, is_waiting).await.map(drop)
}

async fn check_waiting(cluster: &Cluster) -> std::result::Result<(), String> {
    let waiting = UpgradeReason::UpgradeWaiting.as_str();
    cluster
        .check_condition(UP_TO_DATE, |condition| condition.reason.as_str() == waiting)
        .await
}
