//! Moves values between a machine and the patches with `spec.adopt`.
//!
//! An adopted value is not part of the entry's original, which has Talos' default in its place. When
//! the patch goes away, a successor inherits the adoption, or the value becomes part of the original.

use ichor_api::machine::{ConfigurationEntry, EntryState};
use serde_json::{Value, json};

use super::left_behind;
use super::ownership::Ownership;
use crate::entry::{Entry, MOVED, is_within, moved_into};
use crate::record::codec::{self, Layer};
use crate::record::owned_value;
use crate::record::slot::{Content, Slot};

/// The parts of an entry's recorded and wanted values.
struct Layers {
    recorded: Vec<Layer>,
    wanted: Vec<Layer>,
}

fn has(layers: &[Layer], patch: &str) -> bool {
    layers.iter().any(|layer| layer.patch == patch)
}

fn add(names: &mut Vec<String>, name: &String) {
    if !names.contains(name) {
        names.push(name.clone());
    }
}

/// Talos' generated value of the entry.
fn default(slot: Slot<'_>) -> Option<Value> {
    // Deleting a document also deletes its moved settings, whose defaults do not apply to the other form.
    let is_implied = slot.entry.is_container()
        && MOVED.iter().any(|(path, kind, _)| {
            is_within(&slot.entry.map, path)
                && slot.store.defaults().find(kind, "").is_none()
                && slot.store.deletes(&Entry::new(*kind, ""))
        });
    slot.store
        .defaults()
        .get(slot.entry)
        .filter(|_| !is_implied)
}

fn subtract<'l>(
    slot: Slot<'_>,
    original: &Content,
    layers: impl IntoIterator<Item = &'l Layer>,
) -> Content {
    let mut rest = slot.subtract(original, layers);
    if original.value.is_some() && moved_into(&slot.entry.map).next().is_some() {
        // The document also holds other entries.
        rest.value.get_or_insert_with(|| json!({}));
    }
    rest
}

/// `original` with Talos' defaults in place of the values of `layers`.
pub(super) fn without(slot: Slot<'_>, original: &Content, layers: &[Layer]) -> Content {
    let rest = subtract(slot, original, layers);
    slot.refill(&rest, default(slot).as_ref(), layers)
}

/// Whether the patch sets the entry, even if another patch overrides it.
fn names_entry(slot: Slot<'_>, patch: &str) -> bool {
    let mut entries = slot
        .store
        .patch(patch)
        .into_iter()
        .flat_map(|parsed| &parsed.entries);
    entries.any(|entries| entries.contains_key(slot.entry))
}

