//! The drain's API server requests, each with a timeout.

use ichor_k8s::reader::SMALL_PAGE;
use ichor_rules::drain::budgets_of;
use std::time::Duration;

use itertools::Itertools as _;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams};
use kube::{Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;

use super::{DrainError, DrainLimits};

/// Runs `call` with the timeout `limit`. `what` completes "failed to …".
pub(super) async fn bounded<T>(
    what: impl FnOnce() -> String,
    limit: Duration,
    call: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, DrainError> {
    match tokio::time::timeout(limit, call).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(source)) => Err(DrainError::Api {
            what: what(),
            source: Box::new(source),
        }),
        Err(_) => Err(DrainError::Timeout {
            what: what(),
            after: limit,
        }),
    }
}

/// The Node, or `None` if it does not exist.
pub(super) async fn node(
    client: &Client,
    name: &str,
    limit: Duration,
) -> Result<Option<Node>, DrainError> {
    let nodes: Api<Node> = Api::all(client.clone());
    bounded(|| format!("read Node {name}"), limit, nodes.get_opt(name)).await
}

/// Whether `name` is the cluster's only Node, so that evicted pods could not run elsewhere.
pub async fn is_only_node(
    client: &Client,
    name: &str,
    limits: &DrainLimits,
) -> Result<bool, DrainError> {
    let nodes: Api<Node> = Api::all(client.clone());
    let params = ListParams::default().limit(2);
    let page = match bounded(|| "list Nodes".to_owned(), limits.read, nodes.list(&params)).await {
        // Another cluster's kubeconfig does not need this permission. Its Nodes are then always drained.
        Err(DrainError::Api { source, .. }) if matches!(&*source, kube::Error::Api(status) if status.code == 403) =>
        {
            return Ok(false);
        }
        page => page?,
    };
    let is_complete = page.metadata.continue_.is_none_or(|token| token.is_empty());
    Ok(is_complete
        && matches!(&page.items[..], [only] if only.metadata.name.as_deref() == Some(name)))
}

/// Reads every page of a list, and collects the objects that `keep` returns. Also returns the list's
/// resourceVersion.
pub(super) async fn list<K>(
    api: &Api<K>,
    what: &str,
    params: ListParams,
    limit: Duration,
    keep: &mut (dyn FnMut(K) -> Option<K> + Send),
) -> Result<(Vec<K>, Option<String>), DrainError>
where
    K: Resource + Clone + DeserializeOwned + std::fmt::Debug,
{
    let mut params = params.limit(SMALL_PAGE);
    let mut items = Vec::new();
    loop {
        let page = bounded(|| format!("list {what}"), limit, api.list(&params)).await?;
        items.extend(page.items.into_iter().filter_map(&mut *keep));
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params.continue_token = Some(token),
            None => return Ok((items, page.metadata.resource_version)),
        }
    }
}

/// The pods of a Node, sorted by namespace and name.
pub async fn pods_on(
    client: &Client,
    node: &str,
    limit: Duration,
) -> Result<(Vec<Pod>, Option<String>), DrainError> {
    let (mut pods, version) = list::<Pod>(
        &Api::all(client.clone()),
        &format!("the pods of Node {node}"),
        ListParams::default().fields(&format!("spec.nodeName={node}")),
        limit,
        &mut |mut pod| {
            pod.metadata.managed_fields = None;
            Some(pod)
        },
    )
    .await?;
    pods.sort_by_cached_key(|pod| (pod.namespace(), pod.name_any()));
    Ok((pods, version))
}

/// The PodDisruptionBudgets that cover one of `pods`.
pub(super) async fn budgets(
    client: &Client,
    pods: &[&Pod],
    limit: Duration,
) -> Result<Vec<PodDisruptionBudget>, DrainError> {
    let namespace = pods
        .iter()
        .map(|pod| pod.namespace())
        .all_equal_value()
        .ok();
    let api: Api<PodDisruptionBudget> = match namespace.flatten() {
        Some(namespace) => Api::namespaced(client.clone(), &namespace),
        None => Api::all(client.clone()),
    };
    let mut keep = |budget| {
        let is_covered = |pod: &&Pod| !budgets_of(pod, std::slice::from_ref(&budget)).is_empty();
        pods.iter().any(is_covered).then_some(budget)
    };
    let (mut budgets, _) = list(
        &api,
        "PodDisruptionBudgets",
        ListParams::default(),
        limit,
        &mut keep,
    )
    .await?;
    budgets.sort_by_cached_key(|budget| (budget.namespace(), budget.name_any()));
    Ok(budgets)
}
