//! Checks whether removing a machine endangers a Rook-Ceph cluster. Volumes are spread over all of
//! its disks, so the cluster is reported as a whole.
//!
//! | The machine has | The wipe waits while |
//! |---|---|
//! | A monitor | The Ready monitors on other Nodes are no majority, or `MON_DOWN` names any but this machine's stopped monitor. |
//! | An OSD | Ceph reports degraded, unavailable or unfound data, or an error other than `AUTH_INSECURE_*` and `MGR_MODULE_ERROR`. |
//! | An OSD | All OSDs are on this machine, or a pool has one copy or the failure domain `osd`. A rollout's plan only warns. |
//! | Either | Rook cannot reach Ceph, its status is stale, or another OSD or monitor started or stopped later than 30 seconds before Rook's last check. |
//!
//! The status can be about 90 seconds old: Ceph takes up to 30 seconds to notice an unreachable daemon, and Rook copies
//! the status every 60 seconds.

use std::collections::BTreeSet;

use ichor_k8s::conditions::{has_terminated, pod_condition};
use ichor_rules::drain::workloads::{is_serving, node_of};
use ichor_rules::evacuation::Evacuation;
use itertools::Itertools as _;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::Value;

use super::pools::Pools;
use super::{Placement, full_name, text};
use crate::affinity::{HOSTNAME, Here};
use crate::{Kept, Seen};

pub(super) const MONITOR: &str = "rook-ceph-mon";
pub(super) const OSD: &str = "rook-ceph-osd";
const NO_REDUNDANCY: &str = "POOL_NO_REDUNDANCY";

/// The status is stale after this time, or after three of Rook's check intervals if that is longer.
const MAX_AGE: SignedDuration = SignedDuration::from_mins(5);

/// How long Ceph may take to mark a stopped OSD as down.
const DETECTION: SignedDuration = SignedDuration::from_secs(30);

/// Why a wipe has to wait.
enum Risk {
    /// Ceph recovers from this by itself.
    Temporary(String),
    /// The cluster has too few monitors.
    Monitors(String),
    /// Only moving the data helps.
    Layout(String),
}

/// Records the risk to `cluster`, a CephCluster, and returns whether there is one.
pub(super) fn assess(cluster: &Value, placement: &Placement, here: &Here, seen: &mut Seen) -> bool {
    let split = |app| -> (Vec<_>, Vec<_>) {
        daemons(cluster, &placement.pods, app)
            .into_iter()
            .partition(|pod| belongs_to(pod, here))
    };
    let ((monitors, other_monitors), (osds, other_osds)) = (split(MONITOR), split(OSD));
    let risks = [
        quorum_risk(cluster, &monitors, &other_monitors),
        data_risk(cluster, &osds, &other_osds, &placement.pools),
    ];
    let (mut causes, mut copying) = (Vec::new(), true);
    for risk in risks.into_iter().flatten() {
        copying &= matches!(risk, Risk::Temporary(_));
        let namespace = text(cluster, "/metadata/namespace").to_owned();
        if matches!(risk, Risk::Layout(_)) {
            let osds: Option<_> = osds.iter().copied().map(osd_id).collect();
            let serving = || other_osds.iter().filter(|pod| is_serving(pod));
            let hosts = serving().unique_by(|pod| host_of(pod)).count();
            if !placement.pools.fit(cluster, hosts, serving().count()) {
                seen.offer(Evacuation::Nowhere);
            } else if let Some(osds) = osds {
                seen.offer(Evacuation::Ceph { namespace, osds });
            }
        } else if matches!(risk, Risk::Monitors(_)) {
            seen.offer(Evacuation::CephMonitors);
        } else {
            seen.offer(Evacuation::CephRepair { namespace });
        }
        let (Risk::Temporary(cause) | Risk::Monitors(cause) | Risk::Layout(cause)) = risk;
        causes.push(cause);
    }
    causes.dedup();
    if !causes.is_empty() {
        let kept = Kept::new(full_name(cluster), causes.join(". "), copying);
        seen.kept.push(kept);
    }
    let loses_redundancy = assess_pools(cluster, &osds, &other_osds, placement, seen);
    !causes.is_empty() || loses_redundancy
}

