//! Attributes each loss to the changes that are its possible causes. They may have ended since.

use std::collections::BTreeMap;

use ichor_api::TalosMachine;
use ichor_api::history::ChangeRecord;
use ichor_api::history::ChangeType::{
    KubernetesUpgrade, Patch, PatchDeletion, Reboot, Rollback, TalosUpgrade,
};

use super::{Log, bound, has_reached, set_cause};
use crate::age::seconds_between;
use crate::suspects::Suspects;
use crate::{State, Subject, findings};

/// The start of a patch is recorded up to this many seconds late.
const LATENCY: i64 = 15;

impl<'g> Log<'_, 'g> {
    /// The keys of `patches` are the names of the existing patches.
    pub(super) fn damage(
        &mut self,
        machine: &'g TalosMachine,
        patches: &BTreeMap<String, String>,
    ) -> Option<()> {
        let (loss, record) = findings::damage(machine).zip(machine.unaccepted_recovery())?;
        let (since, cause) = (loss.wait.since.as_ref()?, self.cause(&loss));
        let is_lasting = self.has_lasted(since);
        // A running operation hides the losses of an ordinary restart.
        let is_reported = self.findings.iter().any(|found| {
            (found.is_root() || matches!(found.subject, Subject::Damaged(_)))
                && found.name == loss.name
        });
        let suspects = Suspects::of(machine, self.group, |name| patches.contains_key(name));
        // An edit after the loss is an attempt to fix it.
        let last_edit = |name: &&str| {
            let mut edits = self
                .changes
                .iter()
                .filter(|c| c.type_ == Patch && c.name == *name);
            let earlier = edits
                .clone()
                .rfind(|c| seconds_between(since, c.started_at.0) <= LATENCY);
            Some(earlier.or(edits.next())?.id.clone())
        };
        let edits: Vec<_> = suspects.patches.iter().filter_map(last_edit).collect();
        let began = since.min(&record.changed_at);
        let was_running = |change: &ChangeRecord, latency| {
            has_reached(change, &cause.machine)
                && seconds_between(began, change.started_at.0) <= latency
                && change
                    .finished_at
                    .iter()
                    .all(|end| *end >= record.changed_at)
        };
        let is_undone = |change: &&ChangeRecord| {
            let mut all = self.changes.iter();
            all.any(|undo| {
                undo.undoes.as_ref() == Some(&change.name)
                    || undo.reverts.as_ref() == Some(&change.id)
            })
        };
        let undone: Vec<_> = self
            .changes
            .iter()
            .filter(is_undone)
            .map(|c| c.id.clone())
            .collect();
        for change in self.changes.iter_mut() {
            let is_suspect = match change.type_ {
                Patch if edits.contains(&change.id) && suspects.is_undoing => {
                    change.cause.take_if(|old| old.reason == cause.reason);
                    false
                }
                Patch if edits.contains(&change.id) => true,
                Patch | PatchDeletion => {
                    suspects.removed.is_some()
                        && !suspects.is_undoing
                        && was_running(change, LATENCY)
                }
                TalosUpgrade | KubernetesUpgrade | Rollback | Reboot => was_running(change, 0),
                _ => false,
            };
            let present = self.present.get(&change.id);
            let is_explained = present.is_some_and(|(state, wait, _)| {
                *state == State::NeedsAction && wait.iter().any(|c| c.reason != cause.reason)
            });
            let is_replaced = change.cause.as_ref().is_none_or(|old| {
                change.result.is_none()
                    && !is_explained
                    && (old.machine.is_empty() || old.reason != cause.reason)
            });
            // A quick undo ends the loss before it has lasted.
            if is_suspect && (is_lasting || undone.contains(&change.id)) && is_replaced {
                set_cause(change, cause.clone());
                bound(change);
            }
            if is_suspect && is_reported && !is_explained {
                let state = match present {
                    _ if loss.needs_action(self.group) => State::NeedsAction,
                    Some((state, ..)) => *state,
                    None => change.result.map_or(State::Waiting, |_| State::Done),
                };
                let present = (state, Some(cause.clone()), Some(loss.clone()));
                self.present.insert(change.id.clone(), present);
            }
        }
        Some(())
    }
}
