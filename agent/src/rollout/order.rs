//! Orders machines so that a change that breaks the first one does not reach a second.

use std::collections::BTreeSet;

use ichor_api::conditions::{ConfigurationReason as Reason, JOINING, NODE_READY};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::{
    Change, Effect, Entry, ParsedPatch, RecordIndex, is_newer, is_of, on_record as entries, risk,
};
use kube::ResourceExt as _;

use crate::engine::Blocked;
use crate::error::PassError;
use crate::procedures::configure::{Order, reported_reason, reports_held_change};
use crate::runtime::context::Context;
use crate::status::is_true;

/// How many workers receive a change at the same time once another machine runs with it.
const AT_ONCE: usize = 5;

/// Whether each of `values` is in effect on one of `machines`. `has` looks for a value among the
/// applied entries of one machine.
fn are_proven<'m, V>(
    mut values: Vec<V>,
    machines: impl Iterator<Item = &'m TalosMachine>,
    has: impl Fn(&RecordIndex<'_>, &V) -> bool,
) -> bool {
    for machine in machines.filter(|m| m.damage().is_none()) {
        if values.is_empty() {
            break;
        }
        let applied = entries(machine)
            .iter()
            .filter(|own| own.state == EntryState::Applied);
        let applied = RecordIndex::new(applied);
        values.retain(|value| !has(&applied, value));
    }
    values.is_empty()
}

/// Whether one of `machines` is healthy without `entry`. A removal leaves no entry, so only the record
/// of a recent change proves it.
fn is_removal_proven<'m>(
    entry: &Entry,
    mut machines: impl Iterator<Item = &'m TalosMachine>,
) -> bool {
    let title = entry.title();
    machines.any(|machine| {
        machine
            .recovery()
            .is_some_and(|record| record.losses.is_empty() && record.entries.contains(&title))
            && !entries(machine).iter().any(|own| is_of(own, entry))
    })
}

/// Whether the machine has a Ready Node and no loss. On any other machine, a change may be the repair.
fn is_intact(machine: &TalosMachine) -> bool {
    machine.damage().is_none() && is_true(machine, NODE_READY)
}

pub(super) struct CanaryFirst;

#[async_trait::async_trait]
impl Order for CanaryFirst {
    fn ahead<'m>(
        &self,
        machine: &TalosMachine,
        changes: &[Change],
        patches: &[ParsedPatch],
        others: &[&'m TalosMachine],
    ) -> Option<&'m TalosMachine> {
        let own = entries(machine);
        // Two control planes never change at the same time, even with different entries.
        let begins = machine.is_control_plane() && !own.iter().any(ConfigurationEntry::is_open);
        let others = others.iter().copied().filter(|other| {
            !other.is_being_deleted()
                && other.condition(JOINING).is_none()
                && other.metadata.uid != machine.metadata.uid
        });
        let own_open = RecordIndex::new(own.iter().filter(|own| own.is_open()));
        let changed: BTreeSet<_> = changes
            .iter()
            .map(|(entry, _)| (&entry.map, &entry.key))
            .collect();
        let is_changed = |theirs: &ConfigurationEntry| match theirs.version {
            Some(_) => changed.contains(&(&theirs.map, &theirs.key)),
            None => changes.iter().any(|(entry, _)| is_of(theirs, entry)),
        };
        let is_open = |other: &TalosMachine| {
            entries(other).iter().any(|theirs| {
                theirs.is_open()
                    && ((begins && other.is_control_plane()) || is_changed(theirs))
                    // If both have the entry, they are repaired in the order of their names.
                    && (other.metadata.name < machine.metadata.name
                        || own_open.matching(theirs).is_empty())
            })
        };
        let are_known = || {
            let values = changes
                .iter()
                .filter_map(|(entry, value)| Some((entry, value.as_ref()?)));
            are_proven(
                values.collect(),
                others.clone(),
                |applied, (entry, value)| applied.of(entry).any(|theirs| theirs.value == **value),
            ) && changes.iter().all(|(entry, value)| {
                value.is_some() || !is_intact(machine) || is_removal_proven(entry, others.clone())
            })
        };
        let refuses = |other: &&TalosMachine| {
            let shares = || {
                let all = ichor_machine_config::wanted(patches, other);
                changes.iter().any(|(entry, _)| all.contains_key(entry))
            };
            // A failed trial blocks only the values that were tried.
            let has_tried = || {
                entries(other)
                    .iter()
                    .any(|own| own.state == EntryState::Failed)
            };
            reported_reason(other) == Some(Reason::Refused)
                && !has_tried()
                && !reports_held_change(other)
                && !is_newer(entries(other))
                && shares()
        };
        // The gates cover only the changes that restart something.
        let is_damaged = |other: &&TalosMachine| {
            let Some(record) = other.damage().filter(|record| !record.skipped) else {
                return false;
            };
            // A health check can keep failing until every machine with the damaging value is repaired.
            let is_repair = |entry: &Entry| {
                other.blocking_loss().is_none()
                    && record
                        .shared_with(&entry.title())
                        .is_some_and(|names| names.contains(&machine.name_any()))
            };
            is_intact(machine)
                && is_true(other, NODE_READY)
                && changes.iter().any(|(entry, _)| {
                    risk(&entry.map, &entry.key, None).class.effect() == Effect::Live
                        && record.entries.contains(&entry.title())
                        && !is_repair(entry)
                })
        };
        let open: Vec<&TalosMachine> = others.clone().filter(|other| is_open(other)).collect();
        let ill = open
            .iter()
            .find(|other| reported_reason(other) == Some(Reason::NotWell));
        let several = !open.is_empty() && !machine.is_control_plane() && are_known();
        let most = if several { AT_ONCE } else { 1 };
        let full = open.get(most - 1);
        ill.or(full).copied().or_else(|| {
            others
                .clone()
                .find(|other| refuses(other) || is_damaged(other))
        })
    }

    fn is_canary(
        &self,
        machine: &TalosMachine,
        entries: &[&ConfigurationEntry],
        all: &[&TalosMachine],
    ) -> bool {
        let others = all
            .iter()
            .copied()
            .filter(|m| m.metadata.uid != machine.metadata.uid);
        let (removed, set): (Vec<&ConfigurationEntry>, Vec<_>) = entries
            .iter()
            .partition(|own| own.patch.is_empty() && is_intact(machine));
        removed
            .iter()
            .any(|own| !is_removal_proven(&Entry::of(own), others.clone()))
            || !are_proven(set, others, |applied, entry| {
                applied
                    .matching(entry)
                    .iter()
                    .any(|theirs| theirs.value == entry.value)
            })
    }

    async fn holds_restart(
        &self,
        ctx: &Context,
        cluster: &TalosCluster,
        machine: &TalosMachine,
        all: &[&TalosMachine],
        is_undo: bool,
    ) -> Option<Blocked> {
        super::restarts::check(ctx, cluster, machine, all, is_undo)
            .await
            .err()
    }

    fn stages_first(&self, ctx: &Context, cluster: &TalosCluster, machine: &TalosMachine) -> bool {
        super::boot_changes::awaits_staging(ctx, machine)
            && super::gates::schedule(cluster, crate::runtime::time::now()).is_err()
    }

    async fn request_revert(
        &self,
        ctx: &Context,
        machine: &TalosMachine,
        boot_id: &str,
    ) -> Result<(), PassError> {
        super::boot_changes::request_revert(ctx, machine, boot_id).await
    }
}
