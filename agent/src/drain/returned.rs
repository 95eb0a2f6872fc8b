//! Checks the pods that came to the Node despite its cordon. Evicting them again would never end.
//!
//! Such a pod tolerates the cordon or sets `nodeName`. It stops with the Node, once its PodDisruptionBudget and the
//! drain options allow that, and remains listed as terminated after a reboot.

use std::collections::{BTreeSet, HashMap};

use ichor_api::names::CORDONED_BY;
use ichor_rules::drain::{Forecast, blocked_by, budgets_of, cordoned_at, forecast, is_ready};
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};

use super::calls::{budgets, list, pods_on};
use super::evict::{Answer, dry_run};
use super::report::Left;
use super::{DrainError, DrainRequest};

/// The pods that may not stop with the Node, because they could not be evicted either.
pub(super) async fn protected<'p>(
    client: &Client,
    pods: &[&'p Pod],
    request: &DrainRequest<'_>,
) -> Result<Vec<Left<'p>>, DrainError> {
    let known = budgets(client, pods, request.limits.read).await?;
    // A dry run uses up no disruption, but the pods stop together, also with those of the Nodes
    // that this rollout drains in parallel.
    let mut used = HashMap::new();
    let (nodes, _) = list(
        &Api::all(client.clone()),
        "Nodes",
        ListParams::default(),
        request.limits.read,
        &mut |node: Node| node.annotations().contains_key(CORDONED_BY).then_some(node),
    )
    .await?;
    for node in drained_earlier(&nodes, request.node, request.operation_uid) {
        let (theirs, _) = pods_on(client, &node, request.limits.read).await?;
        let running = theirs
            .iter()
            .filter(|pod| is_ready(pod) && pod.metadata.deletion_timestamp.is_none());
        for budget in running.flat_map(|pod| budgets_of(pod, &known)) {
            *used
                .entry((budget.namespace(), budget.name_any()))
                .or_insert(0) += 1;
        }
    }
    let mut protected = Vec::new();
    for pod in pods {
        let mut answer = dry_run(client, pod, request.limits.evict).await;
        if let (Answer::Admitted, Forecast::Allowed(budget)) = (&answer, forecast(pod, &known)) {
            let count = used
                .entry((budget.namespace(), budget.name_any()))
                .or_insert(0);
            *count += 1;
            if *count > blocked_by(budget).allowed {
                answer = Answer::Budget {
                    text: String::new(),
                    settled: true,
                };
            }
        }
        if !matches!(answer, Answer::Admitted | Answer::Gone) {
            protected.push(Left::unevicted(pod, &answer, &known, request));
        }
    }
    Ok(protected)
}

/// The Nodes that the same operation cordoned before `own`. They go first, so that two Nodes never
/// wait for each other.
fn drained_earlier(nodes: &[Node], own: &str, operation_uid: &str) -> BTreeSet<String> {
    let cordoned = nodes.iter().filter(|node| {
        node.annotations()
            .get(CORDONED_BY)
            .is_some_and(|by| by == operation_uid)
    });
    let order = cordoned.map(|node| (cordoned_at(node), node.name_any()));
    let names = order.sorted().map(|(_, name)| name);
    names.take_while(|name| name != own).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_earlier_cordons_of_the_same_operation_count() {
        let nodes = [("a", "ours", 2), ("b", "ours", 1), ("c", "ours", 2), ("d", "other", 0)].map(|(name, by, second)| {
            let write = json!({"time": format!("2026-01-01T00:00:0{second}Z"), "fieldsV1": {"f:spec": {"f:unschedulable": {}}}});
            let metadata = json!({"name": name, "annotations": {CORDONED_BY: by}, "managedFields": [write]});
            serde_json::from_value(json!({"metadata": metadata, "spec": {"unschedulable": true}})).unwrap()
        });
        let earlier = |own| Vec::from_iter(drained_earlier(&nodes, own, "ours")).concat();
        assert_eq!(["a", "b", "c"].map(earlier), ["b", "", "ab"]);
    }
}
