//! Brings a cluster's history up to date with its objects.
//!
//! The agent stores the result of [`update`]. The plugin calls the same function on the stored
//! history, so that it shows current work even if that history is late or missing.

mod cluster;
mod damage;
mod images;
mod machines;
mod operations;
mod pace;
mod patches;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::TalosMachine;
use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType, TalosHistoryStatus, TalosTarget};
use ichor_api::obstacle::Obstacle;
use ichor_api::reason::{Reason, Remedy};
use ichor_api::recovery::LossKind;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

pub use self::operations::request;
pub use self::pace::Pace;
pub use self::patches::PatchSummary;
use crate::age::seconds_between;
use crate::change::Change;
use crate::objects::name_of;
use crate::{Finding, Group, State, Subject, findings};

/// The number of changes in a history.
const KEPT: usize = 200;
/// Further changes are recorded only when they end, so that waiting work cannot evict all others.
const UNFINISHED: usize = 100;
/// The most bytes of one text, and of one list of machines.
const TEXT: usize = 240;
/// Ends a text or a list that was truncated.
pub const MORE: &str = "...";
/// A problem is recorded after this many seconds. Drains and restarts often have shorter ones.
const LASTING: i64 = 60;

/// The state of a change, why the change is not running, and the finding that decides both.
type Outlook<'g> = (State, Option<Obstacle>, Option<Finding<'g>>);

/// Records what the objects show at `now`, and returns all changes, oldest first.
/// Without `patches`, their records stay as they are. A second call changes nothing.
pub fn update<'g>(
    history: &mut TalosHistoryStatus,
    group: &Group<'g>,
    patches: Option<&[PatchSummary]>,
    now: Timestamp,
) -> Vec<Change<'g>> {
    let mut log = Log {
        changes: &mut history.changes,
        reached: history.reached.as_ref(),
        group,
        findings: findings::activities(group),
        // Stored times have no fraction.
        now: Time(Timestamp::from_second(now.as_second()).unwrap_or(now)),
        present: BTreeMap::new(),
    };
    log.operations();
    log.removals();
    log.joins();
    log.restore();
    log.overrides();
    if let Some(patches) = patches {
        log.patches(patches, &mut history.patches);
    }
    for machine in &group.machines {
        log.damage(machine, &history.patches);
    }
    let mut present = log.present;
    trim(&mut history.changes);
    images::record(history, group);
    let records = history.changes.iter().chain(&history.image_changes);
    let change = |record: &ChangeRecord| {
        let idle = record.result.map_or(State::Waiting, |_| State::Done);
        let (state, wait, finding) = present.remove(&record.id).unwrap_or((idle, None, None));
        let mut operations = group.operations.iter().copied();
        Change {
            namespace: group.namespace,
            cluster: group.name,
            record: record.clone(),
            state,
            wait,
            finding,
            operation: operations.find(|o| operations::id(o) == Some(&record.id)),
        }
    };
    let mut changes: Vec<_> = records.map(change).collect();
    changes.sort_by_key(|change| change.record.started_at.0);
    changes
}

/// Whether the change has reached `machine`, or may have because its list is truncated.
pub fn has_reached(change: &ChangeRecord, machine: &str) -> bool {
    change
        .machines
        .iter()
        .any(|name| name == machine || name == MORE)
}

struct Log<'a, 'g> {
    changes: &'a mut Vec<ChangeRecord>,
    reached: Option<&'a TalosTarget>,
    group: &'a Group<'g>,
    findings: Vec<Finding<'g>>,
    now: Time,
    present: BTreeMap<String, Outlook<'g>>,
}

