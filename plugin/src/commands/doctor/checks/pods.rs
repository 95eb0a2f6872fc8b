//! Explains why Ichor's own pods are not ready.

use ichor_diagnosis::advice::{EDIT_THE_PATCH, talosctl};
use ichor_diagnosis::age::Clock;
use ichor_k8s::conditions::{has_terminated, node_condition, pod_condition};
use ichor_text::shell::Command;
use k8s_openapi::api::core::v1::{Node, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Check, Found, is_recent, starting, wrong};
use crate::client::resources::name_of;

/// Seconds that a new pod may take to become ready.
pub(super) const STARTUP: i64 = 120;
/// Seconds from readiness until the Service routes to a pod and a leader is elected.
const WARM_UP: i64 = 45;

fn of<'f>(found: &'f Found, app: &'f str) -> impl Iterator<Item = &'f Pod> {
    found.evidence.pods.iter().filter(move |pod| {
        let mut labels = pod.metadata.labels.iter().flatten();
        // A reboot leaves terminated pods behind, next to their replacements.
        pod.metadata.deletion_timestamp.is_none()
            && !has_terminated(pod)
            && labels.any(|(key, value)| key == "app.kubernetes.io/name" && value == app)
    })
}

fn ready(pod: &Pod) -> Option<&PodCondition> {
    pod_condition(pod, "Ready").filter(|c| c.status == "True")
}

/// Whether a pod of `app` has only just become ready.
pub(super) fn warms_up(found: &Found, app: &str, clock: Clock) -> bool {
    let mut ready = of(found, app).filter_map(ready);
    ready.any(|c| is_recent(c.last_transition_time.as_ref(), WARM_UP, clock))
}

/// The worst state among the pods of `app` that are not ready.
pub(super) fn diagnose(found: &Found, title: &str, app: &str, clock: Clock) -> Option<Check> {
    let unready = of(found, app).filter(|pod| ready(pod).is_none());
    unready
        .map(|pod| diagnose_pod(found, title, pod, clock))
        .min_by_key(|check| check.state)
}

fn diagnose_pod(found: &Found, title: &str, pod: &Pod, clock: Clock) -> Check {
    let name = name_of(&pod.metadata);
    if let Some(node) = unready_node(found, pod) {
        let address = crate::actions::declare::internal_address(node);
        let node = name_of(&node.metadata);
        let address = address.unwrap_or(node);
        let message = format!("pod {name} is on Node {node}, which is not Ready");
        return wrong(title, message, talosctl(address, "logs kubelet").into())
            .with_hint(EDIT_THE_PATCH);
    }
    let container = pod
        .status
        .as_ref()
        .and_then(|s| s.container_statuses.as_ref()?.first());
    let state = container.and_then(|c| c.state.as_ref());
    let waiting = state.and_then(|s| s.waiting.as_ref()?.reason.as_deref());
    let running: Option<&Time> = state.and_then(|s| s.running.as_ref()?.started_at.as_ref());
    let since = running.or(pod.metadata.creation_timestamp.as_ref());
    let (state, verb) = match waiting {
        None | Some("ContainerCreating") if is_recent(since, STARTUP, clock) => {
            return starting(title, format!("pod {name} is starting"));
        }
        Some(reason @ "CrashLoopBackOff") => (reason, "logs"),
        Some(reason) => (reason, "describe pod"),
        None if running.is_some() => ("its readiness probe fails", "logs"),
        None => ("not running", "describe pod"),
    };
    let command = Command::new("kubectl").words(verb);
    let command = found.command(command.words("-n ichor-system").arg(name));
    wrong(title, format!("pod {name} is not ready ({state})"), command)
}

fn unready_node<'f>(found: &'f Found, pod: &Pod) -> Option<&'f Node> {
    let name = pod.spec.as_ref()?.node_name.as_deref()?;
    let node = found
        .evidence
        .nodes
        .iter()
        .find(|node| name_of(&node.metadata) == name)?;
    (node_condition(node, "Ready")?.status != "True").then_some(node)
}
