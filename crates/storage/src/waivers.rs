//! Applies the annotations that let a rollout continue although storage has not recovered.

use ichor_api::names::{IGNORE_STORAGE, SKIP_STORAGE_WAIT};
use ichor_api::{TalosCluster, TalosOperation};

use crate::Recovery;

impl Recovery {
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
        self.problems.retain(|problem| {
            let is_named = problem
                .object
                .as_deref()
                .is_some_and(|name| ignored.contains(&name));
            !(is_waived || is_named)
        });
    }
}
