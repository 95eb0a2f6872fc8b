//! Separates the part of an entry that patches own from the part that belongs to the machine.

use ichor_api::machine::{ConfigurationEntry, EntryState};
use serde_json::Value;

use crate::defaults::DISK_SELECTOR;
use crate::forms::{Component, Form, image_in};
use crate::merge::{self, Rules};
use crate::record::codec::{self, KeyError, Layer};
use crate::record::owned_value;
use crate::record::slot::{Content, Slot};
use crate::{config, on_record, risk};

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
    pub successors: Vec<String>,
    /// The adopted values that have just become part of `original`.
    pub released: Vec<Layer>,
    /// The component image that the entry has, or takes over from the component's other form.
    image: Option<Value>,
    /// Whether the entry exists only while patches set it, so that it keeps no image afterwards.
    is_created: bool,
    /// The recorded value, if it has been applied.
    applied: Option<String>,
    /// Other merge rules by which an earlier release may have applied that value.
    earlier_rules: Option<Rules>,
}

impl<'s> Ownership<'s> {
    pub fn resolve(
        slot: Slot<'s>,
        old: Option<&ConfigurationEntry>,
        wanted: Option<&(String, String)>,
    ) -> Result<Self, KeyError> {
        let actual = slot.actual();
        let is_created = is_alternative(slot)
            && old.map_or(actual.value.is_none(), |old| {
                old.before.is_none() && old.adopted_by.is_empty()
            });
        let applied = old.filter(|old| old.state == EntryState::Applied);
        let earlier_rules = if applied.is_some_and(|old| !old.unknown.is_empty()) {
            Some(Rules::Unknown)
        } else {
            (slot.entry.map.starts_with("machine.network")).then_some(Rules::EqualSelectors)
        };
        let mut this = Self {
            earlier_rules,
            image: image(slot, &actual, is_created),
            is_created,
            applied: applied.map(|old| old.value.clone()),
            slot,
            now: actual.clone(),
            original: actual.clone(),
            target: actual.clone(),
            actual,
            replaced: Vec::new(),
            has_arrived: false,
            is_known: true,
            adopted_by: Vec::new(),
            successors: Vec::new(),
            released: Vec::new(),
        };
        let value = wanted.map(|(value, _)| value.as_str());
        if let Some(old) = old {
            this.compare(old, value)?;
        }
        let keeps_order = this.update_adoption(old, wanted);
        this.keep_disk_selector();
        // Without its image, a component would fall back to Talos' default version. Only an image
        // that is not verified yet is reverted with its patch.
        let is_verified = old.is_none_or(|old| old.state == EntryState::Applied);
        this.original = if is_verified {
            this.with_image(&this.original)
        } else {
            this.with_current_image(&this.original)
        };
        this.target = this.merged(value)?;
        // A change of ownership alone must not reorder a list.
        if keeps_order && this.target.has_items_of(&this.actual) {
            this.now = this.target.clone();
        }
        Ok(this)
    }

    /// Talos rejects the document without a selector, and a derived base has none to return to.
    fn keep_disk_selector(&mut self) {
        let (kind, path) = DISK_SELECTOR;
        if self.slot.entry.map != kind {
            return;
        }
        let steps: Vec<_> = path.split('.').collect();
        if let Some(selector) = self.actual.get().and_then(|own| config::at(own, &steps))
            && let Some(original) = &mut self.original.value
            && config::at(original, &steps).is_none()
        {
            config::insert(original, &steps, selector.clone());
        }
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
        if merged != self.actual && self.has_earlier_result(value) {
            return Ok(self.actual.clone());
        }
        Ok(self.completed(merged, value))
    }

    /// Whether an earlier release has applied `value` by other rules. The machine keeps that result
    /// until the patches change.
    fn has_earlier_result(&self, value: Option<&str>) -> bool {
        let Some(rules) = self.earlier_rules else {
            return false;
        };
        value.is_some()
            && value == self.applied.as_deref()
            && Slot { rules, ..self.slot }
                .merged(&self.original, value)
                .is_ok_and(|merged| merged == self.actual)
    }

    /// `merged`, the result of the patches' `value`, with the image that it must have.
    fn completed(&self, merged: Content, value: Option<&str>) -> Content {
        let Some(content) = merged.get() else {
            return merged;
        };
        let needs_image = || {
            let layers = codec::layers_of(value);
            let deletes_image = |layer: &Layer| {
                merge::is_deletion(&codec::decode(self.slot.entry, &layer.value)["image"])
            };
            let is_replaced = layers.iter().any(|layer| layer.value == codec::ABSENT);
            (self.is_created || is_replaced) && !layers.iter().any(deletes_image)
        };
        if self.image.is_some()
            && content.is_object()
            && image_in(content).is_none()
            && needs_image()
        {
            self.with_image(&merged)
        } else {
            self.with_current_image(&merged)
        }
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
        let (Some(steps), Some(image)) = (risk::image_steps(self.slot.entry), &self.image) else {
            return content.clone();
        };
        if content.value.is_none() && (self.is_created || self.actual.value.is_none()) {
            return content.clone();
        }
        let mut value = content.value.clone();
        config::insert(value.get_or_insert_default(), steps, image.clone());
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
        let merged = self.slot.merged(&original, Some(value));
        match merged.map(|merged| self.completed(merged, Some(value))) {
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
        let ours = [&failed, reverted]
            .map(|content| self.slot.differing(&self.original, content))
            .concat();
        let edited = self.slot.differing(reverted, &self.actual);
        if edited.iter().any(|path| ours.contains(path)) || self.original.value.is_none() {
            return false;
        }
        let original = self.rebased(reverted);
        (self.original, self.replaced) = (original, vec![self.actual.clone()]);
        true
    }
}

/// Whether the entry is a document, or a section that stands in for a document that a patch deleted.
fn is_alternative(slot: Slot<'_>) -> bool {
    slot.entry.is_document()
        || Component::of_whole(slot.entry).is_some_and(|(own, _)| {
            let mut recorded = on_record(slot.store.context.machine).iter();
            recorded.any(|old| old.map == own.kind && old.before.is_some())
                || slot.store.deletes(&own.entry(Form::Document))
        })
}

fn image(slot: Slot<'_>, actual: &Content, is_created: bool) -> Option<Value> {
    let steps = risk::image_steps(slot.entry).filter(|_| !slot.entry.is_container())?;
    let image = match (actual.get(), Component::of_whole(slot.entry)) {
        // Talos reads an empty image as none.
        (Some(actual), _) => config::at(actual, steps).filter(|image| *image != ""),
        (None, Some((own, Form::Document)))
            if is_created && !slot.store.deletes(&own.entry(Form::Field)) =>
        {
            None
        }
        (None, whole) => whole?.0.image(slot.store.config),
    };
    image.cloned()
}
