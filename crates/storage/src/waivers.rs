//! Applies what an administrator has declared about storage: the drivers' modes, and the annotations
//! that let a rollout continue although storage has not recovered.
//!
//! `ignore-storage` names claims, CephClusters or DiskPools. A driver that Ichor does not know causes only a warning.

use ichor_api::names::{IGNORE_STORAGE, SKIP_STORAGE_WAIT};
use ichor_api::storage::DriverMode;
use ichor_api::{TalosCluster, TalosOperation};

use crate::{Problem, Recovery, Unrecovered, Warning};

impl Recovery {
    /// Drops the warnings about the drivers that `spec.storage.drivers` lists.
    pub fn declare(&mut self, cluster: &TalosCluster) {
        self.warnings.retain(|warning| match warning {
            Warning::Undeclared(driver) | Warning::Unwatched(driver) => {
                cluster.driver(driver).is_none()
            }
            _ => true,
        });
    }

    /// Adds a problem for each driver that hides its rebuilds and is not `HealthChecked`.
    pub fn require_checks(&mut self, cluster: &TalosCluster) {
        for warning in &self.warnings {
            if let Warning::Undeclared(driver) = warning
                && cluster.driver(driver) != Some(DriverMode::HealthChecked)
            {
                let problem = Problem::new(Unrecovered::Unknown, Some(driver), warning.to_string());
                self.problems.push(problem);
            }
        }
        self.problems.sort_by_key(|problem| problem.state);
    }

    /// Whether the cluster's health checks stand in for the state of some storage.
    pub fn relies_on_checks(&self, cluster: &TalosCluster) -> bool {
        let mut modes = cluster.drivers().map(|(_, mode)| mode);
        modes.any(|mode| mode == DriverMode::HealthChecked)
            || (self.warnings.iter()).any(|warning| matches!(warning, Warning::Undeclared(_)))
    }

    /// Drops the problems that do not block `operation`, or else the cluster's next automatic change.
    pub fn waive(&mut self, cluster: &TalosCluster, operation: Option<&TalosOperation>) {
        let is_waived = cluster.consents(SKIP_STORAGE_WAIT)
            || operation.is_some_and(|o| o.annotation(SKIP_STORAGE_WAIT) == Some("true"));
        let lists = [
            cluster.annotation(IGNORE_STORAGE),
            operation.and_then(|o| o.annotation(IGNORE_STORAGE)),
        ];
        let ignored: Vec<_> = lists
            .into_iter()
            .flatten()
            .flat_map(|list| list.split(','))
            .map(str::trim)
            .collect();
        let blocks = |problem: &Problem| {
            let is_named = problem
                .object
                .as_deref()
                .is_some_and(|name| ignored.contains(&name));
            !(is_waived || is_named)
        };
        self.problems.retain(blocks);
        for problems in self.last_replicas.values_mut() {
            problems.retain(blocks);
        }
    }
}
