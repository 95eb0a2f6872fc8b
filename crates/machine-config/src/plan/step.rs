//! Decides the next state of one entry.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use ichor_api::config_record::LeftBehind;
use ichor_api::machine::EntryState::{Applied, Conflict, Failed, Sending, Staged, TakenBack};
use ichor_api::machine::{ConfigurationEntry, PreviousValue};
use serde_json::Value;

use super::holds::{self, Held};
use super::loaded::read_at_start;
use super::node::{self, NodeChanges};
use super::ownership::Ownership;
use super::{files, left_behind, unknown};
use crate::data::volume_id;
use crate::network::mtu;
use crate::record::codec::{self, ABSENT, KeyError};
use crate::record::slot::{Content, Store};
use crate::record::{Record, applied, is_secret};
use crate::risk::{self, Class, Effect};
use crate::schema::LEGACY;
use crate::{Entry, Wanted, boot, retries};

pub(super) struct Planner<'p> {
    pub store: &'p Store<'p>,
    pub recorded: &'p Record<'p>,
    pub wanted: &'p Wanted,
    /// The current boot ID. `None` for a machine that has not joined yet.
    pub boot: Option<&'p str>,
    /// Whether failed entries are tried again.
    retries: bool,
    /// Whether any patch has `spec.adopt`.
    adopts: bool,
    /// The entries that wait for a new file. Computed when the first change is found.
    awaiting_file: OnceCell<BTreeSet<Entry>>,
}

/// Changes of one batch are sent together. Restarts come after other live changes, because a paused
/// rollout holds only the restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Batch {
    pub effect: Effect,
    restarts: bool,
}

impl Batch {
    pub const LIVE: Self = Self {
        effect: Effect::Live,
        restarts: false,
    };
}

#[derive(Default)]
pub(super) struct Step {
    pub record: Option<ConfigurationEntry>,
    /// The value to write. `None` inside removes the entry.
    pub change: Option<(Batch, Option<Value>)>,
    /// Whether the change returns to the last working value.
    pub is_return: bool,
    /// Whether the change is applied at once, and is complete only after a boot.
    pub awaits_boot: bool,
    /// For a change of links, the value without any patch.
    pub original: Option<Value>,
    /// Whether the machine lacks a value that is recorded as sent.
    pub is_missing: bool,
    pub released: Vec<LeftBehind>,
    pub node: NodeChanges,
}

impl Step {
    /// A step that leaves the machine as it is.
    pub fn keeping(record: Option<ConfigurationEntry>) -> Self {
        Self {
            record,
            ..Self::default()
        }
    }
}

impl<'p> Planner<'p> {
    pub fn new(
        store: &'p Store<'p>,
        recorded: &'p Record<'p>,
        wanted: &'p Wanted,
        boot: Option<&'p str>,
    ) -> Self {
        Self {
            store,
            recorded,
            wanted,
            boot,
            retries: retries(wanted, recorded.values().copied()),
            adopts: store.patches.iter().any(|said| said.patch.spec.adopt),
            awaiting_file: OnceCell::new(),
        }
    }

