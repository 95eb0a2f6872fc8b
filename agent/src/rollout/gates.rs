//! Reads the conditions that a rollout can wait for. `ichor_rollout` decides which of them apply.
//!
//! Gates only read, need no lock and keep nothing in memory. One that cannot be evaluated is closed.

mod workloads;

use std::collections::BTreeSet;

use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_fleet::requests;
use ichor_k8s::reader::ReadError;
use ichor_rollout::{Gate, Wait};
use ichor_rules::drain::is_agent_pod;
use ichor_schedule::window::{self, closed_until};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;

pub use self::workloads::{await_workloads, evicted};
use crate::runtime::context::Context;
use crate::runtime::time;

/// The Nodes of `cluster` that run an agent replica, and so go down alone.
pub async fn agent_nodes(
    ctx: &Context,
    cluster: &TalosCluster,
) -> Result<BTreeSet<String>, ReadError> {
    if !cluster.is_local() {
        return Ok(BTreeSet::new());
    }
    let namespace = &ctx.instance.pod_namespace;
    let mut nodes = BTreeSet::new();
    let mut add = |pod: Pod| {
        if is_agent_pod(&pod, namespace) {
            nodes.extend(pod.spec.and_then(|spec| spec.node_name));
        }
    };
    let params = ListParams::default().fields("status.phase!=Succeeded,status.phase!=Failed");
    ctx.reader.scan(Some(namespace), params, &mut add).await?;
    Ok(nodes)
}

/// Whether the agent may start automatic work at `now`.
pub fn schedule(cluster: &TalosCluster, now: Timestamp) -> Result<(), Obstacle> {
    window::check(cluster, now).map_err(|closed| Obstacle::from(&Wait::Closed(closed)))
}

/// Applies [`schedule`] now, if `operation` heeds it.
pub fn check_schedule(operation: &TalosOperation, cluster: &TalosCluster) -> Result<(), Obstacle> {
    if requests::heeds(Gate::Window, operation, cluster, time::now()) {
        schedule(cluster, time::now())?;
    }
    Ok(())
}

/// The next time at which a window opens that is closed at `now`.
pub fn next_opening(cluster: &TalosCluster, now: Timestamp) -> Option<Timestamp> {
    let rollout = cluster.rollout();
    let windows = rollout.windows.iter();
    let openings = windows.filter_map(|window| closed_until(window, now).ok()?);
    openings.map(|opening| opening.timestamp()).min()
}

#[cfg(test)]
mod tests {
    use ichor_api::conditions::RolloutReason::{RolloutPaused, WindowClosed};
    use serde_json::json;

    use super::*;

    #[test]
    fn one_open_window_is_enough_unless_rollouts_are_paused_or_a_window_is_invalid() {
        let noon = "2026-01-01T12:00Z".parse().unwrap();
        for (paused, hours, reason, subject) in [
            (false, &[][..], None, ""),
            (false, &[20, 12], None, ""),
            (false, &[20, 15, 10], Some(WindowClosed), "15:00 UTC"),
            (false, &[12, 25], Some(WindowClosed), "windows[1].schedule"),
            (true, &[12], Some(RolloutPaused), "TalosCluster demo"),
        ] {
            let window = |hour| json!({"schedule": format!("0 {hour} * * *"), "duration": "1h"});
            let cluster = serde_json::from_value(json!({"metadata": {"name": "demo"}, "spec": {
                "controlPlane": {"count": 3},
                "talos": {"credentialsSecretRef": {"name": "talos"}},
                "rollout": {"paused": paused, "windows": hours.iter().map(window).collect::<Vec<_>>()},
            }}))
            .unwrap();
            let closed = schedule(&cluster, noon).err();
            assert_eq!(
                closed.as_ref().map(|c| c.reason),
                reason.map(Into::into),
                "{hours:?}"
            );
            assert!(
                closed.is_none_or(|c| c.message.contains(subject)),
                "{hours:?}"
            );
        }
    }
}
