//! How a drain affects the clients of a workload.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::TalosMachine;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde::Serialize;

use super::{Operator, controller, is_ready};

/// Selects the pods whose eviction causes a database switchover.
pub const PRIMARIES: &str = "cnpg.io/instanceRole=primary";
/// The label that all pods of a Deployment's ReplicaSet share.
pub const TEMPLATE_HASH: &str = "pod-template-hash";

/// The Node that `pod` is bound to.
pub fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// Whether `pod` is Ready and not terminating.
pub fn is_serving(pod: &Pod) -> bool {
    is_ready(pod) && pod.metadata.deletion_timestamp.is_none()
}

/// How many of `pods` are database primaries on `machine`. Machines with fewer are drained first,
/// so that a primary moves only once.
pub fn primaries(pods: &[Pod], machine: &TalosMachine) -> usize {
    let node = machine.identity().node_name;
    let is_primary = |pod: &Pod| {
        PRIMARIES
            .split_once('=')
            .is_some_and(|(key, role)| pod.labels().get(key).is_some_and(|value| value == role))
    };
    pods.iter()
        .filter(|pod| node.is_some() && node_of(pod) == node.as_deref() && is_primary(pod))
        .count()
}

/// How an eviction interrupts a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Interruption {
    /// The workload has only one Ready pod.
    SingleReplica,
    /// The Job's pod stops, which counts as a failure.
    Job,
    /// A database replica becomes the primary.
    Switchover,
}

/// The workloads that are interrupted if the pods that `is_evicted` selects are evicted in turn.
pub fn interruptions(
    pods: &[Pod],
    is_evicted: impl Fn(&Pod) -> bool,
) -> BTreeMap<Interruption, BTreeSet<String>> {
    let mut ready = BTreeMap::<String, usize>::new();
    for pod in pods.iter().filter(|pod| is_serving(pod)) {
        *ready.entry(workload(pod)).or_default() += 1;
    }
    let mut found = BTreeMap::<_, BTreeSet<_>>::new();
    for pod in pods.iter().filter(|pod| is_evicted(pod)) {
        let name = workload(pod);
        let kind = match Operator::of(pod) {
            _ if controller(pod).is_some_and(|owner| owner.kind == "Job") => Interruption::Job,
            // Each Node has its own instance manager.
            Some(Operator::Longhorn) => continue,
            _ if is_serving(pod) && ready.get(&name) == Some(&1) => Interruption::SingleReplica,
            Some(Operator::CloudNativePg) => Interruption::Switchover,
            None => continue,
        };
        found.entry(kind).or_default().insert(name);
    }
    found
}

/// Such as `Deployment default/web`.
fn workload(pod: &Pod) -> String {
    let namespace = pod.namespace().unwrap_or_default();
    let Some(owner) = controller(pod) else {
        return format!("Pod {namespace}/{}", pod.name_any());
    };
    let hash = pod.labels().get(TEMPLATE_HASH);
    match hash.and_then(|hash| owner.name.strip_suffix(hash.as_str())?.strip_suffix('-')) {
        Some(name) => format!("Deployment {namespace}/{name}"),
        None => format!("{} {namespace}/{}", owner.kind, owner.name),
    }
}
