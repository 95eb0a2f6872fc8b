//! Reports that a cluster is in `Observe` mode.

use ichor_api::conditions::{ObservingReason, READY};

use crate::{Activity, Group};

/// The mode, and the work that still has to reach a safe state.
pub fn activity(group: &Group<'_>) -> Option<Activity> {
    let cluster = group.cluster.filter(|cluster| cluster.is_observed())?;
    // Until the agent has checked a machine, the summary reports the cluster as new.
    group.machines.iter().find_map(|m| m.condition(READY))?;
    let condition = cluster.observing();
    Some(Activity {
        kind: "TalosCluster",
        name: group.name.to_owned(),
        reason: condition.map_or_else(
            || ObservingReason::FinishingWork.to_string(),
            |condition| condition.reason.clone(),
        ),
        moving: false,
        since: condition.map(|condition| condition.last_transition_time.clone()),
        message: condition.map_or_else(
            || "the agent has not confirmed Observe mode yet".to_owned(),
            |condition| condition.message.clone(),
        ),
    })
}