impl Ownership<'_> {
    /// Returns whether values have changed their owner, which is no reason to reorder a list.
    pub(super) fn update_adoption(
        &mut self,
        old: Option<&ConfigurationEntry>,
        wanted: Option<&(String, String)>,
    ) -> bool {
        let recorded = old.and_then(|old| Some(codec::layers(owned_value(old)?, &old.patch)));
        let layers = Layers {
            recorded: recorded.unwrap_or_default(),
            wanted: codec::wanted_layers(wanted),
        };
        let left = left_behind::layers(self.slot);
        // The last working value of a staged change is relative to the original.
        let may_adopt = self.is_known && old.is_none_or(|old| old.previous.is_none());
        let (unadopted, adopters) = (self.original.clone(), self.adopted_by.clone());
        if may_adopt {
            // Earlier releases recorded no defaults.
            self.add_defaults(&layers.recorded);
        }
        for Layer { patch, .. } in &layers.wanted {
            let is_new =
                !has(&layers.recorded, patch) && !has(&left, patch) && !adopters.contains(patch);
            if (is_new && !(adopters.is_empty() && left.is_empty()))
                || old.is_some_and(|old| old.successors.contains(patch))
            {
                add(&mut self.successors, patch);
            }
        }
        let mut heirs = self.successors.clone();
        heirs.retain(|name| self.slot.store.adopts(name));
        let mut inherited = old
            .map(|old| self.release(old, &layers, !heirs.is_empty()))
            .unwrap_or_default();
        let mut may_have_new_rank = false;
        if may_adopt {
            let released = self.original.clone();
            inherited.extend(self.reclaim(left, &layers, !heirs.is_empty()));
            // The record does not say where a patch that has left ranked among the others.
            may_have_new_rank = self.original != released && layers.wanted.len() > 1;
            self.adopt(&layers);
        }
        if !inherited.is_empty() {
            // A patch replaces one predecessor, and is then the equal of the other adopters.
            self.successors.retain(|name| !heirs.contains(name));
            for heir in &heirs {
                add(&mut self.adopted_by, heir);
            }
        }
        if may_have_new_rank {
            // The order of a list is then the former patch's, and not the machine's own.
            self.now = self.actual.clone();
            return false;
        }
        let is_edited = inherited
            .iter()
            .any(|old| layers.wanted.iter().all(|new| new.value != old.value));
        let has_own_order = self.now != self.actual;
        !is_edited && (self.original != unadopted || (self.adopted_by != adopters && has_own_order))
    }

    /// Hands adopted values back to the machine, unless a patch still manages them. Returns those
    /// that go to an heir instead.
    fn release(&mut self, old: &ConfigurationEntry, layers: &Layers, has_heir: bool) -> Vec<Layer> {
        let (slot, mut inherited) = (self.slot, Vec::new());
        for name in std::mem::take(&mut self.adopted_by) {
            let own: Vec<_> = layers
                .recorded
                .iter()
                .filter(|layer| layer.patch == name)
                .cloned()
                .collect();
            let is_set = has(&layers.wanted, &name);
            if own.is_empty() && !is_set && old.state == EntryState::Applied {
                continue;
            }
            if slot.store.adopts(&name) && (is_set || !names_entry(slot, &name)) {
                self.adopted_by.push(name);
            } else if has_heir && slot.store.patch(&name).is_none() {
                inherited.extend(own);
            } else if let Ok(kept) = slot.apply(&self.original, &own)
                && old.state == EntryState::Applied
                && self.has_arrived
            {
                self.original = kept;
                self.released.extend(own);
            } else {
                self.release_unverified(old, layers, &name);
            }
        }
        inherited
    }

    /// Keeps the last working value, because an edit that was never verified must not stay.
    fn release_unverified(&mut self, old: &ConfigurationEntry, layers: &Layers, name: &str) {
        let slot = self.slot;
        let is_complete = |content: &&Content| {
            content
                .get()
                .is_none_or(|value| slot.store.expanded(value).is_some())
        };
        let working = self
            .replaced
            .first()
            .filter(|_| self.is_known)
            .filter(is_complete)
            .unwrap_or(&self.actual);
        let others = layers
            .recorded
            .iter()
            .filter(|layer| !old.adopted_by.contains(&layer.patch));
        let kept = slot.subtract(working, others);
        let added = match (kept.get(), self.original.get()) {
            (Some(kept), Some(original)) => {
                slot.content(crate::merge::subtract(slot.ty, kept, original))
            }
            _ => kept.clone(),
        };
        if let Ok(Some(value)) = slot.close(&added) {
            self.released.push(Layer::new(name, &value));
        }
        self.original = kept;
    }

    /// Takes values that were left behind out of the original, for their own patch or for an heir.
    /// Returns those that go to an heir.
    fn reclaim(&mut self, left: Vec<Layer>, layers: &Layers, has_heir: bool) -> Vec<Layer> {
        let (slot, mut inherited) = (self.slot, Vec::new());
        for layer in left {
            let (adopts, names) = (
                slot.store.adopts(&layer.patch),
                names_entry(slot, &layer.patch),
            );
            let rest = without(slot, &self.original, std::slice::from_ref(&layer));
            let is_overridden = || {
                slot.apply(&rest, &layers.recorded) == slot.apply(&self.original, &layers.recorded)
            };
            if adopts && (has(&layers.wanted, &layer.patch) || (!names && is_overridden())) {
                add(&mut self.adopted_by, &layer.patch);
            } else if has_heir && !(adopts && names) {
                inherited.push(layer);
            } else {
                continue;
            }
            self.original = rest;
        }
        inherited
    }

    /// Removes from `original` what patches with `spec.adopt` also set.
    fn adopt(&mut self, layers: &Layers) {
        let (slot, unadopted) = (self.slot, self.original.clone());
        for layer in &layers.wanted {
            let patch = slot.store.patch(&layer.patch);
            if !patch
                .is_some_and(|parsed| parsed.patch.spec.adopt && parsed.sets(slot.entry, layer))
            {
                continue;
            }
            let is_new = !has(&layers.recorded, &layer.patch);
            let rest = subtract(slot, &self.original, [layer]);
            // A value that another patch adopted first is no longer part of the original.
            let shares = is_new
                && !self.adopted_by.is_empty()
                && slot.subtract(&self.actual, [layer]) != self.actual;
            if rest != self.original || shares {
                add(&mut self.adopted_by, &layer.patch);
            }
            // The patches of one import arrive one by one, but each finds its own values on the machine.
            if is_new && without(slot, &unadopted, std::slice::from_ref(layer)) != unadopted {
                self.successors.retain(|name| *name != layer.patch);
            }
            self.original = rest;
        }
        self.add_defaults(&layers.wanted);
    }

    /// Puts Talos' defaults below the adopted values. Deleting a default that is absent adopts its absence.
    fn add_defaults(&mut self, layers: &[Layer]) {
        let slot = self.slot;
        for layer in layers {
            let is_adopted = self.adopted_by.contains(&layer.patch)
                || (!slot.store.is_base
                    && slot.store.adopts(&layer.patch)
                    && slot.apply(&self.original, [layer]).as_ref() == Ok(&self.original));
            if is_adopted {
                let filled = slot.refill(&self.original, default(slot).as_ref(), [layer]);
                if filled != self.original {
                    add(&mut self.adopted_by, &layer.patch);
                }
                self.original = filled;
            }
        }
    }
}
