//! Finds the Longhorn volumes that have healthy replicas on only one Node.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Problem, Recovery, Unrecovered};
use crate::stores::longhorn::is_healthy;
use crate::stores::text;

impl Recovery {
    /// `works` tells whether a healthy replica can start, and `hosts` is the number of Nodes that can hold a replica.
    pub(super) fn add_sole_replicas(
        &mut self,
        claims: &[(&str, String)],
        volumes: &[Value],
        replicas: &[Value],
        works: impl Fn(&Value) -> bool,
        hosts: usize,
    ) {
        let holders = |counts: &dyn Fn(&Value) -> bool| {
            let mut holders = BTreeMap::<_, BTreeSet<_>>::new();
            for replica in replicas.iter().filter(|replica| counts(replica)) {
                let nodes = holders.entry(text(replica, "/spec/volumeName"));
                nodes.or_default().insert(text(replica, "/spec/nodeID"));
            }
            holders
        };
        let (working, healthy) = (holders(&works), holders(&is_healthy));
        let unprotected: BTreeSet<_> = (volumes.iter())
            .filter(|volume| volume["status"]["state"] == "detached")
            .filter(|volume| volume["spec"]["numberOfReplicas"].as_u64() > Some(1) && hosts > 1)
            .map(|volume| text(volume, "/metadata/name"))
            .collect();
        for (handle, claim) in claims {
            // The disks of a Node are not Ready under memory pressure too, and its last replica still counts.
            let nodes = working.get(handle).or(healthy.get(handle));
            let nodes = nodes.filter(|nodes| nodes.len() == 1);
            let Some(node) = nodes.and_then(BTreeSet::first).map(ToString::to_string) else {
                continue;
            };
            if unprotected.contains(handle) {
                let cause = format!(
                    "Longhorn volume {handle} has its last healthy replica on {node} (claim {claim}). Attach the volume by starting a pod that uses the claim, so that Longhorn rebuilds the other replicas"
                );
                let problem = Problem::new(Unrecovered::Degraded, Some(claim), cause);
                self.last_replicas.entry(node).or_default().push(problem);
            } else {
                let offline = self.sole_copies.entry(node).or_default();
                offline.insert(claim.clone());
            }
        }
    }
}
