//! Findings about a whole cluster.

use std::time::Duration;

use ichor_api::cluster::OverrideRecord;
use ichor_api::common::find_condition;
use ichor_api::conditions::{
    BACKED_UP, BackupReason, BlockedReason as Reason, CONFIG_APPLIED, ClusterReason,
    ConfigurationReason, HEALTHY, JOINING, READY, RESTORED, TRANSITIONING,
};
use ichor_api::overrides::{OverrideState, REVERT_NEEDS_ACTION_FOR};
use ichor_api::{Condition, ConditionStatus, TalosCluster, TalosMachine};

use super::from_condition;
use crate::age::Clock;
use crate::operation::running_operation;
use crate::{Activity, Finding, Group, Subject};

/// The reason for missing control planes. The plugin detects this, not the agent.
pub const MISSING: &str = "ControlPlaneMissing";

/// How long a user may take between adding one control plane and removing or adding the next.
const BETWEEN_STEPS: Duration = Duration::from_mins(10);

/// Whether etcd's only fault is one member whose machine Ichor is rebooting or shutting down.
fn is_planned_outage(group: &Group<'_>) -> bool {
    let etcd = group.cluster.and_then(|c| c.status.as_ref()?.etcd.as_ref());
    let Some(etcd) = etcd.filter(|etcd| etcd.leader.is_some() && etcd.alarms.is_empty()) else {
        return false;
    };
    let mut unhealthy = etcd.members.iter().filter(|member| !member.healthy);
    let (Some(member), None) = (unhealthy.next(), unhealthy.next()) else {
        return false;
    };
    let mut machines = group.machines.iter();
    machines.any(|m| m.metadata.name == member.machine && running_operation(m, group).is_some())
}

/// The hold on all work after a possible etcd restore.
pub fn restore_hold<'a>(group: &Group<'a>) -> Option<Finding<'a>> {
    let cluster = group.cluster.filter(|c| c.restore_hold().is_some())?;
    let condition = find_condition(&cluster.status.as_ref()?.conditions, RESTORED);
    let message = condition.map_or(
        "all work is held because etcd may have been restored",
        |c| &c.message,
    );
    let on = Activity {
        kind: "TalosCluster",
        name: group.name.to_owned(),
        reason: Reason::Restored.to_string(),
        moving: false,
        since: condition.map(|c| c.last_transition_time.clone()),
        message: message.to_owned(),
    };
    Some(Finding {
        on,
        subject: Subject::Cluster,
    })
}

/// An agent that has stopped updating the cluster's status.
pub fn agent<'a>(group: &Group<'a>, clock: Clock) -> Option<Finding<'a>> {
    let lasting = group.agents_silence(clock)?;
    let on = Activity {
        kind: "TalosCluster",
        name: group.name.to_owned(),
        reason: "AgentNotReporting".to_owned(),
        moving: false,
        since: None,
        message: format!(
            "the agent has not updated the cluster's status{lasting}, so this report may be stale"
        ),
    };
    Some(Finding {
        on,
        subject: Subject::Agent,
    })
}

/// Reports too few control planes (but at least one), as after a dead one was removed.
fn missing(group: &Group<'_>) -> Option<Activity> {
    let cluster = group.cluster?;
    let declared = usize::try_from(cluster.spec.control_plane.count).ok()?;
    let approved = |m: &&&TalosMachine| m.is_control_plane() && m.spec.approved;
    let there = group.machines.iter().filter(approved).count();
    (1..declared).contains(&there).then(|| Activity {
        kind: "TalosCluster",
        name: group.name.to_owned(),
        reason: MISSING.to_owned(),
        moving: false,
        since: None,
        message: format!("the cluster has only {there} of its {declared} declared control planes"),
    })
}

/// Warnings for a prompt, about the state of a cluster that can block the work to be confirmed.
pub fn obstacles(cluster: &TalosCluster, clock: Clock) -> Vec<String> {
    use ClusterReason::{AbandonedRemoval, NoMachines, NotWipedSeenAgain};
    let blocks = |matter: &Finding<'_>| match ClusterReason::parse(&matter.on.reason) {
        Some(reason) => !matches!(reason, AbandonedRemoval | NoMachines | NotWipedSeenAgain),
        None => matches!(
            Reason::parse(&matter.on.reason),
            Some(Reason::Restored | Reason::ObserveMode)
        ),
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
        applied.is_some_and(|c| c.reason == ConfigurationReason::Waiting.as_str())
    });
    is_changing
        || (!blocks_patch && group.age(Some(&transition.last_transition_time)) < BETWEEN_STEPS)
}

pub(super) fn clusters_own<'a>(group: &Group<'a>) -> Vec<Finding<'a>> {
    let Some(status) = group.cluster.and_then(|cluster| cluster.status.as_ref()) else {
        return Vec::new();
    };
    let mut found: Vec<Activity> = Vec::new();
    found.extend(restore_hold(group).map(|hold| hold.on));
    found.extend(missing(group));
    for type_ in [READY, HEALTHY] {
        if let Some(condition) = find_condition(&status.conditions, type_)
            && condition.status == ConditionStatus::False
            // The teardown is reported separately.
            && condition.reason != ClusterReason::TearingDown.as_str()
            && !(condition.reason == ClusterReason::EtcdUnhealthy.as_str() && is_planned_outage(group))
            && found.iter().all(|on| on.message != condition.message)
        {
            found.push(from_condition("TalosCluster", group.name, condition, false));
        }
    }
    if let Some(between) = find_condition(&status.conditions, TRANSITIONING)
        && between.status == ConditionStatus::True
        && found.is_empty()
    {
        let moving = is_transition_moving(between, group);
        found.push(from_condition("TalosCluster", group.name, between, moving));
    }
    let is_reverted = |record: &&OverrideRecord| {
        record.state == OverrideState::Reverted
            && group.age(record.reverted_at.as_ref()) < REVERT_NEEDS_ACTION_FOR
    };
    found.extend(status.overrides.iter().filter(is_reverted).map(|record| {
        Activity {
            kind: "TalosCluster",
            name: group.name.to_owned(),
            reason: ichor_api::reason::Reason::OverrideReverted
                .as_str()
                .to_owned(),
            moving: false,
            since: record.reverted_at.clone(),
            message: reverted_override(record),
        }
    }));
    found.extend(super::mode::activity(group));
    let backup = group.cluster.and_then(backup_problem);
    found.extend(backup.map(|problem| from_condition("TalosCluster", group.name, problem, false)));
    if let Some(teardown) = &status.teardown {
        found.push(Activity {
            kind: "TalosCluster",
            name: group.name.to_owned(),
            reason: "Teardown".to_owned(),
            moving: true,
            since: teardown.since.clone(),
            message: teardown.message.clone(),
        });
    }
    let matter = |on| Finding {
        on,
        subject: Subject::Cluster,
    };
    found.into_iter().map(matter).collect()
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
    let reason = BackupReason::parse(&condition.reason);
    (!matches!(
        reason,
        Some(BackupReason::Verified | BackupReason::NoBackup)
    ))
    .then_some(condition)
}
