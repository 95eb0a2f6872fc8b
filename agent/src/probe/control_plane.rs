//! Readiness of a control plane's API server, controller manager and scheduler.

use std::time::Duration;

use ichor_api::ConditionStatus;
use ichor_api::conditions::ControlPlaneReason;
use ichor_k8s::conditions::pod_condition;
use ichor_rules::drain::workloads::node_of;
use ichor_rules::drain::{is_ready, pod_name};
use ichor_rules::peers::Outage;
use ichor_talos::{CallError, TalosClient};
use ichor_text::printable;
use ichor_upgrade::kubernetes::Component;
use itertools::Itertools as _;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Client;
use kube::api::{Api, ListParams};

use crate::probe::api_server::{ProbeError, Serving};
use crate::probe::facts::Answer;
use crate::runtime::errors::chain;
use crate::runtime::time::now;

/// Prefixes of the control plane pods among the unmet conditions that Talos reports.
const COMPONENTS: [&str; 3] = [
    "kube-system/kube-apiserver-",
    "kube-system/kube-controller-manager-",
    "kube-system/kube-scheduler-",
];
const ALL_COMPONENTS: &str = "tier=control-plane";
/// Twice the interval at which Talos copies the status of the static pods.
const TALOS_LAG: SignedDuration = SignedDuration::from_secs(30);
/// For this long after a boot, a component may have exited because the API was not available yet.
const BOOTING: SignedDuration = SignedDuration::from_mins(5);
const DEADLINE: Duration = Duration::from_secs(10);

/// Why a control plane is not known to be ready.
#[derive(Debug, thiserror::Error)]
pub enum NotReady {
    #[error("Talos reports {0}")]
    StaticPods(String),
    #[error("pod kube-system/kube-apiserver-{0} has not started, or is not ready")]
    ApiServer(String),
    #[error(transparent)]
    Probe(#[from] ProbeError),
    #[error("failed to list the API server pods: {}", chain(.0))]
    List(Box<kube::Error>),
    #[error("failed to list the API server pods within {DEADLINE:?}")]
    Timeout,
    #[error("cannot read the static pods from Talos: {}", printable(&.0.to_string()))]
    Talos(#[from] CallError),
}

impl NotReady {
    pub fn outage(&self) -> Outage {
        match self {
            Self::StaticPods(pods) if !pods.contains(COMPONENTS[0]) => Outage::Controllers,
            Self::List(_)
            | Self::Timeout
            | Self::Talos(_)
            | Self::Probe(ProbeError::Internal(_)) => Outage::Unknown,
            Self::StaticPods(_) | Self::ApiServer(_) | Self::Probe(_) => Outage::ApiServer,
        }
    }
}

/// The value of `status.apiServerReady`.
pub fn is_api_server_ready(checked: &Result<(), NotReady>) -> Option<bool> {
    let outage = checked.as_ref().err().map(NotReady::outage);
    (outage != Some(Outage::Unknown)).then_some(outage != Some(Outage::ApiServer))
}

/// Checks the control plane on `node`, whose Talos API returned `answer`.
pub async fn check(
    client: &Client,
    node: &str,
    answer: &Answer,
    serving: Serving,
) -> Result<(), NotReady> {
    // Talos' view of the pods is up to 15 seconds older than the probe and the mirror pods.
    let mut ready = Vec::new();
    if matches!(serving, Some(Ok(()))) {
        ready.push(COMPONENTS[0].to_owned());
        if let Some(boot) = answer.booted_at {
            let pods = mirror_pods(client, ALL_COMPONENTS)
                .await
                .unwrap_or_default();
            let recent = pods.iter().filter(|pod| has_just_started(pod, boot, now()));
            ready.extend(recent.map(|pod| pod_name(pod) + " "));
        }
    }
    let is_outdated = |problem: &&str| ready.iter().any(|pod| problem.starts_with(pod));
    let problems = answer.lacks.split(", ");
    let lacks = problems.filter(|problem| !is_outdated(problem)).join(", ");
    let pods = async {
        static_pods(&lacks)?;
        api_server(&mirror_pods(client, "k8s-app=kube-apiserver").await?, node)
    };
    match (pods.await, serving) {
        (Err(cause), _) if cause.outage() == Outage::ApiServer => Err(cause),
        (_, Some(Err(cause))) => Err(cause.into()),
        (checked, _) => checked,
    }
}

async fn mirror_pods(client: &Client, labels: &str) -> Result<Vec<Pod>, NotReady> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), "kube-system");
    let listed = tokio::time::timeout(DEADLINE, pods.list(&ListParams::default().labels(labels)))
        .await
        .map_err(|_| NotReady::Timeout)?
        .map_err(|error| NotReady::List(Box::new(error)))?;
    Ok(listed.items)
}

