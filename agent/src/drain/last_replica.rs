//! Keeps one pod of a ReplicaSet without a PodDisruptionBudget until a replacement is Ready, if the
//! drain would otherwise stop all of its replicas. Cluster DNS is such a workload.
//!
//! The wait also ends when a replacement is unschedulable, and does not count toward `spec.drain.timeout`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use ichor_api::names;
use ichor_k8s::conditions::pod_condition;
use ichor_rules::drain::workloads::{TEMPLATE_HASH, is_serving, node_of, outline};
use ichor_rules::drain::{budgets_of, controller};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use super::calls::{list, node};
use super::{DrainError, DrainRequest};

/// The UIDs of those of `pods` that are not evicted in this pass.
pub(super) async fn kept(
    client: &Client,
    pods: &[&Pod],
    budgets: &[PodDisruptionBudget],
    request: &DrainRequest<'_>,
) -> Result<BTreeSet<String>, DrainError> {
    let (mut kept, limits) = (BTreeSet::new(), &request.limits);
    if request.dead || request.elapsed >= limits.replacement_wait {
        return Ok(kept);
    }
    let sets: BTreeMap<_, _> = pods
        .iter()
        .filter(|pod| is_serving(pod) && budgets_of(pod, budgets).is_empty())
        .filter_map(|pod| {
            let set = controller(pod).filter(|owner| owner.kind == "ReplicaSet")?;
            Some((&set.uid, *pod))
        })
        .collect();
    let mut draining = BTreeMap::from([(request.node.to_owned(), true)]);
    'sets: for pod in sets.into_values() {
        let replicas = replicas(client, pod, request).await?;
        let Some(last) =
            last(&replicas, request).filter(|last| pods.iter().any(|own| own.uid() == last.uid()))
        else {
            continue;
        };
        let nodes: Vec<_> = replicas
            .iter()
            .filter(|pod| is_serving(pod))
            .filter_map(node_of)
            .collect();
        for name in nodes {
            if let Entry::Vacant(unknown) = draining.entry(name.to_owned()) {
                let found = node(client, name, limits.read).await?;
                unknown.insert(
                    found.is_none_or(|node| node.annotations().contains_key(names::CORDONED_BY)),
                );
            }
            if !draining[name] {
                continue 'sets;
            }
        }
        kept.extend(last.uid());
    }
    Ok(kept)
}

/// A ReplicaSet with more pods does not fit on the Nodes that drain together.
const MOST_REPLICAS: usize = 1000;

/// All pods of the ReplicaSet of `pod`, or none if it exceeds [`MOST_REPLICAS`].
async fn replicas(
    client: &Client,
    pod: &Pod,
    request: &DrainRequest<'_>,
) -> Result<Vec<Pod>, DrainError> {
    let namespace = pod.namespace().unwrap_or_default();
    let params = ListParams {
        label_selector: pod
            .labels()
            .get(TEMPLATE_HASH)
            .map(|hash| format!("{TEMPLATE_HASH}={hash}")),
        ..ListParams::default()
    };
    let api: Api<Pod> = Api::namespaced(client.clone(), &namespace);
    let (what, mut count) = (format!("the pods in namespace {namespace}"), 0);
    let mut keep = |other: Pod| {
        let is_replica = controller(&other) == controller(pod);
        count += usize::from(is_replica);
        (is_replica && count <= MOST_REPLICAS).then(|| outline(other))
    };
    let (pods, _) = list(&api, &what, params, request.limits.read, &mut keep).await?;
    Ok(if count > MOST_REPLICAS {
        Vec::new()
    } else {
        pods
    })
}

/// The pod to keep, if the ReplicaSet has or just had several Ready pods and can replace one.
/// Concurrent drains choose the same pod.
fn last<'p>(replicas: &'p [Pod], request: &DrainRequest<'_>) -> Option<&'p Pod> {
    let is_unschedulable =
        |pod: &Pod| pod_condition(pod, "PodScheduled").is_some_and(|c| c.status == "False");
    let counts = |pod: &&Pod| {
        let deleted = pod.metadata.deletion_timestamp.as_ref();
        let changed = deleted.or(pod.metadata.creation_timestamp.as_ref());
        is_serving(pod)
            || changed.is_some_and(|at| at.0 + request.limits.replacement_wait > request.now)
    };
    if replicas.iter().filter(counts).count() < 2 || replicas.iter().any(is_unschedulable) {
        return None;
    }
    replicas
        .iter()
        .filter(|pod| is_serving(pod))
        .min_by_key(|pod| &pod.metadata.name)
}
