//! Separates the part of an entry that patches own from the part that belongs to the machine.

use ichor_api::machine::{ConfigurationEntry, EntryState};
use serde_json::json;

use crate::config::{self, Config};
use crate::entry::moved_into;
use crate::merge::{self, Rules};
use crate::record::codec::{self, KeyError, Layer};
use crate::record::owned_value;
use crate::record::slot::{Content, Slot};
use crate::risk;

/// The values of one entry.
pub(super) struct Ownership<'s> {
    pub slot: Slot<'s>,
    /// The value in the configuration.
    pub actual: Content,
    /// `actual`, with list items in the recorded order if only their order differs.
    pub now: Content,
    /// The value without any patch.
    pub original: Content,
    /// The value with the wanted patches.
    pub target: Content,
    /// The values that changes in progress replace, oldest first.
    pub replaced: Vec<Content>,
    /// Whether the machine has what the record asks for.
    pub has_arrived: bool,
    /// Whether the record explains the machine's value.
    pub is_known: bool,
    pub adopted_by: Vec<String>,
    /// Whether a patch that no longer reaches the machine leaves its adopted value behind.
    pub is_released: bool,
}

impl<'s> Ownership<'s> {
    pub fn resolve(
        slot: Slot<'s>,
        old: Option<&ConfigurationEntry>,
        wanted: Option<&(String, String)>,
        config: &Config,
    ) -> Result<Self, KeyError> {
        let actual = slot.read(config);
        let mut this = Self {
            slot,
            now: actual.clone(),
            original: actual.clone(),
            target: actual.clone(),
            actual,
            replaced: Vec::new(),
            has_arrived: false,
            is_known: true,
            adopted_by: Vec::new(),
            is_released: false,
        };
        let value = wanted.map(|(value, _)| value.as_str());
        let layers = wanted
            .map(|(value, patch)| codec::layers(value, patch))
            .unwrap_or_default();
        let recorded = old
            .and_then(|old| Some(codec::layers(owned_value(old)?, &old.patch)))
            .unwrap_or_default();
        if let Some(old) = old {
            this.compare(old, value)?;
        }
        let (unadopted, adopters) = (this.original.clone(), this.adopted_by.clone());
        if let Some(old) = old {
            this.release(old, &recorded, &layers);
        }
        // The last working value of a staged change is relative to the original.
        if this.is_known && old.is_none_or(|old| old.previous.is_none()) {
            this.adopt(&recorded, &layers);
        }
        // Without its image, a component would fall back to Talos' default version. Only an image
        // that is not verified yet is reverted with its patch.
        let is_verified = old.is_none_or(|old| old.state == EntryState::Applied);
        // A document that patches created may have replaced the older form, which has its own image.
        let was_created =
            slot.entry.is_document() && unadopted.value.is_none() && adopters.is_empty();
        this.original = if is_verified && !was_created {
            this.with_image(&this.original)
        } else {
            this.with_current_image(&this.original)
        };
        this.target = this.merged(value)?;
        // A change of ownership alone must not reorder a list.
        if (this.original != unadopted || this.adopted_by != adopters)
            && this.target.has_items_of(&this.actual)
        {
            this.now = this.target.clone();
        }
        Ok(this)
    }

    pub fn is_reached(&self) -> bool {
        self.now == self.target || self.actual == self.target
    }

    /// The machine's value if patches set `value`, or nothing.
    pub fn merged(&self, value: Option<&str>) -> Result<Content, KeyError> {
        let merged = self.slot.merged(&self.original, value)?;
        if self.slot.rules == Rules::Legacy
            && value.is_some()
            && self.slot.same_lines(&merged, &self.actual)
        {
            return Ok(self.actual.clone());
        }
        Ok(if merged.value.is_some() {
            self.with_current_image(&merged)
        } else {
            merged
        })
    }

    /// Whether the entry still depends on the merge rules of the first record format.
    pub fn needs_legacy_merge(&self, value: &str) -> bool {
        let current = Slot {
            rules: Rules::Talos,
            ..self.slot
        };
        self.slot.rules == Rules::Legacy
            && current.merged(&self.original, Some(value)) != self.merged(Some(value))
    }

    /// While Kubernetes upgrades own the images, patches neither set nor restore one.
    fn with_current_image(&self, content: &Content) -> Content {
        if self.slot.store.context.manages_kubernetes {
            self.with_image(content)
        } else {
            content.clone()
        }
    }

    /// `content` with the component image that the machine has.
    fn with_image(&self, content: &Content) -> Content {
        let steps = risk::image_steps(self.slot.entry);
        let (Some(steps), Some(actual)) = (steps, self.actual.get()) else {
            return content.clone();
        };
        let mut value = content.value.clone();
        // Talos reads an empty image as none.
        if let Some(image) = config::at(actual, steps).filter(|image| *image != "") {
            config::insert(value.get_or_insert_default(), steps, image.clone());
        }
        self.slot.content(value)
    }