/// Records the pools that do not fit without the OSDs `own`, and returns whether one needs consent.
fn assess_pools(
    cluster: &Value,
    own: &[&Pod],
    others: &[&Pod],
    placement: &Placement,
    seen: &mut Seen,
) -> bool {
    // Such an OSD moves with its claim, and is a host of its own in Ceph.
    let is_portable = |pod: &Pod| pod.labels().get("portable").is_some_and(|is| is == "true");
    let hosts = others.iter().filter_map(|pod| match host_of(pod) {
        _ if is_portable(pod) => pod.labels().get("osd").map(String::as_str),
        // Rook keeps the pod of an OSD whose Node was removed.
        host => host.filter(|host| node_of(pod).is_some() || placement.hosts.contains(*host)),
    });
    let hosts = hosts.collect::<BTreeSet<_>>().len();
    // Without another OSD, the data itself is lost.
    if others.is_empty() || own.iter().all(|pod| is_portable(pod)) {
        return false;
    }
    let unfit = placement.pools.shrunk_to(cluster, hosts);
    let needs_consent = unfit.iter().any(|pool| pool.needs_consent);
    if needs_consent {
        seen.offer(Evacuation::CephHosts);
    }
    seen.pools.extend(unfit);
    seen.others.extend(placement.pools.unplaced(cluster));
    needs_consent
}

/// A monitor has no readiness probe, so only Ceph's status tells whether it is in the quorum.
fn quorum_risk(cluster: &Value, own: &[&Pod], others: &[&Pod]) -> Option<Risk> {
    own.iter().find(|pod| !has_claim(pod))?;
    let declared = cluster["spec"]["mon"]["count"]
        .as_u64()
        .and_then(|n| n.try_into().ok());
    let total = (own.len() + others.len()).max(declared.unwrap_or(0));
    let left = others.iter().filter(|pod| is_serving(pod)).count();
    if left <= total / 2 {
        let cause =
            format!("Ceph would lose quorum; monitors Ready on other Nodes: {left} of {total}");
        return Some(if total > 2 {
            Risk::Temporary(cause)
        } else {
            Risk::Monitors(format!("{cause}; spec.mon.count has to be at least 3"))
        });
    }
    uncertainty(cluster, others).or_else(|| {
        let message = text(check(cluster, "MON_DOWN")?, "/message");
        (explains(own, message) != Some(true)).then(|| {
            Risk::Temporary(format!(
                "Ceph has a monitor on this machine and could lose quorum until the missing monitor is restored, because it reports MON_DOWN: {message}"
            ))
        })
    })
}

/// Whether only stopped `monitors` are missing, according to a message such as `1/3 mons down, quorum a,b`.
fn explains(monitors: &[&Pod], message: &str) -> Option<bool> {
    let down: usize = message.split_once('/')?.0.parse().ok()?;
    let (_, quorum) = message.split_once("quorum ")?;
    let stopped = monitors
        .iter()
        .filter(|pod| !is_serving(pod))
        .filter_map(|pod| pod.labels().get("mon"));
    let missing: BTreeSet<_> = stopped
        .filter(|id| quorum.split(',').all(|member| member.trim() != *id))
        .collect();
    Some(missing.len() == down)
}

fn uncertainty(cluster: &Value, others: &[&Pod]) -> Option<Risk> {
    let outdated = others
        .iter()
        .any(|pod| has_changed(pod, cluster))
        .then_some("Rook has not checked Ceph since another of its daemons stopped or started");
    let cause = why_unknown(cluster, ichor_clock::now()).or(outdated)?;
    Some(Risk::Temporary(format!(
        "Ceph has data on this machine, and its health is unknown: {cause}"
    )))
}

fn data_risk(cluster: &Value, own: &[&Pod], others: &[&Pod], pools: &Pools) -> Option<Risk> {
    own.first()?;
    if let Some(cause) = fragility(cluster, &[own, others].concat(), pools) {
        return Some(Risk::Layout(format!(
            "Ceph has OSDs on this machine, and {cause}"
        )));
    }
    uncertainty(cluster, others).or_else(|| {
        let mut causes = vec!["PG_AVAILABILITY", "OBJECT_UNFOUND"];
        // After the drain, Ceph is degraded because of this machine's own disks.
        let failed = others.iter().filter(|pod| !is_serving(pod));
        if own.iter().chain(failed).any(|pod| node_of(pod).is_some()) {
            causes.push("PG_DEGRADED");
        }
        causes.retain(|cause| check(cluster, cause).is_some());
        causes.extend(data_errors(cluster));
        let message = check(cluster, causes.first()?).map_or("", |c| text(c, "/message"));
        Some(Risk::Temporary(format!(
            "Ceph has OSDs on this machine and reports {}: {message}",
            causes.join(", ")
        )))
    })
}

