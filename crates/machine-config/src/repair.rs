//! Selects the changes that may fix an unhealthy machine.
//!
//! A reboot that waits for the machine continues once the repair has made it healthy, but a rolling reboot that has
//! already paused needs a resume. If a repair's trial ends before the machine is healthy, the patch is `Refused`.

use std::collections::BTreeSet;
use std::time::Duration;

use ichor_api::conditions::{MachineReadyReason, NODE_READY, READY};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{Condition, ConditionStatus, TalosMachine};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::disruption::{authors, only_undo, without_new};
use crate::network::firewall;
use crate::record::{owned_value, read_record};
use crate::{Change, Entry, Wanted, changes, is_held, on_record};

/// The condition that reports the fault of a reachable machine, if patches have changed the machine
/// since its last healthy boot.
pub fn fault(machine: &TalosMachine) -> Option<&Condition> {
    machine.since_healthy_boot().first()?;
    match machine.ready_reason()? {
        MachineReadyReason::EtcdUnhealthy => machine.condition(READY),
        // A Node that cannot be read has no such condition.
        MachineReadyReason::NodeNotReady => {
            machine.condition(NODE_READY).and(machine.condition(READY))
        }
        _ => machine
            .unready_control_plane()
            .filter(|pods| pods.status == ConditionStatus::False),
    }
}

/// How long the agent monitors a canary, unless a flag changes that.
pub const WATCH: Duration = Duration::from_mins(1);

/// Whether the machine's [`fault`] has outlasted an ordinary boot, which also begins unhealthy.
pub fn is_stuck(machine: &TalosMachine, age: impl Fn(&Time) -> Duration, watch: Duration) -> bool {
    fault(machine).is_some_and(|fault| age(&fault.last_transition_time) >= watch * 2)
}

/// Whether the machine has such a [`fault`] in its etcd member.
pub fn is_etcd_down(machine: &TalosMachine) -> bool {
    fault(machine).is_some() && machine.ready_reason() == Some(MachineReadyReason::EtcdUnhealthy)
}

fn has_changed(machine: &TalosMachine, entry: &Entry) -> bool {
    let title = entry.title();
    let all = machine.since_healthy_boot().iter();
    // A missing rule is fixed by a further document.
    all.flat_map(|changed| changed.entries.keys())
        .any(|old| *old == title || (firewall::is_part(old) && firewall::is_part(&title)))
}

/// Those of `changes` that edit, remove or restore a possible cause of the machine's [`fault`].
pub fn corrections<'c>(machine: &TalosMachine, changes: &'c [Change]) -> Vec<&'c Entry> {
    if fault(machine).is_none() {
        return Vec::new();
    }
    let recorded = read_record(on_record(machine));
    let corrects = |change @ (entry, value): &&Change| {
        let old = recorded.get(entry);
        let is_sent = old.is_some_and(|old| owned_value(old) == value.as_deref());
        let is_tried = old.is_some_and(|old| old.state == EntryState::Tried);
        (is_tried || has_changed(machine, entry)) && !is_sent && !is_held(machine, change)
    };
    let all = changes.iter().filter(corrects);
    all.map(|(entry, _)| entry).collect()
}

/// Whether something other than the change, such as a power failure, has ended the trial of a correction.
pub fn is_interrupted(machine: &TalosMachine) -> bool {
    let trial = machine.status.as_ref().and_then(|s| s.trial.as_ref());
    let corrects =
        |sent: &ConfigurationEntry| sent.is_open() && has_changed(machine, &Entry::of(sent));
    fault(machine).is_some()
        && trial.is_some_and(|trial| trial.disturbed || trial.waiting)
        && on_record(machine).iter().any(corrects)
}

/// Whether the record has a trial that began after the machine's [`fault`], and so has not caused it.
pub fn was_tried(machine: &TalosMachine) -> bool {
    let trial = machine.status.as_ref().and_then(|s| s.trial.as_ref());
    let start = trial.and_then(|trial| trial.started_at.as_ref());
    let mut entries = on_record(machine).iter();
    fault(machine).is_some_and(|fault| start > Some(&fault.last_transition_time))
        && entries.any(|e| e.state == EntryState::Tried && has_changed(machine, &Entry::of(e)))
}

/// Whether the record has such a setting as sent, and no change that is on trial or being staged.
pub fn is_being_sent(machine: &TalosMachine) -> bool {
    let mut open = on_record(machine).iter().filter(|entry| entry.is_open());
    open.clone()
        .all(|entry| entry.state != EntryState::Tried && entry.boot_id.is_none())
        && open.any(|entry| has_changed(machine, &Entry::of(entry)))
}

/// `wanted` without the new changes that would delay a correction or an undo, if there is one.
pub fn only_fixes(wanted: &Wanted, machine: &TalosMachine) -> Option<Wanted> {
    only_corrections(wanted, machine).or_else(|| only_undo(wanted, machine))
}

fn only_corrections(wanted: &Wanted, machine: &TalosMachine) -> Option<Wanted> {
    fault(machine)?;
    let (recorded, all) = (on_record(machine), changes(wanted, on_record(machine)));
    let (recorded, fixes) = (read_record(recorded), corrections(machine, &all));
    let authors = |entry: &Entry| authors(entry, wanted, &recorded);
    // The values of one patch may be valid only together.
    let joint: BTreeSet<_> = fixes.iter().flat_map(|entry| authors(entry)).collect();
    let awaits_services = machine.status.as_ref()?.boot_wait.is_some();
    let is_unrelated = |(entry, _): &Change| {
        let may_unblock_boot = awaits_services && entry.map == "ExtensionServiceConfig";
        !may_unblock_boot && !authors(entry).iter().any(|p| joint.contains(p))
    };
    (!fixes.is_empty() || is_interrupted(machine))
        .then(|| without_new(wanted, machine, is_unrelated))
}
