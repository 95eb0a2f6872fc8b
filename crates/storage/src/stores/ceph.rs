//! Checks whether removing a machine endangers a Rook-Ceph cluster. Volumes are spread over all of
//! its disks, so the cluster is reported as a whole.

use ichor_k8s::conditions::pod_condition;
use ichor_rules::drain::workloads::{is_serving, node_of};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::Value;

use super::{full_name, text};
use crate::Kept;
use crate::affinity::{HOSTNAME, Here};

const NO_REDUNDANCY: &str = "POOL_NO_REDUNDANCY";

/// The status is stale after this time, or after three of Rook's check intervals if that is longer.
const MAX_AGE: SignedDuration = SignedDuration::from_mins(5);

/// How long Ceph may take to mark a stopped OSD as down.
const DETECTION: SignedDuration = SignedDuration::from_secs(30);

/// The risk to `cluster`, a CephCluster, if there is one.
pub(super) fn at_risk(cluster: &Value, pods: &[Pod], here: &Here, now: Timestamp) -> Option<Kept> {
    let risk = |what: String, recovers: bool| Kept {
        claim: full_name(cluster),
        what,
        pods: Vec::new(),
        copying: recovers,
    };
    let monitors = daemons(cluster, pods, "rook-ceph-mon");
    if monitors
        .iter()
        .any(|pod| belongs_to(pod, here) && !has_claim(pod))
    {
        let declared = cluster["spec"]["mon"]["count"]
            .as_u64()
            .and_then(|n| n.try_into().ok());
        let total = monitors.len().max(declared.unwrap_or(0));
        let left = monitors
            .iter()
            .filter(|pod| !belongs_to(pod, here) && is_serving(pod))
            .count();
        if left <= total / 2 {
            let what =
                format!("Ceph would lose quorum; monitors Ready on other Nodes: {left} of {total}");
            return Some(risk(what, total > 2));
        }
    }

    let (osds, others): (Vec<_>, Vec<_>) = daemons(cluster, pods, "rook-ceph-osd")
        .into_iter()
        .partition(|pod| belongs_to(pod, here));
    if osds.is_empty() {
        return None;
    }
    let outdated = others
        .iter()
        .any(|pod| has_changed(pod, cluster))
        .then_some("Rook has not checked Ceph since another OSD stopped or started");
    if let Some(cause) = why_unknown(cluster, now).or(outdated) {
        return Some(risk(
            format!("Ceph has OSDs on this machine, and its health is unknown: {cause}"),
            true,
        ));
    }
    let mut causes = vec!["PG_AVAILABILITY", "OBJECT_UNFOUND", NO_REDUNDANCY];
    // After the drain, Ceph is degraded because of this machine's own disks.
    let failed = others.iter().filter(|pod| !is_serving(pod));
    if osds.iter().chain(failed).any(|pod| node_of(pod).is_some()) {
        causes.push("PG_DEGRADED");
    }
    let details = &cluster["status"]["ceph"]["details"];
    causes.retain(|cause| details.get(cause).is_some());
    let message = text(&details[causes.first()?], "/message");
    let what = format!(
        "Ceph has OSDs on this machine and reports {}: {message}",
        causes.join(", ")
    );
    Some(risk(what, !causes.contains(&NO_REDUNDANCY)))
}

/// Whether Ceph runs outside the cluster. Only Rook adds a prefix to the names of the drivers.
pub(super) fn is_external(driver: &str, clusters: &[Value]) -> bool {
    let is_plain = driver.split('.').count() == 4;
    (is_plain || !clusters.is_empty())
        && clusters
            .iter()
            .all(|c| c["spec"]["external"]["enable"] == true)
}

/// Whether there is an OSD on the machine or, without one, anywhere.
pub(super) fn has_osd(clusters: &[Value], pods: &[Pod], here: Option<&Here>) -> bool {
    let mut osds = clusters
        .iter()
        .flat_map(|cluster| daemons(cluster, pods, "rook-ceph-osd"));
    osds.any(|pod| here.is_none_or(|here| belongs_to(pod, here)))
}

pub(super) fn is_healthy(cluster: &Value) -> bool {
    cluster["status"]["ceph"]["health"] == "HEALTH_OK"
        && why_unknown(cluster, ichor_clock::now()).is_none()
}

pub(super) fn why_unknown(cluster: &Value, now: Timestamp) -> Option<&'static str> {
    let status = &cluster["status"]["ceph"];
    if status["details"].get("error").is_some() {
        return Some("Rook cannot reach Ceph");
    }
    if status["health"] != "HEALTH_OK" && !status["details"].is_object() {
        return Some("Rook reports no health checks");
    }
    let interval = text(cluster, "/spec/healthCheck/daemonHealth/status/interval");
    let max_age = interval.parse().map_or(MAX_AGE, |i: SignedDuration| {
        i.saturating_mul(3).max(MAX_AGE)
    });
    let checked = text(status, "/lastChecked").parse();
    let is_current = checked.is_ok_and(|at| now.duration_since(at) <= max_age);
    (!is_current).then_some("Rook has not updated its status recently")
}

/// The pods of one kind of daemon, without those that a reboot has terminated.
pub(super) fn daemons<'p>(cluster: &Value, pods: &'p [Pod], app: &str) -> Vec<&'p Pod> {
    let is_daemon = |pod: &&Pod| {
        let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
        pod.metadata.namespace.as_deref() == Some(text(cluster, "/metadata/namespace"))
            && pod.labels().get("app").is_some_and(|label| label == app)
            && !pod.labels().contains_key("mon_canary")
            && !matches!(phase, Some("Failed" | "Succeeded"))
    };
    pods.iter().filter(is_daemon).collect()
}

/// Whether the pod runs on the machine, or was evicted and can run nowhere else.
fn belongs_to(pod: &Pod, here: &Here) -> bool {
    host_of(pod).is_some_and(|host| here.is(host))
}

/// The Node on which a daemon runs or has to run.
pub(super) fn host_of(pod: &Pod) -> Option<&str> {
    let selected = || pod.spec.as_ref()?.node_selector.as_ref()?.get(HOSTNAME);
    node_of(pod).or_else(|| selected().map(String::as_str))
}

/// Whether the daemon started or stopped too recently for the status of `cluster` to show that. A
/// whole reboot or removal can fit between two of Rook's checks.
pub(super) fn has_changed(pod: &Pod, cluster: &Value) -> bool {
    let ready = pod_condition(pod, "Ready").and_then(|c| c.last_transition_time.as_ref());
    let Some(changed) = ready.or(pod.metadata.creation_timestamp.as_ref()) else {
        return false;
    };
    // An evicted OSD reports its own stop. Ceph has to detect any other failure.
    let delay = if is_serving(pod) || node_of(pod).is_none() {
        SignedDuration::ZERO
    } else {
        DETECTION
    };
    let checked = text(cluster, "/status/ceph/lastChecked").parse::<Timestamp>();
    !checked.is_ok_and(|at| at.duration_since(changed.0) >= delay)
}

/// A daemon with a PersistentVolumeClaim keeps its data there, and that volume is checked separately.
fn has_claim(pod: &Pod) -> bool {
    ichor_rules::drain::claims_of(pod).next().is_some()
}
