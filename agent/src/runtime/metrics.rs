//! The agent's Prometheus metrics.

mod diagnosis;
mod objects;

use std::sync::Arc;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use self::objects::Objects;

/// Counters and gauges of the agent.
#[derive(Debug, Default)]
pub struct Metrics {
    pub locks_taken: Counter,
    pub locks_lost: Counter,
    pub calls_sent: Counter,
    pub outcomes_unknown: Counter,
    pub members_left: Counter,
    pub removals_finished: Counter,
    pub reconcile_errors: Counter,
    pub leader: Gauge,
    pub etcd_full: Gauge,
    pub objects: Arc<Objects>,
    standstills: Family<[(&'static str, String); 1], Counter>,
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        let sub = registry.sub_registry_with_prefix("ichor");
        sub.register(
            "locks_taken",
            "Cluster locks acquired",
            self.locks_taken.clone(),
        );
        sub.register(
            "locks_lost",
            "Cluster locks lost while held",
            self.locks_lost.clone(),
        );
        sub.register(
            "irreversible_calls_sent",
            "Number of Talos API calls that change a machine or the etcd membership",
            self.calls_sent.clone(),
        );
        sub.register(
            "outcomes_unknown",
            "Number of Talos API calls that change a machine or the etcd membership and got no response",
            self.outcomes_unknown.clone(),
        );
        sub.register(
            "members_left",
            "Members removed from etcd",
            self.members_left.clone(),
        );
        sub.register(
            "removals_finished",
            "Completed machine removals",
            self.removals_finished.clone(),
        );
        sub.register(
            "reconcile_errors",
            "Reconciliations that failed with an error",
            self.reconcile_errors.clone(),
        );
        sub.register(
            "leader",
            "1 if this replica is the leader, otherwise 0",
            self.leader.clone(),
        );
        sub.register("etcd_full", "1 if etcd rejected this replica's last write for leader election because its database is full", self.etcd_full.clone());
        sub.register(
            "standstills",
            "Times that a machine removal was found blocked, by reason",
            self.standstills.clone(),
        );
        sub.register_collector(Box::new(self.objects.clone()));
    }

    /// Counts a pass that found a removal blocked.
    pub fn count_blocked(&self, reason: &str) {
        let labels = [("reason", reason.to_owned())];
        self.standstills.get_or_create(&labels).inc();
    }
}