    pub fn step(
        &self,
        entry: &Entry,
        old: Option<&ConfigurationEntry>,
        wanted: Option<&(String, String)>,
    ) -> Result<Step, Held> {
        if node::is_agent_label(self, entry, old, wanted) {
            return node::label_step(self, entry, old, wanted);
        }
        if let Some(record) = old
            .zip(wanted)
            .and_then(|(old, wanted)| self.unchanged(entry, old, wanted))
        {
            return Ok(Step::keeping(Some(record)));
        }
        if old.is_some_and(|old| {
            old.version.is_none() || (is_secret(old) && self.store.context.seal.is_none())
        }) {
            return Err(Held::NoKey);
        }
        let mut slot = self.store.slot(entry, old);
        slot.is_secret |= wanted.is_some_and(|(value, _)| codec::is_sealed(value));
        let is_original_lost =
            old.is_some_and(|old| slot.open(old.before.as_deref()) == Err(KeyError::Lost));
        if is_original_lost && wanted.is_none() {
            return Err(Held::Lost);
        }
        let mut ownership = Ownership::resolve(slot, old, wanted)?;
        let mut new = match wanted {
            Some((value, patch)) => applied(entry, value, patch),
            None => applied(entry, old.map_or("", |old| &old.value), ""),
        };
        new.unknown = unknown::names(self.store.context, &new);
        new.canary = wanted.is_some()
            && old.is_some_and(|old| unknown::is_unproven(self.store.context.machine, old));
        let mut step = Step {
            is_missing: old.is_some_and(|old| old.is_open() || old.state == TakenBack)
                && !ownership.has_arrived,
            released: left_behind::released(&ownership, wanted.map(|(value, _)| value.as_str())),
            node: node::changes(self, &ownership, old),
            ..Step::default()
        };
        // An unmount is never staged, because the volume could be in use at the next boot.
        let unmounts =
            ownership.target.value.is_none() && volume_id(&entry.map, &entry.key).is_some();
        let mut previous = old.and_then(|old| old.previous.clone().filter(|_| !unmounts));
        let is_revert = previous.as_ref().is_some_and(|previous| {
            ownership
                .merged(previous.value.as_deref())
                .is_ok_and(|running| running == ownership.target)
        });
        if let Some(previous) = previous.as_mut().filter(|_| is_revert) {
            (previous.value, previous.patch) =
                (wanted.map(|(value, _)| value.clone()), new.patch.clone());
        }
        // Canceling a staged change needs no boot. It is applied live, because a live change may
        // have copied the staged value to the active configuration.
        let mut at_boot = previous
            .as_ref()
            .is_some_and(|previous| previous.superseded || !is_revert);
        let was = old.map(|old| old.state);
        let mut replaced = ownership.replaced.clone();

        new.state = if ownership.is_reached() {
            let has_booted = old.is_some_and(boot::is_verifying) && ownership.has_arrived;
            // If a patch was changed to the value that somebody else set, that value is restored later.
            if was == Some(Conflict)
                && !entry.is_merged()
                && old.is_some_and(|old| old.value != new.value)
            {
                ownership.original = ownership.actual.clone();
            }
            new.preexisting = old.is_none_or(|old| old.preexisting || !ownership.is_known);
            match (at_boot && !has_booted, wanted) {
                (true, Some(_)) => Staged,
                (true, None) => TakenBack,
                (false, Some(_)) => Applied,
                (false, None) => return Ok(step),
            }
        } else if !ownership.is_known {
            if wanted.is_none() {
                return Ok(step);
            }
            new.found = slot.close(&ownership.actual)?;
            Conflict
        } else if was == Some(Failed) && !self.retries {
            if self.awaits_file(entry) {
                return Err(Held::NeedsFile);
            }
            Failed
        } else {
            let paths = slot.differing(&ownership.actual, &ownership.target);
            // Returning to the last working value needs no consent.
            step.is_return = is_revert || ownership.replaced.first() == Some(&ownership.target);
            if !step.is_return {
                holds::check(self, &ownership, &paths)?;
            }
            if mtu::is_part(&entry.map) {
                step.original = ownership.original.get().cloned();
            }
            let (actual, target) = (ownership.actual.get(), ownership.target.get());
            let is_unknown = crate::unknown::differ(entry, actual, target);
            if is_unknown {
                new.canary = unknown::needs_proof(self, &new);
            }
            let risk =
                risk::of_paths(&paths, self.store.context.talos_version).with_unknown(is_unknown);
            step.awaits_boot =
                risk.awaits_boot && read_at_start(entry, actual) != read_at_start(entry, target);
            let needs_boot = risk.class == Class::Reboot
                || self.reloads_module(&ownership, old)
                || (ownership.target.value.is_some()
                    && super::data::changes_keys(self.store.context, entry, &paths));
            if previous.is_none() && needs_boot {
                let patch = old.map_or(&new.patch, |old| &old.patch);
                let known = old.map(|old| old.value.as_str());
                previous =
                    Some(slot.previous(&ownership.original, &ownership.now, known, patch)?);
                at_boot = true;
            }
            let effect = match old {
                _ if at_boot => Effect::AtBoot,
                _ if previous.is_some() => Effect::Live,
                _ if files::is_being_replaced(self, entry) => Effect::Tried,
                Some(old)
                    if wanted.is_none() && is_safe_to_restore(&ownership, old, risk.class) =>
                {
                    Effect::Live
                }
                _ => risk.class.effect(),
            };
            let restarts = effect == Effect::Live
                && (risk.restarts || crate::risk(&entry.map, &entry.key, None).restarts);
            let value = ownership
                .target
                .get()
                .map(|value| self.store.expanded(value).ok_or(Held::Lost))
                .transpose()?;
            step.change = Some((Batch { effect, restarts }, value));
            if !old.is_some_and(ConfigurationEntry::is_on_its_way) {
                replaced.clear();
            }
            let is_implied = ownership.actual.value.is_none()
                && ownership.original.value.is_none()
                && !entry.is_merged();
            if !is_implied && !replaced.contains(&ownership.actual) {
                replaced.push(ownership.actual.clone());
            }
            if wanted.is_some() { Sending } else { TakenBack }
        };

        let is_settled = new.state == Applied
            || (new.state == Conflict && old.is_none_or(|old| old.boot_id.is_none()));
        if is_settled {
            (previous, replaced) = (None, Vec::new());
        }
        self.complete(&mut new, &ownership, previous, &replaced)?;
        if let Some(old) = old.filter(|_| is_original_lost) {
            // The key may still be restored.
            (new.before, new.saved) = (old.before.clone(), old.saved.clone());
        }
        step.record = Some(new);
        Ok(step)
    }

