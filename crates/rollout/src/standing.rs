//! Follows a machine from a change until the change is proven. [`begin`] records every change in
//! `status.recovery`, and [`observe`] judges it.
//!
//! A patch that restarts nothing is followed only on the first machine of each role. A new Node name is a loss even
//! without a change by Ichor, and needs action at once. It ends when the old name returns or `spec.nodeName` accepts
//! the new one. The loss of a DaemonSet ends when its pod has been Ready for ten seconds or absent for five minutes,
//! that of a registry when a test pull succeeds, and that of a health check when the check passes, is edited or is
//! removed. Damage outlasts its operation, a power loss and the withdrawal of the machine's approval.

use std::collections::BTreeMap;
use std::time::Duration;

use ichor_api::reason::Reason;
use ichor_api::recovery::{Loss, LossKind, Recovery};
use ichor_api::rollout::AwaitedDaemonSet;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{Machine, Work};

/// The most DaemonSets in the status of one machine.
const LIMIT: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Proven,
    Unproven,
    Damaged,
}

/// A Ready Node.
#[derive(Default)]
pub struct Node {
    pub name: String,
    /// The machine's spec accepts the name.
    pub is_expected: bool,
    pub boot_id: Option<String>,
    /// Its pressure and network conditions.
    pub conditions: Vec<String>,
    /// The extended resources of which it has any.
    pub resources: Vec<String>,
    /// The workloads that have a Ready pod on it.
    pub owners: Vec<crate::workloads::Owner>,
    pub pods: Vec<(AwaitedDaemonSet, PodState)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodState {
    Terminating,
    /// Pending, crashing or failed.
    NotReady,
    /// A crashing pod without probes is briefly Ready.
    JustReady,
    Steady,
}

/// The result of a health check.
pub struct Check {
    pub digest: String,
    /// `None` if the objects cannot be read.
    pub passes: Option<bool>,
    /// Describes the loss.
    pub message: String,
}

pub struct Timing {
    pub now: Time,
    /// How long a machine must have no loss before its change is proven.
    pub watch: Duration,
    /// How long a lost DaemonSet must have no pod on the Node before it counts as deleted.
    pub grace: Duration,
}

/// The part of a change that one machine gets.
#[derive(Default)]
pub struct Step {
    /// The title of each configuration entry, with a digest of its new value.
    pub entries: BTreeMap<String, String>,
    pub talos_target: Option<String>,
    pub kubernetes_target: Option<String>,
    /// It restarts nothing.
    pub is_live: bool,
    /// The digests of the health checks that pass before it.
    pub checks: Vec<String>,
}

/// The record for a change that begins now. An unproven change stays a possible cause, and a damaged
/// machine is still compared with its state before that damage.
pub fn begin(
    earlier: Option<&Recovery>,
    step: Step,
    node: Option<&Node>,
    timing: &Timing,
) -> Option<Box<Recovery>> {
    let new = || Some(Recovery::new(node?.name.clone(), timing.now.clone()));
    let mut record = Box::new(earlier.cloned().or_else(new)?);
    if let Some(node) = node {
        // The stored losses can be a minute old.
        if earlier.is_some() {
            compare(&mut record, node, timing);
        }
        if record.losses.is_empty() {
            record.node_name.clone_from(&node.name);
            record.node_conditions.clone_from(&node.conditions);
        }
        let mut sets = record.daemon_sets.clone();
        sets.retain(|set| record.loss(LossKind::DaemonSet, &full_name(set)).is_some());
        for (running, _) in node.pods.iter().filter(|pod| pod.1 > PodState::NotReady) {
            sets.retain(|set| !is_same(set, running));
            sets.push(running.clone());
        }
        record.daemon_sets = sets.into_iter().take(LIMIT).collect();
    }
    if record.losses.is_empty() {
        (record.boot_id, record.shared) = (None, Vec::new());
    }
    // An undo or a correction may have passed a failing check.
    if record.losses.is_empty() || step.entries.keys().any(|e| !record.entries.contains(e)) {
        merge(&mut record.health_checks, step.checks);
    }
    suspect(&mut record, step.entries.into_keys(), &timing.now);
    if step.talos_target.is_some() || step.kubernetes_target.is_some() {
        let is_lost = |check: &String| record.losses.iter().any(|loss| loss.name == *check);
        record.recovered_checks.retain(is_lost);
    }
    record.talos_target = step.talos_target.or(record.talos_target);
    record.kubernetes_target = step.kubernetes_target.or(record.kubernetes_target);
    if !step.is_live || record.losses.is_empty() {
        record.changed_at = timing.now.clone();
        (record.healthy_since, record.skipped) = (None, false);
    }
    Some(record)
}

/// Updates `record`, and returns the machine's standing. Without `node`, the Node is down. Until the
/// machine `has_returned`, a check can pass on the status from before the change.
pub fn observe(
    record: &mut Recovery,
    node: Option<&Node>,
    checks: &[Check],
    has_returned: bool,
    timing: &Timing,
) -> Standing {
    let healthy_since = record.healthy_since.take();
    let Some(node) = node else {
        for loss in &mut record.losses {
            loss.absent_since = None;
        }
        return Standing::of(Some(record));
    };
    let lose = |check: &Check| {
        let (kind, name) = (LossKind::HealthCheck, &check.digest);
        let passes = check.passes.unwrap_or(record.loss(kind, name).is_none());
        (!passes).then(|| record.lose(kind, name, &check.message, &timing.now))
    };
    let failed: Vec<_> = checks.iter().filter_map(lose).collect();
    record.losses.retain(Loss::blocks_others);
    record.losses.extend(failed);
    compare(record, node, timing);
    let mut blocking = record.losses.iter().filter(|loss| loss.blocks_others());
    if blocking.any(|loss| is_lasting(loss, timing.now.0)) {
        crate::repair::blame_settings(record);
    }
    let passed = checks
        .iter()
        .filter(|c| has_returned && c.passes == Some(true));
    merge(
        &mut record.recovered_checks,
        passed.map(|c| c.digest.clone()),
    );
    if record.losses.is_empty() {
        record.healthy_since = healthy_since.or(Some(timing.now.clone()));
    }
    match &record.healthy_since {
        _ if crate::registries::is_undecided(record) => Standing::of(Some(record)),
        Some(since) if age(since, timing.now.0) >= timing.watch => Standing::Proven,
        _ => Standing::of(Some(record)),
    }
}

/// Updates all losses except those of health checks.
pub fn compare(record: &mut Recovery, node: &Node, timing: &Timing) {
    let (old, new, now) = (&record.node_name, &node.name, &timing.now);
    let mut losses = Vec::new();
    if new != old && !node.is_expected {
        let message = format!("the Node's name has changed from {old} to {new}");
        losses.push(record.lose(LossKind::NodeName, new, &message, now));
    }
    for condition in &node.conditions {
        if !record.node_conditions.contains(condition) {
            let message = format!("the Node reports {condition}");
            losses.push(record.lose(LossKind::NodeCondition, condition, &message, now));
        }
    }
    let sets = record.daemon_sets.iter();
    losses.extend(sets.filter_map(|set| daemon_set_loss(set, record, node, timing)));
    losses.extend(crate::registries::losses(record, now));
    losses.extend(record.losses.drain(..).filter(|loss| !loss.blocks_others()));
    record.losses = losses;
    attribute(record);
}

/// How the pods of one DaemonSet on a Node compare with the pod before a change.
#[derive(Clone, Copy, Debug)]
pub struct Judged {
    /// The state of the healthiest pod.
    pub best: PodState,
    /// Whether a pod has another revision.
    pub is_updated: bool,
}

/// Returns `None` if the DaemonSet of `before` has no pod among `pods`. If the machine `has_rebooted`,
/// a pod with the same containers still has the status of the earlier boot.
pub fn judge(
    before: &AwaitedDaemonSet,
    pods: &[(AwaitedDaemonSet, PodState)],
    has_rebooted: bool,
) -> Option<Judged> {
    let mut found = pods.iter().filter(|(pod, _)| is_same(pod, before));
    let states = found.clone().map(|(pod, state)| {
        let is_stale = has_rebooted && pod.containers == before.containers;
        if is_stale { PodState::NotReady } else { *state }
    });
    Some(Judged {
        best: states.max()?,
        is_updated: found.any(|(pod, _)| pod.revision != before.revision),
    })
}

fn daemon_set_loss(
    set: &AwaitedDaemonSet,
    record: &Recovery,
    node: &Node,
    timing: &Timing,
) -> Option<Loss> {
    let name = full_name(set);
    let known = record.loss(LossKind::DaemonSet, &name);
    let is_lost = match (judge(set, &node.pods, false), known) {
        // A pod is also absent for a moment whenever it is replaced.
        (None, _) => {
            let mut loss = known?.clone();
            let since = loss.absent_since.get_or_insert(timing.now.clone());
            return (age(since, timing.now.0) < timing.grace).then_some(loss);
        }
        (Some(pods), Some(_)) => pods.best != PodState::Steady,
        // The failure of an updated DaemonSet is not attributed to the machine.
        (Some(pods), None) => pods.best == PodState::NotReady && !pods.is_updated,
    };
    let message = || format!("the pod of DaemonSet {name} is not Ready");
    is_lost.then(|| record.lose(LossKind::DaemonSet, &name, &message(), &timing.now))
}

/// Makes the entries with these `titles` possible causes of the losses that begin after `now`.
pub fn suspect(record: &mut Recovery, titles: impl IntoIterator<Item = String>, now: &Time) {
    for title in titles {
        if !record.entries.contains(&title) {
            record.later_entries.insert(title, now.clone());
        }
    }
    attribute(record);
}

/// A later entry is a possible cause unless every loss began before it.
pub(crate) fn attribute(record: &mut Recovery) {
    let newest = record.losses.iter().map(|loss| &loss.since).max();
    let later = &mut record.later_entries;
    record.entries.retain(|entry| !later.contains_key(entry));
    let causes = later.iter().filter(|(_, at)| newest.is_none_or(|t| t > at));
    merge(&mut record.entries, causes.map(|(entry, _)| entry.clone()));
    later.retain(|_, _| newest.is_some());
}

pub(crate) fn merge(all: &mut Vec<String>, more: impl IntoIterator<Item = String>) {
    all.extend(more);
    all.sort();
    all.dedup();
}

/// Whether a health check that begins to fail now is a loss of `record`. A restart of one of the
/// `others` explains the failure, and so does a later change, unless this one `is_recent`.
pub fn is_suspect(record: &Recovery, is_recent: bool, others: &[Machine]) -> bool {
    let explains = |other: &Machine| {
        other.work == Work::InFlight
            || other.record.as_ref().is_some_and(|theirs| {
                // The wait for pods can take an hour, and must not hide the damage of another change.
                let has_same_change =
                    record.talos_target == theirs.talos_target && record.entries == theirs.entries;
                (other.work == Work::AwaitsPods && has_same_change)
                    || (!is_recent && theirs.changed_at > record.changed_at)
            })
    };
    record.healthy_since.is_none() || !others.iter().any(explains)
}

/// Whether a change of `entries` touches nothing but the possible causes of the record's losses.
pub fn is_undone_by(record: &Recovery, entries: &[String]) -> bool {
    !entries.is_empty() && entries.iter().all(|entry| record.entries.contains(entry))
}

/// Whether the loss has outlasted the recovery from an ordinary restart.
pub fn is_lasting(loss: &Loss, now: Timestamp) -> bool {
    Reason::NotRecovered.needs_action(age(&loss.since, now))
}

pub fn is_same(a: &AwaitedDaemonSet, b: &AwaitedDaemonSet) -> bool {
    (&a.namespace, &a.name) == (&b.namespace, &b.name)
}

fn full_name(set: &AwaitedDaemonSet) -> String {
    [&set.namespace, "/", &set.name].concat()
}

pub fn age(time: &Time, now: Timestamp) -> Duration {
    now.duration_since(time.0).try_into().unwrap_or_default()
}

impl Standing {
    pub fn of(record: Option<&Recovery>) -> Self {
        match record {
            None => Self::Proven,
            Some(record) if record.losses.is_empty() => Self::Unproven,
            Some(_) => Self::Damaged,
        }
    }
}

impl Machine {
    pub fn standing(&self) -> Standing {
        Standing::of(self.record.as_deref())
    }

    pub(crate) fn damage(&self) -> Option<&Recovery> {
        self.record.as_deref().filter(|r| !r.losses.is_empty())
    }

    pub(crate) fn blocking_loss(&self) -> Option<&Loss> {
        self.damage()?.losses.iter().find(|l| l.blocks_others())
    }

    /// Whether the Node was already damaged before the machine's last change.
    pub(crate) fn has_older_loss(&self) -> bool {
        let is_older = |r: &Recovery, l: &Loss| l.blocks_others() && l.since <= r.changed_at;
        self.damage()
            .is_some_and(|r| r.losses.iter().any(|l| is_older(r, l)))
    }
}