fn started_at(pod: &Pod) -> Option<Timestamp> {
    running_since(pod.status.as_ref()?.container_statuses.as_ref()?.first()?)
}

/// When the container started, if it is running.
pub fn running_since(container: &ContainerStatus) -> Option<Timestamp> {
    let running = container.state.as_ref()?.running.as_ref()?;
    Some(running.started_at.as_ref()?.0)
}

/// Whether `pod` became Ready in this boot, and so recently that Talos may not know yet. An older
/// status never overrules Talos, because a kubelet can lose its connection to the API server.
fn has_just_started(pod: &Pod, boot: Timestamp, now: Timestamp) -> bool {
    let ready = pod_condition(pod, "Ready").filter(|c| c.status == "True");
    let since = ready.and_then(|ready| ready.last_transition_time.as_ref());
    // A container in a crash loop is briefly Ready each time that it starts.
    let mut containers = pod
        .status
        .iter()
        .flat_map(|s| s.container_statuses.iter().flatten());
    let has_exited = containers.any(|c| {
        c.last_state
            .as_ref()
            .is_some_and(|s| s.terminated.is_some())
    });
    (!has_exited || now.duration_since(boot) <= BOOTING)
        && started_at(pod).is_some_and(|at| at > boot)
        && since
            .is_some_and(|since| since.0 > boot && now.duration_since(since.0).abs() <= TALOS_LAG)
}

/// Whether all components on `node` are Ready in containers that started after `time`.
pub async fn have_restarted(client: &Client, node: &str, time: &Time) -> bool {
    let pods = mirror_pods(client, ALL_COMPONENTS)
        .await
        .unwrap_or_default();
    COMPONENTS.iter().all(|prefix| {
        let name = format!("{prefix}{node}");
        pods.iter().any(|pod| {
            pod_name(pod) == name && is_ready(pod) && started_at(pod).is_some_and(|at| at > time.0)
        })
    })
}

/// Whether an item of Talos' unmet conditions concerns a pod that [`check`] covers.
pub fn is_component(problem: &str) -> bool {
    COMPONENTS.iter().any(|pod| problem.starts_with(pod))
}

/// Like [`check`], for a control plane that has just booted. Its mirror pods may still describe the
/// previous boot, and Talos does not miss a pod that the kubelet has not started.
pub async fn recovered(
    client: &Client,
    talos: &TalosClient,
    node: &str,
    answer: &Answer,
    serving: Serving,
    rebooted_at: Option<&Time>,
) -> Result<(), NotReady> {
    if let (Some(Ok(())), Some(time)) = (&serving, rebooted_at)
        && have_restarted(client, node, time).await
    {
        return Ok(());
    }
    check(client, node, answer, None).await?;
    for component in Component::ALL.into_iter().filter(|c| c.is_static_pod()) {
        let name = format!("{component}-{node}");
        let pod = Pod {
            status: talos.static_pod_status(&name).await?,
            ..Pod::default()
        };
        // A disabled component has no image.
        if !is_ready(&pod) && talos.kubernetes_image(component.name()).await?.is_some() {
            return Err(NotReady::StaticPods(format!(
                "no Ready pod kube-system/{name}"
            )));
        }
    }
    Ok(serving.unwrap_or(Ok(()))?)
}

