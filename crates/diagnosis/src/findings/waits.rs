//! Relates the work that is queued to the work that it may be waiting for.

use std::time::Duration;

use ichor_api::reason::Reason;
use ichor_fleet::patch::settle_time;
use ichor_text::abridged;

use crate::{Finding, Group, Subject};

/// How long all work may be queued. A lock expires and the deletion of all patches settles sooner.
const IDLE: Duration = Duration::from_mins(20);

fn is_queued(finding: &Finding<'_>) -> bool {
    // `Waiting` also stands for a gate or a closed window, which the obstacle then names.
    finding.wait.reason.is_queued()
        && !matches!(finding.subject, Subject::Configuration(m) if m.configuration_obstacle().is_some())
}

/// The blocked work behind which `finding` is queued.
pub(crate) fn ahead<'a>(finding: &Finding<'_>, group: &Group<'a>) -> Option<Finding<'a>> {
    let others = is_queued(finding).then(|| super::activities(group))?;
    others.into_iter().find(|other| {
        let is_work = match other.subject {
            Subject::Operation(operation) => !operation.phase().is_over(),
            Subject::Machine(machine) => machine.is_being_deleted(),
            Subject::Configuration(_) | Subject::Damaged(_) => {
                matches!(finding.subject, Subject::Configuration(_))
            }
            _ => false,
        };
        is_work && other.name != finding.name && other.needs_action(group)
    })
}

/// Reports queued work if `found` has nothing that the work could be waiting for, as in a cycle of waits.
pub(super) fn no_progress<'a>(found: &[Finding<'_>], group: &Group<'a>) -> Option<Finding<'a>> {
    let is_at_rest = |finding: &&Finding<'_>| {
        matches!(
            finding.wait.reason,
            Reason::RolloutCanceled | Reason::Failed | Reason::PoweredOff | Reason::RebootPending
        ) && !finding.needs_action(group)
    };
    let current: Vec<_> = found
        .iter()
        .filter(|finding| !is_at_rest(finding))
        .collect();
    if current.is_empty() || !current.iter().copied().all(is_queued) {
        return None;
    }
    let cluster = group.cluster?;
    let status = cluster.status.as_ref()?;
    let machines = group
        .machines
        .iter()
        .flat_map(|m| &m.status)
        .flat_map(|s| &s.conditions);
    let operations = group
        .operations
        .iter()
        .filter(|o| o.spec.etcd_snapshot.is_none())
        .flat_map(|o| &o.status)
        .flat_map(|s| &s.conditions);
    let changes = machines
        .chain(operations)
        .chain(&status.conditions)
        .map(|c| &c.last_transition_time);
    let last = changes
        .chain(status.removals.iter().map(|removal| &removal.finished_at))
        .max();
    let settle = settle_time(cluster, &[], [Duration::ZERO; 2]);
    let chosen = settle.saturating_add(cluster.rollout().delay());
    let names: Vec<_> = current
        .iter()
        .map(|finding| finding.name.as_str())
        .collect();
    let names = abridged(&names, 5);
    let message = format!("work is waiting although no other work is in progress: {names}");
    let finding = Subject::Cluster.finding(group.name, Reason::NoProgress, message);
    (group.age(last).saturating_sub(chosen) >= IDLE).then(|| finding.since(last))
}
