//! Moves the agent's own pods, once a drain has evicted all other pods.
//!
//! If both replicas are on the Node, the standby moves first and takes over. A standby watches the election Lease, so
//! the drain continues at once.

use std::time::Duration;

use ichor_api::names;
use ichor_k8s::conditions::{has_terminated, pod_condition};
use ichor_lock::LockWatch;
use ichor_rules::drain::workloads::{is_serving, node_of};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Client, ResourceExt as _};

use crate::drain::{self, AgentPod, DrainLimits};
use crate::error::PassError;
use crate::runtime::context::Context;

pub(crate) enum OwnPods {
    /// Pods are terminating, or a replacement is starting on another Node.
    Leaving,
    /// Another replica takes over and deletes this pod.
    HandingOver,
    /// No replica can take over, with a message that explains it.
    Alone(String),
}

/// Deletes the other replicas among `pods`, then hands over to a replica on another Node.
pub(crate) async fn own_pods(
    ctx: &Context,
    client: &Client,
    lock: &LockWatch,
    standby_awaited: &mut Option<Duration>,
    node: &str,
    pods: &[AgentPod],
) -> Result<OwnPods, PassError> {
    let own_uid = &ctx.instance.pod_uid;
    if pods.iter().any(|pod| pod.uid == *own_uid) {
        let others = other_replicas(ctx).await?;
        if others.iter().any(|pod| can_take_over(pod, node)) {
            tracing::info!(
                node,
                "the agent runs on the Node that is drained: handing over to another replica"
            );
            ctx.step_down.notify_one();
            return Ok(OwnPods::HandingOver);
        }
        let now = ctx.clock.now();
        if !others.is_empty() {
            standby_awaited.get_or_insert(now);
        }
        let is_recent = |since| now.saturating_sub(since) < ctx.settings.standby_wait;
        if !standby_awaited.is_some_and(is_recent) || others.iter().any(is_unschedulable) {
            return Ok(OwnPods::Alone(format!(
                "the drain of Node {node} is blocked: the agent runs there (pod {}), and no other replica is Ready on another Node to take over. \
                 Check that Deployment {} has two replicas and that another Node can run one",
                ctx.instance.pod_name,
                names::AGENT_APP,
            )));
        }
    }
    for pod in pods.iter().filter(|pod| pod.uid != *own_uid) {
        drain::delete_agent_pod(lock, client, pod, &DrainLimits::default()).await?;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(OwnPods::Leaving)
}

/// Whether an agent that is [alone](OwnPods::Alone) will be scheduled on another Node once a reboot
/// or shutdown has terminated its pod. In doubt, the result is false.
pub async fn is_rescheduled(
    ctx: &Context,
    standby_awaited: Option<Duration>,
) -> Result<bool, PassError> {
    // A standby has already failed to start elsewhere.
    if standby_awaited.is_some() {
        return Ok(false);
    }
    let own: Option<Pod> = ctx
        .reader
        .get(&ctx.instance.pod_namespace, &ctx.instance.pod_name)
        .await?;
    let is_unconstrained = own.and_then(|pod| pod.spec).is_some_and(|spec| {
        spec.node_selector.is_none() && spec.affinity.is_none_or(|a| a.node_affinity.is_none())
    });
    // A Node that is not Ready has a taint too.
    let accepts_agent = |node: Node| {
        let spec = node.spec.unwrap_or_default();
        let mut taints = spec.taints.iter().flatten();
        spec.unschedulable != Some(true)
            && taints.all(|taint| taint.key == "node-role.kubernetes.io/control-plane")
    };
    Ok(is_unconstrained && ctx.reader.list_all().await?.into_iter().any(accepts_agent))
}

/// Whether a replica is Ready on another Node than this one.
pub async fn has_standby_elsewhere(ctx: &Context) -> Result<bool, PassError> {
    Ok(other_replicas(ctx)
        .await?
        .iter()
        .any(|pod| can_take_over(pod, &ctx.instance.node_name)))
}

async fn other_replicas(ctx: &Context) -> Result<Vec<Pod>, PassError> {
    let mut pods: Vec<Pod> = ctx.reader.list(&ctx.instance.pod_namespace, None).await?;
    pods.retain(|pod| {
        let app = pod.labels().get("app.kubernetes.io/name");
        app.is_some_and(|app| app == names::AGENT_APP)
            && pod.metadata.uid.as_ref() != Some(&ctx.instance.pod_uid)
            && !has_terminated(pod)
    });
    Ok(pods)
}

fn can_take_over(pod: &Pod, drained: &str) -> bool {
    node_of(pod).is_some_and(|node| node != drained) && is_serving(pod)
}

fn is_unschedulable(pod: &Pod) -> bool {
    pod_condition(pod, "PodScheduled").is_some_and(|c| c.reason.as_deref() == Some("Unschedulable"))
}