/// Status, reason and message of the `ControlPlaneReady` condition.
pub fn condition(checked: &Result<(), NotReady>) -> (ConditionStatus, ControlPlaneReason, String) {
    use ControlPlaneReason::{StaticPodNotReady, StaticPodsReady, StaticPodsUnknown};
    match checked {
        Ok(()) => (
            ConditionStatus::True,
            StaticPodsReady,
            "the API server, controller manager and scheduler are ready".to_owned(),
        ),
        Err(error) if error.outage() != Outage::Unknown => {
            (ConditionStatus::False, StaticPodNotReady, error.to_string())
        }
        Err(error) => (
            ConditionStatus::Unknown,
            StaticPodsUnknown,
            error.to_string(),
        ),
    }
}

fn static_pods(unmet: &str) -> Result<(), NotReady> {
    let problems = unmet.split(", ").filter(|p| is_component(p)).join(", ");
    if problems.is_empty() {
        return Ok(());
    }
    Err(NotReady::StaticPods(problems))
}

/// Talos reports only the pods that the kubelet already knows, so a new control plane passes its
/// check before the API server has started. The mirror pods show that, if the cluster has any.
fn api_server(mirror_pods: &[Pod], node: &str) -> Result<(), NotReady> {
    let serves = |pod: &Pod| node_of(pod) == Some(node) && is_ready(pod);
    if mirror_pods.is_empty() || mirror_pods.iter().any(serves) {
        return Ok(());
    }
    Err(NotReady::ApiServer(node.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_plane_components_count() {
        let others = "time is not in sync, kube-system/kube-vip-cp-1 not ready";
        static_pods(others).unwrap();
        let crashing = "kube-system/kube-controller-manager-cp-1 not ready";
        let (status, _, message) = condition(&static_pods(&format!("{others}, {crashing}")));
        assert_eq!(status, ConditionStatus::False);
        assert_eq!(message, format!("Talos reports {crashing}"));
    }

    #[test]
    fn only_a_recent_status_from_this_boot_overrules_talos() {
        let at = |second| Timestamp::from_second(second).unwrap();
        for (status, started, changed, now, expected) in [
            ("True", 105, 110, 112, true),
            ("False", 105, 110, 112, false),
            ("True", 90, 95, 112, false),
            ("True", 90, 110, 112, false),
            ("True", 105, 95, 112, false),
            ("True", 105, 110, 141, false),
        ] {
            let pod = serde_json::from_value(serde_json::json!({"status": {
                "conditions": [{"type": "Ready", "status": status, "lastTransitionTime": Time(at(changed))}],
                "containerStatuses": [{"state": {"running": {"startedAt": Time(at(started))}}}],
            }}))
            .unwrap();
            assert_eq!(
                has_just_started(&pod, at(100), at(now)),
                expected,
                "{pod:?}"
            );
        }
    }

    #[test]
    fn a_container_that_has_exited_overrules_talos_only_during_a_boot() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let overrules = |last_state, now| {
            let pod = serde_json::json!({"status": {
                "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": Time(at(now))}],
                "containerStatuses": [{"state": {"running": {"startedAt": Time(at(now))}}, "lastState": last_state}],
            }});
            has_just_started(&serde_json::from_value(pod).unwrap(), at(0), at(now))
        };
        let exited = serde_json::json!({"terminated": {"exitCode": 1}});
        assert!(overrules(exited.clone(), 60));
        assert!(!overrules(exited, 3600));
        assert!(overrules(serde_json::json!({}), 3600));
    }

    #[test]
    fn the_api_server_must_be_ready_on_that_node() {
        let pods = [("cp-1", "True"), ("cp-2", "False")].map(|(node, ready)| {
            serde_json::from_value(serde_json::json!({
                "spec": {"nodeName": node, "containers": []},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            }))
            .unwrap()
        });
        let ready = ["cp-1", "cp-2", "cp-3"].map(|node| api_server(&pods, node).is_ok());
        assert_eq!(ready, [true, false, false]);
    }
}
