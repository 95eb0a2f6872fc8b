//! How a drain affects the clients of a workload.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::TalosMachine;
use k8s_openapi::api::core::v1::{Pod, PodSpec, PodStatus};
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

/// Whether [`PRIMARIES`] selects `pod`.
pub fn is_primary(pod: &Pod) -> bool {
    PRIMARIES
        .split_once('=')
        .is_some_and(|(key, role)| pod.labels().get(key).is_some_and(|value| value == role))
}

/// The pod without its containers and annotations, which are most of its size.
pub fn outline(mut pod: Pod) -> Pod {
    (pod.metadata.managed_fields, pod.metadata.annotations) = (None, None);
    pod.spec = pod.spec.map(|mut spec| {
        if let Some(volumes) = &mut spec.volumes {
            volumes.retain(|v| v.persistent_volume_claim.is_some() || v.ephemeral.is_some());
            volumes.shrink_to_fit();
        }
        PodSpec {
            node_name: spec.node_name,
            node_selector: spec.node_selector,
            volumes: spec.volumes,
            ..PodSpec::default()
        }
    });
    pod.status = pod.status.map(|status| PodStatus {
        phase: status.phase,
        conditions: status.conditions,
        ..PodStatus::default()
    });
    pod
}

/// How many of `pods` are database primaries on `machine`. Machines with fewer are drained first,
/// so that a primary moves only once.
pub fn primaries(pods: &[Pod], machine: &TalosMachine) -> usize {
    let node = machine.identity().node_name;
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

/// Finds the workloads that are interrupted if pods are evicted in turn, without keeping the pods.
#[derive(Default)]
pub struct Interruptions {
    ready: BTreeMap<String, usize>,
    /// Each interruption that applies, unless it depends on the number of Ready pods.
    possible: BTreeSet<(Interruption, String)>,
}

impl Interruptions {
    /// Call this for every pod of the cluster.
    pub fn add(&mut self, pod: &Pod, is_evicted: bool) {
        let name = workload(pod);
        *self.ready.entry(name.clone()).or_default() += usize::from(is_serving(pod));
        let mut note = |kind| {
            self.possible
                .extend(is_evicted.then(|| (kind, name.clone())));
        };
        match Operator::of(pod) {
            _ if controller(pod).is_some_and(|owner| owner.kind == "Job") => {
                return note(Interruption::Job);
            }
            // Each Node has its own instance manager.
            Some(Operator::Longhorn) => return,
            Some(Operator::CloudNativePg) => note(Interruption::Switchover),
            // Each of Ceph's daemons has its own Deployment.
            None if super::is_rook(pod) => return,
            // By default, KubeVirt stops a virtual machine instead of migrating it.
            Some(Operator::KubeVirt) | None => {}
        }
        if is_serving(pod) {
            note(Interruption::SingleReplica);
        }
    }

    /// The names of the workloads, by their interruption.
    pub fn finish(self) -> BTreeMap<Interruption, BTreeSet<String>> {
        let mut found = BTreeMap::<_, BTreeSet<_>>::new();
        for (kind, name) in &self.possible {
            let is_single = self.ready[name] == 1
                && self
                    .possible
                    .contains(&(Interruption::SingleReplica, name.clone()));
            if is_single == (*kind == Interruption::SingleReplica) {
                found.entry(*kind).or_default().insert(name.clone());
            }
        }
        found
    }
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
