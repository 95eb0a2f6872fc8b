//! Findings about a whole cluster.

use std::time::Duration;

use ichor_api::cluster::OverrideRecord;
use ichor_api::conditions::{
    BACKED_UP, BackupReason, CONFIG_APPLIED, ClusterReason, ConfigurationReason, HEALTHY, JOINING,
    READY, RESTORED, TRANSITIONING,
};
use ichor_api::migration::HOLD_CAUSE;
use ichor_api::overrides::{OverrideState, REVERT_NEEDS_ACTION_FOR};
use ichor_api::reason::Reason;
use ichor_api::{Condition, ConditionStatus, TalosCluster};
use ichor_rules::deletion::list;

use crate::age::Clock;
use crate::{Finding, Group, Subject};

/// How long a user may take between adding one control plane and removing or adding the next.
const BETWEEN_STEPS: Duration = Duration::from_mins(10);

/// The hold on all work after an etcd restore, or after an outage that may hide one.
pub fn restore_hold<'a>(group: &Group<'a>) -> Option<Finding<'a>> {
    let cluster = group.cluster.filter(|c| c.restore_hold().is_some())?;
    let condition = cluster.condition(RESTORED);
    let brief = || format!("all work is held because {}", cluster.restore_cause());
    let message = condition.map_or_else(brief, |c| c.message.clone());
    let finding = Subject::Cluster.finding(group.name, cluster.restore_reason(), message);
    Some(finding.since(condition.map(|c| &c.last_transition_time)))
}

/// The hold on the work that was waiting when Ichor was upgraded.
pub fn migration_hold<'a>(group: &Group<'a>) -> Option<Finding<'a>> {
    let hold = group.cluster?.migration_hold()?;
    let held: Vec<_> = hold.held.iter().map(ToString::to_string).collect();
    let message = format!("work is held ({}), because {HOLD_CAUSE}", list(&held));
    let finding = Subject::Cluster.finding(group.name, Reason::IchorUpgraded, message);
    Some(finding.since(Some(&hold.since)))
}

/// An agent that has stopped updating the cluster's status.
pub fn agent<'a>(group: &Group<'a>, clock: Clock) -> Option<Finding<'a>> {
    let lasting = group.agents_silence(clock)?;
    let message = format!(
        "the agent has not updated the cluster's status{lasting}, so this report may be stale"
    );
    Some(Subject::Agent.finding(group.name, Reason::AgentNotReporting, message))
}

/// Reports too few control planes (but at least one), as after a dead one was removed.
fn missing(group: &Group<'_>) -> Option<Finding<'static>> {
    let cluster = group.cluster?;
    let declared = usize::try_from(cluster.spec.control_plane.count).ok()?;
    let there = group.control_planes().count();
    let message = format!("the cluster has only {there} of its {declared} declared control planes");
    (1..declared)
        .contains(&there)
        .then(|| Subject::Cluster.finding(group.name, Reason::ControlPlaneMissing, message))
}

/// Warnings for a prompt, about the state of a cluster that can block the work to be confirmed.
pub fn obstacles(cluster: &TalosCluster, clock: Clock) -> Vec<String> {
    use ClusterReason::{AbandonedRemoval, NoMachines, NotWipedSeenAgain};
    let blocks = |matter: &Finding<'_>| match ClusterReason::of(matter.wait.reason) {
        Some(reason) => !matches!(reason, AbandonedRemoval | NoMachines | NotWipedSeenAgain),
        None => matter.wait.reason == Reason::ObserveMode || matter.is_restore_hold(),
    };
    let groups = crate::group([cluster], [], None);
    let found = groups.iter().flat_map(|group| {
        let own = clusters_own(group).into_iter().filter(blocks);
        agent(group, clock).into_iter().chain(own)
    });
    found
        .map(|matter| format!("Warning: this may be blocked: {}", matter.cause()))
        .collect()
}

/// Whether a join or a removal is completing the transition, or a user may be about to request one.
fn is_transition_moving(transition: &Condition, group: &Group<'_>) -> bool {
    let machines = || group.machines.iter();
    let is_changing = machines()
        .any(|m| m.is_control_plane() && (m.is_being_deleted() || m.condition(JOINING).is_some()));
    let blocks_patch = machines().any(|m| {
        let applied = m.condition(CONFIG_APPLIED);
        applied.is_some_and(|c| c.reason == ConfigurationReason::Waiting)
    });
    is_changing
        || (!blocks_patch && group.age(Some(&transition.last_transition_time)) < BETWEEN_STEPS)
}

pub(super) fn clusters_own<'a>(group: &Group<'a>) -> Vec<Finding<'a>> {
    let Some((cluster, status)) = group.cluster.zip(group.status()) else {
        return Vec::new();
    };
    let report = |condition| Subject::Cluster.reporting(group.name, condition);
    let mut found = Vec::from_iter(restore_hold(group));
    found.extend(migration_hold(group));
    found.extend(missing(group));
    for type_ in [READY, HEALTHY] {
        if let Some(condition) = cluster.condition(type_)
            && condition.status == ConditionStatus::False
            // The teardown is reported separately.
            && condition.reason != ClusterReason::TearingDown
            && !super::expected::of_cluster(condition.reason, group)
            && found.iter().all(|other| other.wait.message != condition.message)
        {
            found.push(report(condition));
        }
    }
    if let Some(between) = cluster.condition(TRANSITIONING)
        && between.status == ConditionStatus::True
        && found.is_empty()
    {
        found.push(report(between).moving(is_transition_moving(between, group)));
    }
    let is_reverted = |record: &&OverrideRecord| {
        record.state == OverrideState::Reverted
            && group.age(record.reverted_at.as_ref()) < REVERT_NEEDS_ACTION_FOR
    };
    found.extend(status.overrides.iter().filter(is_reverted).map(|record| {
        let reason = Reason::OverrideReverted;
        let finding = Subject::Cluster.finding(group.name, reason, reverted_override(record));
        finding.since(&record.reverted_at)
    }));
    found.extend(super::mode::activity(group));
    found.extend(backup_problem(cluster).map(report));
    if let Some(teardown) = &status.teardown {
        let finding = Subject::Cluster.finding(group.name, Reason::Teardown, &teardown.message);
        found.push(finding.since(&teardown.since).moving(true));
    }
    found
}

/// Reports that a sync has undone an override.
pub fn reverted_override(record: &OverrideRecord) -> String {
    let (kind, name, user) = (&record.kind, &record.name, &record.user);
    format!(
        "a sync reverted the override of {kind} {name} by {user}, because Git does not have the change"
    )
}

/// The `BackedUp` condition, if it reports a failure.
pub fn backup_problem(cluster: &TalosCluster) -> Option<&Condition> {
    cluster.spec.backup.as_ref()?;
    let condition = cluster.condition(BACKED_UP)?;
    let reason = BackupReason::of(condition.reason);
    (!matches!(
        reason,
        Some(BackupReason::Verified | BackupReason::NoBackup)
    ))
    .then_some(condition)
}
