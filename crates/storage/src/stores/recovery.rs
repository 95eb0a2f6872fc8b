//! Determines whether replicated storage can tolerate another reboot, and which Nodes hold its data.
//!
//! The OSDs of removed Nodes are ignored while Ceph's data is clean.

mod longhorn;
mod read;
mod sole_copies;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::conditions::RolloutReason;
use ichor_k8s::reader::ReadError;
use ichor_rules::drain::workloads::is_serving;
use itertools::Itertools as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::Value;

use super::ceph::{self, MONITOR, OSD, host_of};
use super::{full_name, pool_status, text};
use crate::Warning;

/// The Ceph health checks that mean reduced redundancy. Other warnings do not delay a rollout.
const CEPH_DEGRADED: [&str; 5] = [
    "MON_DOWN",
    "OSD_DOWN",
    "PG_AVAILABILITY",
    "PG_DEGRADED",
    "OBJECT_UNFOUND",
];

/// Why replicated storage does not count as recovered. The most urgent state sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unrecovered {
    /// Waiting does not help.
    Faulted,
    /// The status is missing or stale.
    Unknown,
    /// Copies are missing or being rebuilt.
    Degraded,
}

impl Unrecovered {
    /// The reason of a rollout that waits for such storage.
    pub fn reason(self) -> RolloutReason {
        match self {
            Self::Faulted => RolloutReason::StorageFaulted,
            Self::Unknown => RolloutReason::StorageUnknown,
            Self::Degraded => RolloutReason::StorageRecovering,
        }
    }
}

/// One object that has not recovered. The texts are not yet escaped.
#[derive(Clone, Debug)]
pub struct Problem {
    /// The kind of problem.
    pub state: Unrecovered,
    /// The claim, CephCluster or DiskPool, if the problem has one.
    pub object: Option<String>,
    /// Names the object and its state.
    pub cause: String,
    /// The Node that has all failed copies, and no working one.
    pub confined_to: Option<String>,
}

impl Problem {
    pub(crate) fn new(state: Unrecovered, object: Option<&str>, cause: String) -> Self {
        Self {
            state,
            object: object.map(str::to_owned),
            cause,
            confined_to: None,
        }
    }

    /// `copies` has the Node of each copy, and whether the copy works.
    fn locate<'c>(&mut self, copies: impl Iterator<Item = (&'c str, bool)>) {
        let (working, failed): (BTreeSet<_>, BTreeSet<_>) = copies.partition(|(_, works)| *works);
        if let [(node, _)] = Vec::from_iter(failed)[..]
            && !working.is_empty()
            && !working.contains(&(node, true))
        {
            self.confined_to = Some(node.to_owned());
        }
    }

    /// The causes of the first few `problems`, escaped.
    pub fn list(problems: &[&Self]) -> String {
        let causes = problems.iter().map(|p| ichor_text::printable(&p.cause));
        // A cause can contain commas.
        let listed = causes.take(crate::NAMED).join("; ");
        match problems.len().saturating_sub(crate::NAMED) {
            0 => listed,
            more => format!("{listed}; and {more} more"),
        }
    }
}

/// The state of Longhorn, Rook-Ceph and Mayastor.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    /// The Nodes that hold replicated data.
    pub nodes: BTreeSet<String>,
    /// Empty if everything has recovered. The most urgent problems come first.
    pub problems: Vec<Problem>,
    /// By Node, the detached volumes that want several replicas and have their last one there.
    pub last_replicas: BTreeMap<String, Vec<Problem>>,
    /// By Node, the claims that are offline while that Node is down.
    pub sole_copies: BTreeMap<String, BTreeSet<String>>,
    /// What this wait does not protect.
    pub warnings: BTreeSet<Warning>,
}

impl Recovery {
    /// The state when the storage systems cannot be read.
    pub fn unknown(error: &ReadError) -> Self {
        Self {
            problems: vec![Problem::new(Unrecovered::Unknown, None, error.to_string())],
            ..Self::default()
        }
    }

    /// The problems that are not confined to `node`.
    pub fn beyond(&self, node: Option<&str>) -> Vec<&Problem> {
        self.problems
            .iter()
            .filter(|problem| node.is_none() || problem.confined_to.as_deref() != node)
            .collect()
    }

