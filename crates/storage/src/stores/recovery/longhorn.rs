//! Determines whether Longhorn's volumes have the replicas that they want.
//!
//! A volume that wants more replicas than there are Nodes with disks needs a healthy one on each. A removed Node does
//! not count if two others remain. The last healthy replica of a detached volume blocks only its own machine.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Problem, Recovery, Unrecovered};
use crate::Warning;
use crate::stores::longhorn::{is_healthy, is_sharded, readiness, ready_disks};
use crate::stores::text;

impl Recovery {
    /// `claims` has the name of each Longhorn volume and of its claim. `reported` are Longhorn's Nodes.
    pub(super) fn add_longhorn(
        &mut self,
        claims: &[(&str, String)],
        volumes: &[Value],
        replicas: &[Value],
        reported: &[Value],
    ) {
        let hosts = hosts(reported, replicas);
        if volumes.iter().any(is_sharded) {
            self.nodes.extend(hosts.iter().copied().map(str::to_owned));
        }
        let disks: BTreeSet<_> = reported.iter().flat_map(ready_disks).collect();
        // Longhorn fails a stopped replica only when the replica cannot start, even if its disk is gone.
        let works = |replica: &Value| {
            is_healthy(replica)
                && (disks.is_empty() || disks.contains(text(replica, "/spec/diskID")))
        };
        self.add_sole_replicas(claims, volumes, replicas, works, hosts.len());
        // The Node of each replica of a volume, and whether that replica is healthy.
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        for replica in replicas {
            let node = text(replica, "/spec/nodeID");
            self.nodes.insert(node.to_owned());
            let of_volume = copies.entry(text(replica, "/spec/volumeName"));
            of_volume.or_default().push((node, works(replica)));
        }
        let (volumes, reported) = (by_name(volumes), by_name(reported));
        for (handle, claim) in claims {
            let volume = volumes.get(handle).copied();
            let copies = copies.get(handle).map_or(&[][..], Vec::as_slice);
            let Some((state, cause)) = judge(volume, copies, &reported) else {
                continue;
            };
            let cause = format!("Longhorn volume {handle} {cause} (claim {claim})");
            let mut problem = Problem::new(state, Some(claim), cause);
            if let Some(volume) = volume.filter(|_| state == Unrecovered::Degraded) {
                // A replacement that Longhorn cannot schedule has no Node, and a removed Node does not return.
                let placed = copies.iter().filter(|(node, _)| hosts.contains(node));
                problem.locate(placed.copied());
                let healthy: BTreeSet<_> = copies
                    .iter()
                    .filter_map(|(node, works)| works.then_some(*node))
                    .collect();
                if let Some(wanted) = wanted(volume).filter(|_| !healthy.is_empty()) {
                    // Longhorn's `Scheduled` condition cannot decide this, because a drain sets it too.
                    if wanted > hosts.len() && healthy == hosts {
                        // No copy is missing that waiting could restore.
                        self.warnings
                            .extend((healthy.len() == 1).then_some(Warning::SingleLonghornNode));
                        continue;
                    }
                    let lacking = hosts.difference(&healthy).next();
                    let lacking = lacking.filter(|_| wanted >= hosts.len());
                    let lacking = lacking.map(|host| describe_lack(host, reported.get(host)));
                    problem.cause = format!(
                        "{}, with {} of {wanted} replicas healthy{}",
                        problem.cause,
                        healthy.len(),
                        lacking.unwrap_or_default()
                    );
                }
            }
            self.problems.push(problem);
        }
    }
}

fn by_name(objects: &[Value]) -> BTreeMap<&str, &Value> {
    let named = objects.iter().map(|o| (text(o, "/metadata/name"), o));
    named.collect()
}

fn wanted(volume: &Value) -> Option<usize> {
    volume["spec"]["numberOfReplicas"].as_u64()?.try_into().ok()
}

/// The Nodes that can hold a replica.
fn hosts<'v>(reported: &'v [Value], replicas: &'v [Value]) -> BTreeSet<&'v str> {
    let used = replicas.iter().map(|replica| text(replica, "/spec/nodeID"));
    let mut hosts: BTreeSet<_> = used.filter(|node| !node.is_empty()).collect();
    let mut gone = BTreeSet::new();
    for host in reported {
        let name = text(host, "/metadata/name");
        let has_disks = [&host["spec"]["disks"], &host["status"]["diskStatus"]]
            .iter()
            .any(|disks| disks.as_object().is_some_and(|disks| !disks.is_empty()));
        hosts.extend(has_disks.then_some(name));
        gone.extend(is_gone(host).then_some(name));
    }
    // Longhorn keeps the Node and the replicas of a removed machine until a user deletes them. Such a
    // Node still counts if the volumes would otherwise depend on one machine.
    let present = &hosts - &gone;
    if present.len() > 1 { present } else { hosts }
}

/// Whether Longhorn's Node `host` has outlived its Node in Kubernetes.
fn is_gone(host: &Value) -> bool {
    readiness(&host["status"])["reason"] == "KubernetesNodeGone"
}

/// Why `volume` has not recovered, if it has not.
fn judge(
    volume: Option<&Value>,
    copies: &[(&str, bool)],
    reported: &BTreeMap<&str, &Value>,
) -> Option<(Unrecovered, &'static str)> {
    const UNKNOWN: (Unrecovered, &str) = (Unrecovered::Unknown, "reports no health");
    const DEGRADED: (Unrecovered, &str) = (Unrecovered::Degraded, "is degraded");
    let healthy = copies.iter().filter(|(_, works)| *works).count();
    let Some(volume) = volume else {
        let failed = (Unrecovered::Degraded, "has a failed or rebuilding replica");
        return match copies.len() {
            0 => Some(UNKNOWN),
            all => (healthy < all).then_some(failed),
        };
    };
    // Only the count matters, because a failed Replica outlives its replacement.
    let is_short = wanted(volume).filter(|_| !copies.is_empty());
    let is_short = is_short.map(|wanted| healthy < wanted);
    let status = &volume["status"];
    let engine_host = reported.get(text(status, "/currentNodeID"));
    let is_engine_lost = engine_host.is_some_and(|h| readiness(&h["status"])["status"] == "False");
    match (text(status, "/state"), text(status, "/robustness")) {
        (_, "faulted") => Some((Unrecovered::Faulted, "is faulted")),
        (_, "degraded") => Some(DEGRADED),
        // Nothing writes to a detached volume, so its replicas do not fall behind.
        ("detached", _) => None,
        // The robustness follows the failure of a replica only after some seconds.
        (_, "healthy") => (is_short == Some(true)).then_some(DEGRADED),
        // A volume has no robustness while it follows its pod, as it does in every drain.
        _ => match is_short.filter(|_| !is_engine_lost) {
            Some(is_short) => is_short.then_some(DEGRADED),
            None => Some(UNKNOWN),
        },
    }
}

/// Ends a sentence about a volume that needs a replica on Longhorn's Node `name`.
fn describe_lack(name: &str, reported: Option<&&Value>) -> String {
    let cause = match reported {
        Some(host) if is_gone(host) => {
            ", whose machine was removed. If the machine does not return, delete that Node in Longhorn"
        }
        Some(host) if ready_disks(host).next().is_none() => ", which has no Ready disk",
        _ => "",
    };
    format!(", and none on Longhorn's Node {name}{cause}")
}
