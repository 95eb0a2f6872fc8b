//! Reports that a cluster is in `Observe` mode.

use ichor_api::conditions::{ObservingReason, READY};

use crate::{Finding, Group, Subject};

/// The mode, and the work that still has to reach a safe state.
pub fn activity(group: &Group<'_>) -> Option<Finding<'static>> {
    let cluster = group.cluster.filter(|cluster| cluster.is_observed())?;
    // Until the agent has checked a machine, the summary reports the cluster as new.
    group.machines.iter().find_map(|m| m.condition(READY))?;
    let unconfirmed = "the agent has not confirmed Observe mode yet";
    Some(match cluster.observing() {
        Some(condition) => Subject::Cluster.reporting(group.name, condition),
        None => Subject::Cluster.finding(group.name, ObservingReason::FinishingWork, unconfirmed),
    })
}
