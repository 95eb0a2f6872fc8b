//! Determines whether replicated storage can tolerate another reboot, and which Nodes hold its data.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kube::ResourceExt as _;
use serde_json::Value;

use super::replicas::{copies, is_healthy};
use super::{STORES, Store, ceph, full_name, pool_status, text};
use crate::{HOSTNAME, claim_of, phase_of};
use ichor_k8s::reader::{DirectReader, ForeignKind, ReadError};

const LONGHORN_VOLUMES: ForeignKind = ForeignKind {
    group: "longhorn.io",
    version: "v1beta2",
    plural: "volumes",
    kind: "Volume",
};

/// The Ceph health checks that mean reduced redundancy. Other warnings do not delay a rollout.
const CEPH_DEGRADED: [&str; 5] = [
    "MON_DOWN",
    "OSD_DOWN",
    "PG_AVAILABILITY",
    "PG_DEGRADED",
    "OBJECT_UNFOUND",
];

/// Why replicated storage does not count as recovered. The text is not yet escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unrecovered {
    /// Copies are missing or being rebuilt.
    Degraded(String),
    /// The status is missing or stale.
    Unknown(String),
}

/// The state of Longhorn, Rook-Ceph and Mayastor.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    /// The Nodes that hold replicated data.
    pub nodes: BTreeSet<String>,
    /// Empty if everything has recovered.
    pub problems: Vec<Unrecovered>,
    /// By the index of a problem: the Node that has all of its failed copies, and no working one.
    confined: BTreeMap<usize, String>,
}

impl Recovery {
    /// Reads the storage systems that provide at least one PersistentVolume.
    pub async fn read(reader: &DirectReader) -> Result<Self, ReadError> {
        let mut all = reader.list_all::<PersistentVolume>().await?;
        // A released volume can outlive its storage system.
        all.retain(|volume| claim_of(volume).is_some() && phase_of(volume) != Some("Released"));
        let mut recovery = Self::default();
        for store in STORES {
            let handles: Vec<&str> = all
                .iter()
                .filter(|volume| store.made(volume))
                .filter_map(|volume| {
                    Some(volume.spec.as_ref()?.csi.as_ref()?.volume_handle.as_str())
                })
                .collect();
            if handles.is_empty() {
                continue;
            }
            let found = reader.list_foreign(&store.kind()).await?;
            match store {
                Store::Longhorn => {
                    let volumes = reader.list_foreign(&LONGHORN_VOLUMES).await?;
                    recovery.add_longhorn(&handles, &volumes, &found);
                }
                Store::Ceph => {
                    for cluster in found
                        .iter()
                        .filter(|c| c["spec"]["external"]["enable"] != true)
                    {
                        let pods = reader
                            .list::<Pod>(text(cluster, "/metadata/namespace"), None)
                            .await?;
                        recovery.add_ceph(cluster, &pods, ichor_clock::now());
                    }
                }
                Store::Mayastor => recovery.add_mayastor(&found),
            }
        }
        Ok(recovery)
    }

    /// The state when the storage systems cannot be read.
    pub fn unknown(error: &ReadError) -> Self {
        Self {
            problems: vec![Unrecovered::Unknown(error.to_string())],
            ..Self::default()
        }
    }

    /// The first problem that is not confined to the Node `repaired`.
    pub fn first_problem(&self, repaired: Option<&str>) -> Option<&Unrecovered> {
        let is_confined = |index| {
            self.confined
                .get(&index)
                .is_some_and(|node| Some(node.as_str()) == repaired)
        };
        let mut problems = self.problems.iter().enumerate();
        problems.find_map(|(index, problem)| (!is_confined(index)).then_some(problem))
    }