/// Why some data of `cluster` may have all its copies on one host.
pub(super) fn fragility(cluster: &Value, osds: &[&Pod], pools: &Pools) -> Option<String> {
    let hosts: BTreeSet<_> = osds.iter().map(|pod| host_of(pod)).collect();
    let reported = check(cluster, NO_REDUNDANCY);
    let alone = (hosts.len() == 1).then(|| "all OSDs are on one Node".to_owned());
    alone
        .or_else(|| pools.risk(cluster))
        .or(reported.map(|_| format!("a pool has one copy ({NO_REDUNDANCY})")))
}

/// The health check `name`, if Ceph reports it.
pub(super) fn check<'c>(cluster: &'c Value, name: &str) -> Option<&'c Value> {
    cluster["status"]["ceph"]["details"].get(name)
}

/// The checks that cause `HEALTH_ERR` and concern the data, or that state itself if no check explains it.
pub(super) fn data_errors(cluster: &Value) -> Vec<&str> {
    const ERROR: &str = "HEALTH_ERR";
    let status = &cluster["status"]["ceph"];
    let checks = status["details"].as_object().into_iter().flatten();
    let errors: Vec<_> = checks
        .filter(|(_, report)| report["severity"] == ERROR)
        .map(|(name, _)| name.as_str())
        .collect();
    match errors[..] {
        // A muted check keeps its severity.
        _ if status["health"] != ERROR => Vec::new(),
        [] => vec![ERROR],
        _ => errors.into_iter().filter(|e| concerns_data(e)).collect(),
    }
}

/// Says that Rook delays the rebuild of the OSDs `orphans`, if Ceph reports the flag that Rook sets for that.
pub(super) fn delayed_rebuild(cluster: &Value, orphans: &[&Pod]) -> Option<String> {
    // Ceph no longer reports an OSD as down once the OSD is marked out.
    check(cluster, "OSD_FLAGS").and(check(cluster, "OSD_DOWN"))?;
    let ids = orphans.iter().copied().filter_map(osd_id).join(" ");
    if ids.is_empty() {
        return None;
    }
    Some(format!(
        ". Rook delays the rebuild after the removal of a Node, by default for 30 minutes. If that Node does not return, and every pool fits on the other hosts, start the rebuild with `ceph osd out {ids}` in Rook's toolbox"
    ))
}

fn osd_id(pod: &Pod) -> Option<u32> {
    pod.labels().get("osd")?.parse().ok()
}

/// Outdated keys and a failed manager module do not affect the stored data.
fn concerns_data(error: &str) -> bool {
    !error.starts_with("AUTH_INSECURE_") && error != "MGR_MODULE_ERROR"
}

/// Whether Ceph runs outside the cluster. Only Rook adds a prefix to the names of the drivers.
pub(super) fn is_external(driver: &str, clusters: &[Value]) -> bool {
    let is_plain = driver.split('.').count() == 4;
    (is_plain || !clusters.is_empty()) && clusters.iter().all(is_outside)
}

/// Whether the CephCluster only connects to a Ceph that runs elsewhere.
pub(super) fn is_outside(cluster: &Value) -> bool {
    cluster["spec"]["external"]["enable"] == true
}

/// Whether there is an OSD on the machine or, without one, anywhere.
pub(super) fn has_osd(clusters: &[Value], pods: &[Pod], here: Option<&Here>) -> bool {
    let mut osds = clusters
        .iter()
        .flat_map(|cluster| daemons(cluster, pods, OSD));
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
        pod.metadata.namespace.as_deref() == Some(text(cluster, "/metadata/namespace"))
            && pod.labels().get("app").is_some_and(|label| label == app)
            && !pod.labels().contains_key("mon_canary")
            && !has_terminated(pod)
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
    // A pod is Ready before its daemon has rejoined, and Ceph may not even have noticed the restart by then.
    let checked = text(cluster, "/status/ceph/lastChecked").parse::<Timestamp>();
    !checked.is_ok_and(|at| at.duration_since(changed.0) >= DETECTION)
}

/// A daemon with a PersistentVolumeClaim keeps its data there, and that volume is checked separately.
fn has_claim(pod: &Pod) -> bool {
    ichor_rules::drain::claims_of(pod).next().is_some()
}
