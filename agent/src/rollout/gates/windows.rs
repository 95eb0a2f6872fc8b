//! Applies `spec.rollout.paused` and the maintenance windows.

use ichor_api::TalosCluster;
use ichor_api::obstacle::Obstacle;
use ichor_rollout::Wait;
use ichor_schedule::window::{self, closed_until};
use jiff::Timestamp;

/// Whether the agent may start automatic work at `now`.
pub fn schedule(cluster: &TalosCluster, now: Timestamp) -> Result<(), Obstacle> {
    window::check(cluster, now).map_err(|closed| Obstacle::from(&Wait::Closed(closed)))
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
