//! Decodes the change that a TalosOperation requests, its pauses and its progress.

use std::collections::BTreeMap;
use std::time::Duration;

use ichor_api::operation::{OperationMachine, OperationPhase};
use ichor_api::reason::Reason;
use ichor_api::start::Start;
use ichor_api::target::MachineTarget;
use ichor_api::upgrade::{Component, UpgradeRequest};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_machine_config::boot;
use ichor_rollout::standing::age;
use ichor_rollout::{Change, Gate, Hold, Kind, Machine, State};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The name prefix of automatic reboots.
pub const AUTOMATIC: &str = "configuration-";

/// How long a rollout waits for the workloads that a drain has evicted.
pub const WORKLOAD_WAIT: SignedDuration = SignedDuration::from_mins(5);

pub fn change(
    operation: &TalosOperation,
    cluster: Option<&TalosCluster>,
    now: Timestamp,
) -> Change {
    let talos = |to| cluster.map(|c| c.release_id(&c.target_id(Component::Talos), to));
    Change {
        kind: match operation.upgrade_request() {
            Some(UpgradeRequest::Rollback) => Kind::Rollback,
            Some(UpgradeRequest::Kubernetes(version)) => Kind::Kubernetes(version.to_owned()),
            Some(request) => Kind::Talos(talos(request.to()).unwrap_or_default()),
            None if applies_configuration(operation) => Kind::PendingReboot,
            None => Kind::Reboot,
        },
        automatic: obeys_schedule(operation),
        named: !operation.is_automatic() && target(operation).is_some_and(|t| t.machines.is_some()),
        start: cluster
            .and_then(|c| Start::of(&operation.metadata, c, now))
            .map(Into::into),
    }
}

pub fn target(operation: &TalosOperation) -> Option<&MachineTarget> {
    match (&operation.spec.reboot, &operation.spec.rollback) {
        (Some(reboot), _) => Some(&reboot.target),
        (_, Some(rollback)) => Some(&rollback.target),
        _ => operation.spec.upgrade.as_ref()?.target.as_ref(),
    }
}

/// Whether the agent requested the reboot for boot-time changes. Earlier releases set no mark.
pub fn is_for_configuration(operation: &TalosOperation) -> bool {
    operation.metadata.generate_name.as_deref() == Some(AUTOMATIC)
}

/// The token of the failure that paused the operation.
pub fn hold(operation: &TalosOperation) -> Option<&str> {
    operation.status.as_ref()?.hold.as_deref()
}

pub fn is_resumed(operation: &TalosOperation) -> bool {
    hold(operation).is_some() && hold(operation) == operation.annotation(names::RESUME)
}

pub fn is_pause_requested(operation: &TalosOperation) -> bool {
    operation.annotation(names::PAUSE) == Some("true")
}

/// Whether windows and `spec.rollout.paused` apply. Unlike a privilege, this needs no mark.
pub fn obeys_schedule(operation: &TalosOperation) -> bool {
    operation.is_automatic() || is_for_configuration(operation)
}

/// Whether the operation waits at `gate`, which is the pause or the window of `cluster`.
pub fn heeds(
    gate: Gate,
    operation: &TalosOperation,
    cluster: &TalosCluster,
    now: Timestamp,
) -> bool {
    obeys_schedule(operation) && !change(operation, Some(cluster), now).is_waived(gate)
}

/// Why a rollout is paused. A resume takes effect once the agent has stored it.
pub fn pause(
    operation: &TalosOperation,
    cluster: Option<&TalosCluster>,
    now: Timestamp,
) -> Option<Hold> {
    if hold(operation).is_some() {
        return Some(Hold::Failed);
    }
    let by_cluster =
        cluster.is_some_and(|c| c.rollout().paused && heeds(Gate::Pause, operation, c, now));
    (by_cluster || is_pause_requested(operation)).then_some(Hold::Paused)
}

/// Whether the operation reboots machines only to apply their configuration.
pub fn applies_configuration(operation: &TalosOperation) -> bool {
    (operation.spec.reboot.is_some() && operation.is_automatic())
        || boot::is_only_pending(operation)
}

