//! Holds the moves to a setting's other form that would lose a value.

use super::Steps;
use super::holds::Held;
use super::network::changed;
use super::step::Step;
use crate::record::codec;
use crate::record::slot::Store;
use crate::{Entry, ParsedPatch, forms};

/// Whether `step` gives the machine a new value from `patch`.
fn is_from(step: &Step, patch: &ParsedPatch) -> bool {
    let mut new = step.record.iter().filter(|new| !new.patch.is_empty());
    step.change.is_some()
        && !step.is_return
        && new.any(|new| {
            (codec::layers(&new.value, &new.patch).iter()).any(|l| l.patch == patch.name())
        })
}

/// The entries to hold. Talos accepts the changes of a move only together.
pub(super) fn holds<'e>(store: &Store<'_>, steps: &Steps<'e>) -> Vec<(&'e Entry, Held)> {
    let (context, config) = (store.context, store.config);
    let mut documents = steps.iter().filter(|(entry, _)| entry.is_document());
    if !documents.any(|(_, step)| step.change.is_some()) {
        return Vec::new();
    }
    let is_changing = |patch: &ParsedPatch| steps.iter().any(|(_, step)| is_from(step, patch));
    let (after, subject) = (changed(config, steps), (context.patches, context.machine));
    let Some((loss, movers)) = forms::loss([config, &after], subject, is_changing, context.seal)
    else {
        return Vec::new();
    };
    let moving = steps
        .iter()
        .filter(|(_, step)| movers.iter().any(|patch| is_from(step, patch)));
    moving
        .map(|(entry, _)| (*entry, Held::Move(loss.clone())))
        .collect()
}