    /// The problems that make it unsafe to stop `node`, the most urgent first.
    pub fn endangered_by(&self, node: &str) -> Vec<&Problem> {
        let last = self.last_replicas.get(node).into_iter().flatten();
        last.chain(self.beyond(Some(node))).collect()
    }

    /// `orphans` are the OSD pods of removed Nodes.
    fn add_ceph(&mut self, cluster: &Value, pods: &[Pod], orphans: &[&Pod], now: Timestamp) {
        let mut daemons = [OSD, MONITOR]
            .map(|app| ceph::daemons(cluster, pods, app))
            .concat();
        let is_outdated = daemons.iter().any(|pod| ceph::has_changed(pod, cluster));
        daemons.retain(|pod| !orphans.contains(pod));
        let hosts = daemons.iter().filter_map(|pod| host_of(pod));
        self.nodes.extend(hosts.map(str::to_owned));
        let name = full_name(cluster);
        let reports = |check: &str| ceph::check(cluster, check).is_some();
        let degraded = CEPH_DEGRADED
            .into_iter()
            .find(|check| reports(check) && (*check != "OSD_DOWN" || orphans.is_empty()));
        let serious = ceph::data_errors(cluster).into_iter().next();
        let degraded = serious.or(degraded);
        let recovering = |cause| Problem::new(Unrecovered::Degraded, Some(&name), cause);
        let mut problem = if let Some(cause) = ceph::why_unknown(cluster, now) {
            Problem::new(
                Unrecovered::Unknown,
                Some(&name),
                format!("{cause} (CephCluster {name})"),
            )
        } else if let Some(pod) = daemons.iter().find(|pod| !is_serving(pod)) {
            recovering(format!(
                "pod {} of CephCluster {name} is not Ready",
                pod.name_any()
            ))
        } else if let Some(check) = degraded {
            let delay = ceph::delayed_rebuild(cluster, orphans).unwrap_or_default();
            recovering(format!("CephCluster {name} reports {check}{delay}"))
        } else if is_outdated {
            recovering(format!(
                "Rook has not checked CephCluster {name} since its daemons restarted"
            ))
        } else {
            return;
        };
        let is_available =
            serious.is_none() && !reports("PG_AVAILABILITY") && !reports("OBJECT_UNFOUND");
        if is_available && problem.state == Unrecovered::Degraded {
            // A working monitor holds no data, and the others keep the quorum if there are three.
            let monitors = ceph::daemons(cluster, pods, MONITOR);
            let has_spare_monitor = monitors.len() >= 3 && !reports("MON_DOWN");
            let needed = daemons
                .iter()
                .filter(|pod| !has_spare_monitor || !monitors.contains(pod) || !is_serving(pod));
            problem.locate(needed.map(|pod| (host_of(pod).unwrap_or_default(), is_serving(pod))));
        }
        self.problems.push(problem);
    }

    /// `gone` are the Nodes that no longer exist.
    fn add_mayastor(&mut self, pools: &[Value], gone: &[&str]) {
        if pools.is_empty() {
            let cause = "Mayastor has volumes but no DiskPool".to_owned();
            self.problems
                .push(Problem::new(Unrecovered::Unknown, None, cause));
        }
        for pool in pools {
            self.nodes.insert(text(pool, "/spec/node").to_owned());
            let (name, status) = (full_name(pool), pool_status(pool));
            let state = match status {
                "Online" => continue,
                _ if gone.contains(&text(pool, "/spec/node")) => {
                    let cause = format!(
                        "Mayastor DiskPool {name} belongs to a removed Node, and stays {status} until it is purged"
                    );
                    self.problems
                        .push(Problem::new(Unrecovered::Faulted, Some(&name), cause));
                    continue;
                }
                "Unknown" => Unrecovered::Unknown,
                "Faulted" => Unrecovered::Faulted,
                _ => Unrecovered::Degraded,
            };
            let cause = format!("Mayastor DiskPool {name} is {status}");
            let mut problem = Problem::new(state, Some(&name), cause);
            // Only a faulted pool is known to serve no replica.
            if state == Unrecovered::Faulted {
                let copies = pools.iter();
                problem.locate(copies.map(|p| (text(p, "/spec/node"), pool_status(p) == "Online")));
            }
            self.problems.push(problem);
        }
    }
}
