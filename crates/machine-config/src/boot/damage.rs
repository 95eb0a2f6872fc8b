//! Finds boot-time values that have damaged another machine after their canary had proven them.
//!
//! The other machines have staged such a value by then, so a power failure would activate it everywhere. The agent
//! therefore unstages the value once the loss needs action, or the machine has not returned for ten minutes. Until
//! then, `why` and `plan reboot` name the machines that have staged it. The value is staged again when the machine
//! recovers or a user accepts the loss.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::READY;
use ichor_api::machine::{BootChange, ConfigurationEntry};
use ichor_rollout::standing::{age, is_lasting};
use ichor_rollout::stored::{name_of, staged};
use ichor_rollout::{Machine, workloads};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::canary::is_correction;
use super::{change_of, is_superseded, last_working};
use crate::network::registries::can_explain;
use crate::record::owned_value;
use crate::{on_record, title};

/// How long a machine can be unhealthy in an ordinary reboot.
const LONGEST_REBOOT: Duration = Duration::from_mins(10);

/// A boot-time value that `machine` does not run yet, and with which `damaged` has not recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedDamage<'m> {
    /// The machine whose patches request the value.
    pub machine: &'m str,
    /// The name of the entry.
    pub entry: String,
    /// The machine that runs the value.
    pub damaged: &'m str,
    /// Whether the next boot of `machine` activates the value.
    pub is_staged: bool,
    /// Whether the damage has outlasted an ordinary recovery, and the value corrects no damage of `machine`.
    pub must_unstage: bool,
}

impl std::fmt::Display for StagedDamage<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let effect = if self.is_staged { "activates" } else { "omits" };
        write!(
            f,
            "The next boot of {} {effect} the change to {} from which {} has not recovered",
            self.machine, self.entry, self.damaged
        )
    }
}

/// The first value that waits for a boot of `machine`, and is a possible cause of a loss on one of
/// `others`. Without the time `now`, no damage counts as lasting.
pub fn staged_damage<'m>(
    machine: &'m TalosMachine,
    others: &[&'m TalosMachine],
    now: Option<&Time>,
) -> Option<StagedDamage<'m>> {
    let changes: Vec<_> = staged(machine).map(change_of).collect();
    let pending = || damage_of(machine.pending_boot_changes(), machine, others, now);
    let damage = damage_of(&changes, machine, others, now);
    damage
        .map(|damage| StagedDamage {
            is_staged: true,
            ..damage
        })
        .or_else(pending)
}

/// Whether `machine` has staged a value that has caused lasting damage on one of `others`.
pub fn must_unstage(machine: &TalosMachine, others: &[&TalosMachine], now: &Time) -> bool {
    let damage = staged_damage(machine, others, Some(now));
    damage.is_some_and(|damage| damage.is_staged && damage.must_unstage)
}

/// The damage that one of the `changes` of `machine` may have caused on `others`. Lasting damage comes first.
pub(super) fn damage_of<'m>(
    changes: &[BootChange],
    machine: &'m TalosMachine,
    others: &[&'m TalosMachine],
    now: Option<&Time>,
) -> Option<StagedDamage<'m>> {
    let others = others
        .iter()
        .filter(|other| name_of(other) != name_of(machine));
    let changed = others.filter(|other| other.unaccepted_recovery().is_some());
    let pairs = changed.flat_map(|other| changes.iter().map(move |change| (*other, change)));
    let found = pairs
        .filter(|(other, change)| runs(other, change))
        .filter_map(|(other, change)| {
            let entry = title(&change.map, &change.key);
            Some(StagedDamage {
                must_unstage: is_loss_lasting(other, &entry, now)?
                    && !is_correction(std::slice::from_ref(change), machine),
                machine: name_of(machine),
                entry,
                damaged: name_of(other),
                // The entry keeps its boot ID until Talos is known to have unstaged the value.
                is_staged: on_record(machine)
                    .iter()
                    .any(|old| old.boot_id.is_some() && is_of(old, change)),
            })
        });
    found.min_by_key(|damage| !damage.must_unstage)
}

fn is_of(entry: &ConfigurationEntry, change: &BootChange) -> bool {
    entry.map == change.map && entry.key == change.key
}

/// Whether `machine` has booted with `change`.
fn runs(machine: &TalosMachine, change: &BootChange) -> bool {
    let is_same = |entry: &&ConfigurationEntry| is_of(entry, change);
    let running = match staged(machine).find(is_same) {
        // The record of a failed boot has only the value to return to.
        Some(entry) if is_superseded(entry) => return false,
        Some(entry) => last_working(entry).map(|(value, _)| value.as_str()),
        None => on_record(machine)
            .iter()
            .find(is_same)
            .and_then(owned_value),
    };
    running == change.value.as_deref()
}

/// Whether the loss that `entry` may have caused on `machine` is lasting. `None` if there is no such loss.
fn is_loss_lasting(machine: &TalosMachine, entry: &String, now: Option<&Time>) -> Option<bool> {
    let elapsed = |since: &Time| now.map_or(Duration::ZERO, |now| age(since, now.0));
    // A machine that never returned has no recorded loss.
    let unready = machine.condition(READY).filter(|_| !machine.is(READY));
    let is_absent = unready.is_some_and(|c| elapsed(&c.last_transition_time) >= LONGEST_REBOOT)
        && machine.recovery().is_some_and(|record| {
            record.healthy_since.is_none() && !record.skipped && record.entries.contains(entry)
        });
    let of_node = machine
        .damage()
        .filter(|record| Machine::reported(machine).blames(entry) && can_explain(record, entry));
    let of_node = of_node.iter().flat_map(|record| &record.losses);
    let of_node = of_node.map(|loss| now.is_some_and(|now| is_lasting(loss, now.0)));
    let of_pods = machine
        .workload_record()
        .filter(|record| record.suspected_entries.contains_key(entry));
    let of_pods = of_pods
        .iter()
        .flat_map(|record| &record.losses)
        .filter(|loss| !loss.refused);
    let of_pods =
        of_pods.map(|loss| now.is_some() && workloads::needs_action(loss, elapsed(&loss.since)));
    of_node
        .chain(of_pods)
        .chain(is_absent.then_some(true))
        .max()
}