    /// Compares the machine with the record. Edits to paths that no patch names move into `original`.
    fn compare(&mut self, old: &ConfigurationEntry, wanted: Option<&str>) -> Result<(), KeyError> {
        let slot = self.slot;
        self.adopted_by.clone_from(&old.adopted_by);
        self.original = self.with_current_image(&slot.original(old, &self.actual)?);
        self.replaced = old
            .replaces
            .iter()
            .flat_map(|text| slot.open(Some(text)))
            .collect();
        // The change did not arrive, or another tool wrote from the active configuration.
        let is_lost = old.is_on_its_way()
            && (self.actual == self.original || self.replaced.contains(&self.actual));
        if !is_lost && !self.rebase(&old.value) {
            let has_failed = old.state == EntryState::Failed;
            if has_failed && self.rebase_failed(&old.value) {
                return Ok(());
            }
            if let Some(wanted) = wanted {
                self.rebase(wanted);
            }
        }
        let has = |value| self.merged(value).is_ok_and(|merged| merged == self.now);
        let (has_arrived, has_value) = (has(owned_value(old)), has(Some(&old.value)));
        self.has_arrived = has_arrived;
        // If the machine booted with the change, any other value was written since.
        self.is_known = if crate::boot::is_verifying(old) {
            has_arrived
        } else {
            has_value || is_lost
        };
        Ok(())
    }

    /// The original with the edits that turned `expected` into the actual value.
    fn rebased(&self, expected: &Content) -> Content {
        // Ichor owns all of a named document that it created, because a remainder would be invalid.
        if self.original.value.is_none() && self.slot.ty.is("named") {
            return self.original.clone();
        }
        self.slot.content(merge::rebase(
            self.slot.ty,
            self.original.get(),
            expected.get(),
            self.actual.get(),
        ))
    }

    /// Returns whether the machine has everything that `value` sets.
    fn rebase(&mut self, value: &str) -> bool {
        let Ok(expected) = self.merged(Some(value)) else {
            return false;
        };
        if expected == self.actual {
            return true;
        }
        let original = self.rebased(&expected);
        match self.slot.merged(&original, Some(value)) {
            Ok(merged) if merged.has_items_of(&self.actual) => {
                (self.original, self.now) = (original, merged);
                true
            }
            _ => false,
        }
    }

    /// Keeps a failed change failed if only paths that it does not touch were edited since.
    fn rebase_failed(&mut self, value: &str) -> bool {
        let (Some(reverted), Ok(failed)) = (self.replaced.last(), self.merged(Some(value))) else {
            return false;
        };
        let ours = [
            self.slot.differing(&self.original, &failed),
            self.slot.differing(&self.original, reverted),
        ]
        .concat();
        let original = self.rebased(reverted);
        if self
            .slot
            .differing(reverted, &self.actual)
            .iter()
            .any(|path| ours.contains(path))
            || self.original.value.is_none()
        {
            return false;
        }
        (self.original, self.replaced) = (original, vec![self.actual.clone()]);
        true
    }

    /// Hands adopted values back to the machine, unless their patch still manages them.
    fn release(&mut self, old: &ConfigurationEntry, recorded: &[Layer], wanted: &[Layer]) {
        let slot = self.slot;
        for name in std::mem::take(&mut self.adopted_by) {
            let is_own = |layer: &&Layer| layer.patch == name;
            let (was_set, is_set) = (
                recorded.iter().any(|layer| is_own(&layer)),
                wanted.iter().any(|layer| is_own(&layer)),
            );
            if !was_set && !is_set && old.state == EntryState::Applied {
                continue;
            }
            let patch = slot.store.patch(&name);
            let is_overridden = !is_set
                && patch
                    .iter()
                    .flat_map(|said| &said.entries)
                    .any(|entries| entries.contains_key(slot.entry));
            if patch.is_some_and(|said| said.patch.spec.adopt) && !is_overridden {
                self.adopted_by.push(name);
                continue;
            }
            self.is_released |= patch.is_none();
            let kept = slot.apply(&self.original, recorded.iter().filter(is_own));
            self.original = match kept {
                Ok(kept) if old.state == EntryState::Applied && self.has_arrived => kept,
                _ => {
                    // An edit that was never verified does not stay.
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
                    let others = recorded
                        .iter()
                        .filter(|layer| !old.adopted_by.contains(&layer.patch));
                    slot.subtract(working, others)
                }
            };
        }
    }

    /// Removes from `original` what patches with `spec.adopt` also set.
    fn adopt(&mut self, recorded: &[Layer], wanted: &[Layer]) {
        let slot = self.slot;
        for layer in wanted {
            if !slot
                .store
                .patch(&layer.patch)
                .is_some_and(|said| said.patch.spec.adopt && said.sets(slot.entry, layer))
            {
                continue;
            }
            let mut rest = slot.subtract(&self.original, [layer]);
            if self.original.value.is_some() && moved_into(&slot.entry.map).next().is_some() {
                // The document also holds other entries.
                rest.value.get_or_insert_with(|| json!({}));
            }
            // A value that another patch adopted first is no longer part of the original.
            let shares = !self.adopted_by.is_empty()
                && !recorded.iter().any(|old| old.patch == layer.patch)
                && slot.subtract(&self.actual, [layer]) != self.actual;
            if (rest != self.original || shares) && !self.adopted_by.contains(&layer.patch) {
                self.adopted_by.push(layer.patch.clone());
            }
            self.original = rest;
        }
    }
}