    /// Notes where the next problem lies. `copies` has the Node of each copy, and whether the copy works.
    fn locate<'c>(&mut self, copies: impl Iterator<Item = (&'c str, bool)>) {
        let (working, failed): (BTreeSet<_>, BTreeSet<_>) = copies.partition(|(_, works)| *works);
        if let [(node, _)] = Vec::from_iter(failed)[..]
            && !working.is_empty()
            && !working.contains(&(node, true))
        {
            self.confined.insert(self.problems.len(), node.to_owned());
        }
    }

    fn add_longhorn(&mut self, handles: &[&str], volumes: &[Value], replicas: &[Value]) {
        let mut all_healthy = BTreeMap::new();
        for replica in replicas {
            self.nodes.insert(text(replica, "/spec/nodeID").to_owned());
            *all_healthy
                .entry(text(replica, "/spec/volumeName"))
                .or_insert(true) &= is_healthy(replica);
        }
        let states: BTreeMap<_, _> = volumes
            .iter()
            .map(|v| {
                (
                    text(v, "/metadata/name"),
                    (text(v, "/status/state"), text(v, "/status/robustness")),
                )
            })
            .collect();
        for handle in handles {
            // The Volume takes precedence, because a failed Replica outlives its replacement.
            let problem = match (
                states.get(handle).copied(),
                all_healthy.get(handle).copied(),
            ) {
                (Some((_, state @ ("degraded" | "faulted"))), _) => {
                    Unrecovered::Degraded(format!("Longhorn volume {handle} is {state}"))
                }
                // Nothing writes to a detached volume, so its replicas do not fall behind.
                (Some((_, "healthy") | ("detached", _)), _) | (None, Some(true)) => continue,
                (None, Some(false)) => Unrecovered::Degraded(format!(
                    "Longhorn volume {handle} has a failed or rebuilding replica"
                )),
                _ => Unrecovered::Unknown(format!(
                    "Longhorn does not report the health of volume {handle}"
                )),
            };
            if matches!(states.get(handle), Some((_, "degraded"))) {
                // A replacement that Longhorn cannot schedule has no Node.
                self.locate(copies(replicas, handle).filter(|(node, _)| !node.is_empty()));
            }
            self.problems.push(problem);
        }
    }

    fn add_ceph(&mut self, cluster: &Value, pods: &[Pod], now: Timestamp) {
        let daemons = ["rook-ceph-osd", "rook-ceph-mon"]
            .map(|app| ceph::daemons(cluster, pods, app))
            .concat();
        self.nodes.extend(
            daemons
                .iter()
                .filter_map(|pod| host_of(pod).map(str::to_owned)),
        );
        let (name, status) = (full_name(cluster), &cluster["status"]["ceph"]);
        let checked = text(status, "/lastChecked").parse::<Timestamp>().ok();
        let degraded = CEPH_DEGRADED
            .into_iter()
            .find(|check| status["details"].get(check).is_some());
        let degraded = degraded.or((status["health"] == "HEALTH_ERR").then_some("HEALTH_ERR"));
        let is_available = status["health"] != "HEALTH_ERR"
            && ["PG_AVAILABILITY", "OBJECT_UNFOUND"]
                .iter()
                .all(|check| status["details"].get(check).is_none());
        if is_available && ceph::why_unknown(cluster, now).is_none() {
            // A working monitor holds no data, and the others keep the quorum if there are three.
            let monitors = ceph::daemons(cluster, pods, "rook-ceph-mon");
            let has_spare_monitor =
                monitors.len() >= 3 && status["details"].get("MON_DOWN").is_none();
            let needed = daemons.iter().filter(|pod| {
                !has_spare_monitor || !monitors.contains(pod) || !ceph::is_ready(pod)
            });
            self.locate(needed.map(|pod| (host_of(pod).unwrap_or_default(), ceph::is_ready(pod))));
        }
        self.problems
            .push(if let Some(cause) = ceph::why_unknown(cluster, now) {
                Unrecovered::Unknown(format!("{cause} (CephCluster {name})"))
            } else if let Some(pod) = daemons.iter().find(|pod| !ceph::is_ready(pod)) {
                Unrecovered::Degraded(format!(
                    "pod {} of CephCluster {name} is not Ready",
                    pod.name_any()
                ))
            } else if let Some(check) = degraded {
                Unrecovered::Degraded(format!("CephCluster {name} reports {check}"))
            } else if daemons.iter().any(|pod| ready_since(pod) > checked) {
                // A whole reboot can fit between two of Rook's checks.
                Unrecovered::Degraded(format!(
                    "Rook has not checked CephCluster {name} since its daemons restarted"
                ))
            } else {
                return;
            });
    }

    fn add_mayastor(&mut self, pools: &[Value]) {
        if pools.is_empty() {
            self.problems.push(Unrecovered::Unknown(
                "Mayastor has volumes but no DiskPool".to_owned(),
            ));
        }
        for pool in pools {
            self.nodes.insert(text(pool, "/spec/node").to_owned());
            let status = pool_status(pool);
            let cause = format!("Mayastor DiskPool {} is {status}", full_name(pool));
            match status {
                "Online" => {}
                "Unknown" => self.problems.push(Unrecovered::Unknown(cause)),
                _ => {
                    // Only a faulted pool is known to serve no replica.
                    if status == "Faulted" {
                        self.locate(
                            pools
                                .iter()
                                .map(|p| (text(p, "/spec/node"), pool_status(p) == "Online")),
                        );
                    }
                    self.problems.push(Unrecovered::Degraded(cause));
                }
            }
        }
    }
}

fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let ready = conditions.iter().find(|c| c.type_ == "Ready")?;
    Some(ready.last_transition_time.as_ref()?.0)
}

/// The Node on which a Ceph daemon runs or has to run.
fn host_of(pod: &Pod) -> Option<&str> {
    let selected = || pod.spec.as_ref()?.node_selector.as_ref()?.get(HOSTNAME);
    ceph::node_of(pod).or_else(selected).map(String::as_str)
}