impl<'g> Log<'_, 'g> {
    /// The record with the ID of `new`, or else `new`.
    fn recorded(&self, new: ChangeRecord) -> ChangeRecord {
        self.changes
            .iter()
            .find(|own| own.id == new.id)
            .cloned()
            .unwrap_or(new)
    }

    fn unfinished(&self, which: impl Fn(&ChangeRecord) -> bool) -> Vec<ChangeRecord> {
        self.changes
            .iter()
            .filter(|own| own.result.is_none() && which(own))
            .cloned()
            .collect()
    }

    /// Adds or replaces a record. Returns false if there is no room for it yet.
    fn put(&mut self, mut change: ChangeRecord) -> bool {
        bound(&mut change);
        let open = self
            .changes
            .iter()
            .filter(|own| own.result.is_none())
            .count();
        match self.changes.iter_mut().find(|own| own.id == change.id) {
            Some(own) => *own = change,
            None if change.result.is_none() && open >= UNFINISHED => return false,
            None => {
                let is_upgrade = change.type_ == ChangeType::TalosUpgrade;
                change.before = self.reached.filter(|_| is_upgrade).cloned();
                self.changes.push(change);
            }
        }
        true
    }

    /// Ends a change at `at`, or else now. An earlier end is kept.
    fn finish(&mut self, mut change: ChangeRecord, result: ChangeResult, at: Option<&Time>) {
        let at = at.unwrap_or(&self.now).max(&change.started_at).clone();
        change.finished_at.get_or_insert(at);
        change.result = Some(result);
        self.present.remove(&change.id);
        self.put(change);
    }

    /// The state that the most important of `findings` gives a change.
    fn assess(&self, findings: &[Finding<'g>]) -> Outlook<'g> {
        let first = findings
            .iter()
            .min_by_key(|finding| finding.state(self.group));
        let state = first.map_or(State::Waiting, |finding| finding.state(self.group));
        let cause = first
            .filter(|own| state != State::Running && own.wait.reason != Reason::Waiting)
            .map(|finding| self.cause(finding));
        (state, cause, first.cloned())
    }

    /// Stores an unfinished change.
    fn follow(&mut self, mut change: ChangeRecord, present: Outlook<'g>) -> bool {
        if let (state, Some(cause), finding) = present.clone() {
            let reason = cause.reason;
            let is_held = |o: &ichor_api::TalosOperation| o.status.iter().any(|s| s.hold.is_some());
            let is_lasting = finding.iter().all(|finding| {
                matches!(finding.subject, Subject::Operation(o) if is_held(o))
                    || finding
                        .wait
                        .since
                        .iter()
                        .all(|since| self.has_lasted(since))
            });
            // These reasons only follow from an earlier problem.
            let is_sequel =
                change.cause.is_some() && matches!(reason, Reason::Complete | Reason::NotRecovered);
            if state == State::NeedsAction && is_lasting && !is_sequel {
                set_cause(&mut change, cause);
            } else if change.cause.is_none()
                && !change.machines.is_empty()
                && (state == State::Paused || reason == Reason::WindowClosed)
            {
                change.cause = Some(Obstacle::new(cause.reason, ""));
            }
        }
        self.present.insert(change.id.clone(), present);
        self.put(change)
    }

    fn has_lasted(&self, since: &Time) -> bool {
        seconds_between(since, self.now.0) >= LASTING
    }

    fn cause(&self, finding: &Finding<'_>) -> Obstacle {
        let machine = self.group.machine(&finding.name);
        let mut cause =
            Obstacle::new(finding.wait.reason, "").on(machine.map_or("", |m| name_of(&m.metadata)));
        if !self.may_quote_patch(finding) {
            cause.message = finding.bare_cause();
        }
        cause
    }

    /// Talos and its services quote settings in their errors.
    fn may_quote_patch(&self, finding: &Finding<'_>) -> bool {
        let reason = finding.wait.reason;
        let remedy = reason.remedy();
        let is_reconfigured = |m: &&TalosMachine| {
            m.waits_for_boot()
                || m.boot_failure().is_some()
                || m.recovery().is_some_and(|own| !own.entries.is_empty())
        };
        let mut losses = self
            .group
            .machines
            .iter()
            .filter_map(|m| m.damage())
            .flat_map(|own| &own.losses);
        match (remedy, finding.subject) {
            _ if reason == Reason::NotRecovered => {
                losses.any(|loss| loss.kind == LossKind::NodeName)
            }
            (
                Some(
                    Remedy::FixGate
                    | Remedy::UnblockDrain
                    | Remedy::AllowDowntime
                    | Remedy::FixBackup,
                ),
                _,
            ) => false,
            (Some(Remedy::CorrectPatch), _)
            | (_, Subject::Configuration(_) | Subject::Patch(_)) => true,
            (_, Subject::Machine(machine)) => !machine.is_being_deleted(),
            _ => reason != Reason::WindowClosed && self.group.machines.iter().any(is_reconfigured),
        }
    }
}

/// Keeps the first message of a problem, because its counters and ages would cause further writes.
fn set_cause(change: &mut ChangeRecord, cause: Obstacle) {
    if change.cause.as_ref().is_none_or(|own| {
        own.message.is_empty() || (&own.reason, &own.machine) != (&cause.reason, &cause.machine)
    }) {
        change.cause = Some(cause);
    }
}

fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

fn bound(change: &mut ChangeRecord) {
    change
        .actions
        .drain(..change.actions.len().saturating_sub(3));
    let message = change.cause.as_mut().map(|cause| &mut cause.message);
    let versions = change.from.iter_mut().chain(&mut change.to);
    for text in versions
        .chain(&mut change.actions)
        .chain(&mut change.user)
        .chain(&mut change.undoes)
        .chain(&mut change.extensions)
        .chain(message)
    {
        if text.len() > TEXT {
            let end = (0..=TEXT - MORE.len()).rfind(|at| text.is_char_boundary(*at));
            text.replace_range(end.unwrap_or_default().., MORE);
        }
    }
    bound_names(&mut change.machines);
    bound_names(&mut change.paths);
}

/// Truncates a list that would make a record large.
pub fn bound_names(names: &mut Vec<String>) {
    let mut used = 0;
    let is_excess = |name: &String| {
        used += name.len() + 1;
        used > 2 * TEXT
    };
    if let Some(end) = names.iter().position(is_excess) {
        names.truncate(end);
        names.push(MORE.to_owned());
    }
}

/// Drops the changes that ended first. If an object still describes one, it is dropped again.
fn trim(changes: &mut Vec<ChangeRecord>) {
    let ended: BTreeSet<_> = changes
        .iter()
        .filter_map(|own| Some((own.finished_at.as_ref()?, &own.id)))
        .collect();
    let dropped = ended.into_iter().take(changes.len().saturating_sub(KEPT));
    let dropped: BTreeSet<_> = dropped.map(|(_, id)| id.clone()).collect();
    changes.retain(|own| !dropped.contains(&own.id));
    changes.sort_by_key(|own| own.started_at.0);
}
