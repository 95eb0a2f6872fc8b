//! Decides which patches are a possible cause of a machine's losses.

use std::collections::BTreeSet;
use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::{CONFIG_APPLIED, READY};
use ichor_api::machine::EntryState;
use ichor_api::recovery::Recovery;
use ichor_machine_config::network::registries;
use ichor_machine_config::{on_record, title};

use crate::age::seconds_between;
use crate::{Group, findings};

/// How long a machine may take to recover after the removal of a harmful setting.
const HEALING: Duration = Duration::from_mins(5);

/// The seconds within which a change is reported as applied. A later report is that of another change.
const FIRST_REPORT: i64 = 120;

/// The configuration changes that preceded a loss.
#[derive(Default)]
pub(crate) struct Suspects<'a> {
    /// The existing patches that set one of the changed entries.
    pub patches: BTreeSet<&'a str>,
    /// A changed entry that no patch sets any longer.
    pub removed: Option<String>,
    /// Whether that removal followed the loss, and may still end it. Until then, no patch is blamed.
    pub is_undoing: bool,
}

impl<'a> Suspects<'a> {
    /// `exists` tells whether there is a patch with a name.
    pub fn of(machine: &'a TalosMachine, group: &Group<'_>, exists: impl Fn(&str) -> bool) -> Self {
        let mut suspects = Self::default();
        let Some((record, loss)) = suspected(machine).zip(findings::damage(machine)) else {
            return suspects;
        };
        let applied = machine.condition(CONFIG_APPLIED);
        let has_restarted = machine
            .workload_record()
            .is_some_and(|all| all.changed_at.is_some());
        // On a damaged machine, `changed_at` ignores a change that restarts nothing.
        let changed_at = applied
            .filter(|_| !has_restarted)
            .map_or(&record.changed_at, |c| &c.last_transition_time);
        let may_heal =
            Some(changed_at) > loss.wait.since.as_ref() && group.age(Some(changed_at)) < HEALING;
        let can_change = machine.is(READY)
            && findings::configuration(machine).is_none_or(|change| change.moving);
        for changed in record.entries {
            let entry = on_record(machine)
                .iter()
                .find(|e| title(&e.map, &e.key) == changed);
            match entry.filter(|e| !e.patch.is_empty() && e.state != EntryState::TakenBack) {
                Some(entry) if exists(&entry.patch) => _ = suspects.patches.insert(&entry.patch),
                deleted => {
                    suspects.is_undoing |= deleted.is_some() && can_change;
                    suspects.removed = Some(changed);
                }
            }
        }
        // One edit can both remove a setting and add the harmful one.
        let is_same_edit = !suspects.patches.is_empty()
            && Some(&record.changed_at) <= loss.wait.since.as_ref()
            && seconds_between(&record.changed_at, changed_at.0) <= FIRST_REPORT;
        suspects.is_undoing |= suspects.removed.is_some() && may_heal && !is_same_edit;
        suspects
    }
}

/// The change that has damaged `machine`. If it has only lost workloads, the result has no losses.
pub(crate) fn suspected(machine: &TalosMachine) -> Option<Recovery> {
    let mut record = machine.unaccepted_recovery()?.clone();
    if record.losses.is_empty() {
        let lost = record.workloads.take().filter(|all| all.blames_machine())?;
        (record.talos_target, record.kubernetes_target) =
            (lost.talos_target, lost.kubernetes_target);
        record.entries = lost.suspected_entries.into_keys().collect();
    } else {
        let mut entries = std::mem::take(&mut record.entries);
        entries.retain(|title| registries::can_explain(&record, title));
        record.entries = entries;
    }
    Some(record)
}
