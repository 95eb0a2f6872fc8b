//! Facts that one controller observes and another needs, and that no object stores.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use ichor_fleet::Nodes;
use tokio::sync::Mutex;

use super::settings::Settings;
use super::table::{Table, Tables, locked};
use super::timers::{Deaths, Timers};

pub struct Observations {
    /// By the UID of the TalosCluster.
    pub clusters: Table<ClusterObservations>,
    pub(super) deaths: std::sync::Mutex<Deaths>,
    ended: std::sync::Mutex<HashMap<(String, String), String>>,
}

pub struct ClusterObservations {
    pub etcd: Mutex<EtcdTimers>,
    /// The last list of Nodes and its time. It is reused while the machines' status agrees with it.
    pub nodes: Mutex<Option<(Duration, Nodes)>>,
    /// The machines that this process may have sent a restart, which the cache may not show yet.
    pub restarted: Mutex<HashSet<String>>,
    /// How long other machines have waited for each machine to start a patch.
    pub order_waits: Mutex<Timers<String>>,
}

/// How long each member of one etcd has been unhealthy, and how long it has had no leader.
pub struct EtcdTimers {
    pub unhealthy: Timers<u64>,
    pub no_leader: Timers<()>,
    pub quorum_lost_after: Duration,
}

impl EtcdTimers {
    pub fn new(settings: &Settings) -> Self {
        Self {
            unhealthy: Timers::new(settings.timer_gap()),
            no_leader: Timers::new(settings.timer_gap()),
            quorum_lost_after: settings.quorum_lost_after,
        }
    }
}

impl ClusterObservations {
    /// Records that a procedure has found `node` Ready, which makes a new list unnecessary.
    pub async fn note_ready(&self, node: &str) {
        if let Some((_, nodes)) = &mut *self.nodes.lock().await
            && let Some(node) = nodes.get_mut(node)
        {
            node.is_ready = true;
        }
    }
}

impl Observations {
    pub(super) fn new(settings: &Settings, tables: &Tables) -> Self {
        Self {
            clusters: tables.add(settings, |settings| ClusterObservations {
                etcd: Mutex::new(EtcdTimers::new(settings)),
                nodes: Mutex::default(),
                restarted: Mutex::default(),
                order_waits: Mutex::new(Timers::new(settings.timer_gap())),
            }),
            deaths: Deaths::new(settings.timer_gap(), settings.dead_after).into(),
            ended: std::sync::Mutex::default(),
        }
    }

    /// Remembers the cluster's last finished removal, whose name on the Lease is then no sign of a forced deletion.
    pub fn note_end(&self, namespace: &str, cluster: &str, uid: &str) {
        locked(&self.ended).insert((namespace.to_owned(), cluster.to_owned()), uid.to_owned());
    }

    /// Whether the last removal that this process finished in `cluster` was of the machine with
    /// `uid`.
    pub fn has_ended(&self, namespace: &str, cluster: &str, uid: &str) -> bool {
        let cluster = (namespace.to_owned(), cluster.to_owned());
        let ended = locked(&self.ended);
        ended.get(&cluster).is_some_and(|last| last == uid)
    }
}