/// Whether the operation may take down the only control plane or the last worker.
pub fn allows_downtime(operation: &TalosOperation, cluster: Option<&TalosCluster>) -> bool {
    match &operation.spec.node {
        Some(request) => request.is_override(),
        None if operation.is_automatic() => cluster.is_some_and(|c| c.rollout().allow_downtime),
        // A user needs the verb `override` to create an upgrade or a rollback.
        None => operation.upgrade_request().is_some(),
    }
}

/// Whether the operation does nothing to `machine` but take back the change that has damaged it.
pub fn undoes(operation: &TalosOperation, machine: &TalosMachine) -> bool {
    // Only a start marker depends on the time.
    change(operation, None, Timestamp::UNIX_EPOCH).undoes(&Machine::reported(machine))
}

/// Whether the operation may reboot a failing control plane while its peers fail too.
pub fn may_repair(operation: &TalosOperation, machine: &TalosMachine) -> bool {
    !(operation.is_automatic() || operation.upgrade_request().is_some())
        || (operation.is_rollout() && undoes(operation, machine))
}

/// How far the rollout has got with each machine of `status.machines`.
pub(crate) fn states<'o>(
    operation: &'o TalosOperation,
    machines: &BTreeMap<&str, &TalosMachine>,
    delay: Duration,
    now: Timestamp,
) -> Vec<(&'o str, State)> {
    let (entries, uid) = (operation.entries().iter(), operation.metadata.uid.as_ref());
    let is_overdue = |at: &Time| age(at, now) > delay.max(WORKLOAD_WAIT.unsigned_abs());
    let skipped = entries.clone().filter(|m| m.skipped);
    let last_skip = skipped.filter_map(|m| m.finished_at.as_ref()).max();
    let has_intent = |name: &str| {
        let intent = machines.get(name).and_then(|m| m.intent()).zip(uid);
        intent.is_some_and(|(intent, uid)| intent.operation.ends_with(uid))
    };
    let state = |entry: &OperationMachine| match entry.phase {
        OperationPhase::Complete if operation.skips(&entry.name) => State::Skipped,
        // Only a user's skip exempts a worker from the limit.
        OperationPhase::Complete if entry.skipped => State::Outside,
        OperationPhase::Complete => State::Healthy {
            proves: entry.finished_at.as_ref() > last_skip,
            delaying: is_delaying(entry.finished_at.as_ref(), delay, now),
        },
        OperationPhase::Failed | OperationPhase::Canceled | OperationPhase::Paused => State::Failed,
        _ if is_sending(entry) => State::Sending,
        _ if entry.recovered_at.as_ref().is_some_and(is_overdue) => State::Stalled,
        _ if entry.recovered_at.is_some() => State::Recovering,
        // The procedure reports a pause only after the previous boot has ended.
        _ if entry.boot_id.is_some() && entry.reason == Reason::RolloutPaused => State::Booting,
        _ if entry.boot_id.is_some() => State::Leaving,
        OperationPhase::Running | OperationPhase::Unknown => State::Draining,
        // Earlier releases could send a call before they reported any progress.
        OperationPhase::Pending if has_intent(&entry.name) => State::Sending,
        OperationPhase::Pending => State::Waiting,
    };
    entries.map(|m| (m.name.as_str(), state(m))).collect()
}

/// Whether the machine's call got no response, and its outcome is still unknown.
pub fn is_sending(entry: &OperationMachine) -> bool {
    entry.boot_id.is_none() && entry.reason == Reason::ComingBack
}

/// The rest of `delay`. Stored times are truncated to seconds, which must not shorten it.
pub fn delay_left(healthy_for: Duration, delay: Duration) -> Duration {
    if delay.is_zero() {
        return Duration::ZERO;
    }
    delay
        .saturating_add(Duration::from_secs(1))
        .saturating_sub(healthy_for)
}

pub(crate) fn is_delaying(finished_at: Option<&Time>, delay: Duration, now: Timestamp) -> bool {
    finished_at.is_some_and(|at| !delay_left(age(at, now), delay).is_zero())
}
