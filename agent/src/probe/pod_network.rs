//! Opens TCP connections across the pod network of the agent's own cluster. It sends no data.
//!
//! The probe runs before and during a trial of network settings, with one end on the changed machine. Machines that
//! have such a connection go first. A pod that has left, or whose other Node is not Ready, does not count.
//! A refused connection counts as working, because the refusal crossed the network.

use std::io::ErrorKind;
use std::time::Duration;

use futures::future::join_all;
use ichor_api::names::AGENT_APP;
use ichor_api::recovery::PodEndpoint;
use ichor_k8s::reader::ReadError;
use ichor_rules::pod_network::{endpoint, paths};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::ListParams;

use super::node::is_ready;
use crate::runtime::context::Context;

/// Allows for one lost packet, and fits in the final check before a call.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How many pods of each kind are tried.
const LIMIT: usize = 8;

/// The pods that the agent can connect to now, including its own. Those of other applications are
/// tried only if no pod of Ichor or DNS gives a path to or from `node`.
pub async fn reachable(ctx: &Context, node: &str) -> Result<Vec<PodEndpoint>, ReadError> {
    let (own, all) = (&ctx.instance, ListParams::default);
    let agents = all().labels(&format!("app.kubernetes.io/name={AGENT_APP}"));
    let mut preferred = list(ctx, Some(&own.pod_namespace), agents).await?;
    let Some(at) = preferred.iter().position(|pod| pod.name == own.pod_name) else {
        return Ok(Vec::new());
    };
    let mut found = vec![preferred.remove(at)];
    preferred.extend(list(ctx, Some("kube-system"), all().labels("k8s-app=kube-dns")).await?);
    found.extend(responding(ctx, preferred).await);
    if !has_path(ctx, &found, node) {
        let operator = if node == own.node_name { "!=" } else { "=" };
        let params = all().fields(&format!("spec.nodeName{operator}{node}"));
        let others = list(ctx, None, params).await?;
        found.extend(responding(ctx, others).await);
    }
    Ok(found)
}

pub fn has_path(ctx: &Context, reachable: &[PodEndpoint], node: &str) -> bool {
    !paths(reachable, &ctx.instance.node_name, node).is_empty()
}

/// One of the pods that were `reachable`, if every path to or from `node` is gone.
pub async fn lost(
    ctx: &Context,
    reachable: &[PodEndpoint],
    node: &str,
) -> Result<Option<PodEndpoint>, ReadError> {
    let source = &ctx.instance.node_name;
    let ends = paths(reachable, source, node);
    if join_all(ends.iter().map(|end| responds(ctx, end)))
        .await
        .contains(&true)
    {
        return Ok(None);
    }
    for end in ends {
        let pod = ctx.reader.get::<Pod>(&end.namespace, &end.name).await?;
        let other = if end.node == node { source } else { &end.node };
        if pod.as_ref().and_then(endpoint).as_ref() == Some(end)
            && ctx
                .reader
                .get_cluster::<Node>(other)
                .await?
                .as_ref()
                .is_some_and(is_ready)
        {
            return Ok(Some(end.clone()));
        }
    }
    Ok(None)
}

async fn list(
    ctx: &Context,
    namespace: Option<&str>,
    params: ListParams,
) -> Result<Vec<PodEndpoint>, ReadError> {
    let mut found: Vec<PodEndpoint> = Vec::new();
    let mut add = |pod: Pod| {
        // A NetworkPolicy usually covers a whole namespace.
        let is_new = |new: &PodEndpoint| {
            namespace.is_some() || found.iter().all(|old| old.namespace != new.namespace)
        };
        found.extend(endpoint(&pod).filter(|new| found.len() < LIMIT && is_new(new)));
    };
    ctx.reader.scan(namespace, params, &mut add).await?;
    Ok(found)
}

async fn responding(ctx: &Context, pods: Vec<PodEndpoint>) -> impl Iterator<Item = PodEndpoint> {
    let results = join_all(pods.iter().map(|pod| responds(ctx, pod))).await;
    pods.into_iter()
        .zip(results)
        .filter_map(|(pod, responds)| responds.then_some(pod))
}

async fn responds(ctx: &Context, pod: &PodEndpoint) -> bool {
    let Ok(address) = pod.address.parse() else {
        return false;
    };
    let result = tokio::time::timeout(TIMEOUT, (ctx.open_tcp)(address)).await;
    let result = result.map(|opened| opened.map_err(|error| error.kind()));
    matches!(result, Ok(Ok(()) | Err(ErrorKind::ConnectionRefused)))
}