    pub fn awaits_file(&self, entry: &Entry) -> bool {
        let waiting = self.awaiting_file.get_or_init(|| files::waiting(self));
        waiting.contains(entry)
    }

    /// The record of an entry that stays as it is. The common case needs no decoding: a string that the
    /// machine has as recorded.
    fn unchanged(
        &self,
        entry: &Entry,
        old: &ConfigurationEntry,
        (value, patch): &(String, String),
    ) -> Option<ConfigurationEntry> {
        if (&old.value, &old.patch) == (value, patch)
            && unknown::is_learned(self.store.context, old)
        {
            return Some(old.clone());
        }
        let adopts = self.adopts && self.store.adopts(patch);
        let is_unchanged = matches!(old.state, Applied | Sending)
            && (&old.value, &old.patch) == (value, patch)
            && old.previous.is_none()
            && old.successors.is_empty()
            && if adopts {
                old.before.is_none()
            } else {
                old.adopted_by.is_empty()
            }
            && old.adopted_by.iter().all(|name| name == patch)
            && codec::overrides(entry, value)
            && self.store.config.values(entry).next()?.as_str() == Some(value);
        is_unchanged.then(|| ConfigurationEntry {
            state: Applied,
            replaces: Vec::new(),
            ..old.clone()
        })
    }

    /// Records what is needed to undo the entry.
    fn complete(
        &self,
        new: &mut ConfigurationEntry,
        ownership: &Ownership<'_>,
        previous: Option<PreviousValue>,
        replaced: &[Content],
    ) -> Result<(), KeyError> {
        let running = previous
            .as_ref()
            .and_then(|previous| ownership.merged(previous.value.as_deref()).ok());
        let needed: Vec<_> = running.iter().chain([&ownership.original]).collect();
        let slot = ownership.slot;
        new.saved = slot.save(&needed, &[&ownership.actual, &ownership.target])?;
        new.before = slot.close(&ownership.original)?;
        for content in replaced {
            let text = slot.close(content)?;
            new.replaces.push(text.unwrap_or_else(|| ABSENT.to_owned()));
        }
        new.boot_id = previous.as_ref().and(self.boot).map(str::to_owned);
        new.previous = previous;
        new.adopted_by.clone_from(&ownership.adopted_by);
        new.successors.clone_from(&ownership.successors);
        new.legacy_merge = ownership.needs_legacy_merge(&new.value);
        Ok(())
    }

    /// Talos loads a new kernel module immediately, but never reloads or unloads one.
    fn reloads_module(&self, ownership: &Ownership<'_>, old: Option<&ConfigurationEntry>) -> bool {
        let entry = ownership.slot.entry;
        if !risk::covers(risk::table::KERNEL_MODULES, &entry.map) {
            return false;
        }
        // A module that was never healthy is no value to revert to.
        if old.is_some_and(|old| {
            old.is_open()
                && (old.state == TakenBack
                    || *ownership.replaced.first().unwrap_or(&ownership.original)
                        == ownership.target)
        }) {
            return false;
        }
        let items = |value: Option<&Value>| {
            value
                .map(|value| value.get("modules").unwrap_or(value))
                .and_then(Value::as_array)
                .cloned()
                .unwrap_or_default()
        };
        let listed = items(self.store.config.field(LEGACY, "machine.kernel.modules"));
        let is_loaded = |name: &str| {
            self.store.config.find("KernelModuleConfig", name).is_some()
                || listed.iter().any(|item| item["name"] == name)
        };
        if entry.is_document() {
            return is_loaded(&entry.key);
        }
        let (now, target) = (items(ownership.now.get()), items(ownership.target.get()));
        let (kept, added): (Vec<_>, Vec<_>) =
            target.into_iter().partition(|item| now.contains(item));
        kept != now
            || added
                .iter()
                .filter_map(|item| item["name"].as_str())
                .any(is_loaded)
    }
}

/// Whether the former value is restored without a trial. Services were healthy with it, but the
/// network may have changed since, unless the machine had that value a moment ago.
fn is_safe_to_restore(ownership: &Ownership<'_>, old: &ConfigurationEntry, class: Class) -> bool {
    match old.state {
        // The plan that recorded this state has decided so. A trial is recorded as Tried.
        TakenBack => true,
        _ if !ownership.adopted_by.is_empty() => false,
        Sending
            if ownership
                .replaced
                .iter()
                .all(|had| *had == ownership.original) =>
        {
            true
        }
        _ => class == Class::Service,
    }
}
