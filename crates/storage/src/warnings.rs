//! What the wait for storage does not protect during a rollout.

use ichor_rules::drivers::EXAMPLES;
use ichor_text::printable;

/// A risk that plans report, and that blocks no requested rollout.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Warning {
    /// This CSI driver replicates between Nodes, and Ichor cannot see its rebuilds.
    Undeclared(String),
    /// This CSI driver may replicate between Nodes, and Ichor cannot see its rebuilds.
    Unwatched(String),
    /// The layout of this CephCluster does not survive the failure of one host, for this cause.
    Fragile(String, String),
    /// Volumes want several replicas, but only one Node has a disk.
    SingleLonghornNode,
    /// These objects of an installed storage system cannot be listed.
    Unreadable(String),
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&printable(&match self {
            Self::Undeclared(driver) => format!(
                "Ichor cannot see whether the replicas of {driver} are in sync. Automatic rollouts wait until you add a health check or a delay, as in {EXAMPLES}, and add \"{driver}: HealthChecked\" to spec.storage.drivers"
            ),
            Self::Unwatched(driver) => format!(
                "a rollout cannot see whether the volumes of {driver} are in sync. If their replicas are on Nodes, only spec.rollout.healthChecks or spec.rollout.delay protects them"
            ),
            Self::Fragile(cluster, cause) => format!("some data of CephCluster {cluster} can be offline during a reboot, because {cause}"),
            Self::SingleLonghornNode => "only one Node has a Longhorn disk, so the volumes are offline while that Node reboots".to_owned(),
            Self::Unreadable(resource) => format!("storage was only partly checked, because {resource} could not be listed"),
        }))
    }
}
