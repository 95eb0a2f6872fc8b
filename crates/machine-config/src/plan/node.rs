//! The labels and taints that a worker's kubelet may not set on its Node, so that the agent does.
//!
//! Talos updates a Node in one request, and one refused value blocks the others. A restricted label
//! is therefore only recorded. A taint is also sent to Talos, so that a new Node registers with it.
//!
//! A dropped label is removed only if the agent or Talos manages it. A dropped taint is removed, and an adopted taint
//! is not added to a Node that lacks it. On Talos 1.14, changing a taint restarts the kubelet.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::TalosMachine;
use ichor_api::config_record::{HeldChange, HeldReason};
use ichor_api::machine::ConfigurationEntry;
use ichor_api::machine::EntryState::{Sending, TakenBack};
use serde_json::Value;

use super::holds::Held;
use super::ownership::Ownership;
use super::step::{Batch, Planner, Step};
use crate::record::applied;
use crate::record::codec::{self, ABSENT};
use crate::record::slot::Store;
use crate::{Entry, checks, is_of, on_record};

/// A taint of a Node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Taint {
    /// The key.
    pub key: String,
    /// The value, which may be empty.
    pub value: String,
    /// The effect, such as `NoSchedule`.
    pub effect: String,
}

impl Taint {
    fn evicts(&self) -> bool {
        self.effect == "NoExecute"
    }
}

/// What the agent does to a worker's Node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeChanges {
    /// The labels to set or, without a value, to remove.
    pub labels: BTreeMap<String, Option<String>>,
    /// The taints to add.
    pub added_taints: Vec<Taint>,
    /// The taints to remove.
    pub removed_taints: Vec<Taint>,
    /// Whether the plan records a change to a label, which follows the rules of a rollout although
    /// nothing may be sent to Talos.
    pub begins: bool,
}

impl NodeChanges {
    /// Whether the Node need not be read.
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.added_taints.is_empty() && self.removed_taints.is_empty()
    }

    pub(super) fn add(&mut self, other: Self) {
        self.labels.extend(other.labels);
        self.added_taints.extend(other.added_taints);
        self.removed_taints.extend(other.removed_taints);
        self.begins |= other.begins;
    }
}

fn is_restricted(planner: &Planner<'_>, entry: &Entry) -> bool {
    entry.map == "machine.nodeLabels"
        && !planner.store.context.machine.is_control_plane()
        && !checks::kubelet_may_set(&entry.key)
}

/// Whether the agent sets the label. A deletion applies to the Talos configuration, and so does a
/// value that an earlier release found there.
pub(super) fn is_agent_label(
    planner: &Planner<'_>,
    entry: &Entry,
    old: Option<&ConfigurationEntry>,
    wanted: Option<&(String, String)>,
) -> bool {
    let value = wanted.map(|(value, _)| value).or(old.map(|old| &old.value));
    let was_found = |old: &ConfigurationEntry| old.preexisting || old.version.is_none();
    is_restricted(planner, entry)
        && value.is_some_and(|value| value != ABSENT)
        && !old.is_some_and(|old| was_found(old) && Some(&old.value) == value)
}

/// Decides the next state of a label that the agent sets. The Node changes one plan after the record.
pub(super) fn label_step(
    planner: &Planner<'_>,
    entry: &Entry,
    old: Option<&ConfigurationEntry>,
    wanted: Option<&(String, String)>,
) -> Result<Step, Held> {
    let (mut step, store) = (Step::default(), planner.store);
    if planner.boot.is_none() {
        return Ok(step);
    }
    check_earlier_hold(planner, entry)?;
    let adopters = old.map_or(&[][..], |old| &old.adopted_by);
    let slot = store.slot(entry, old);
    if let (Some(old), None) = (old, wanted)
        && adopters.iter().any(|name| store.patch(name).is_none())
    {
        let layer = codec::Layer::new(&old.patch, &old.value);
        let left = super::left_behind::item(slot, &layer, &slot.actual(), None);
        step.released.extend(left);
        return Ok(step);
    }
    let target = slot.merged(&slot.content(None), wanted.map(|(value, _)| value.as_str()))?;
    let actual = slot.actual();
    let mut new = match wanted {
        Some((value, patch)) => applied(entry, value, patch),
        None => applied(entry, old.map_or("", |old| &old.value), ""),
    };
    let is_recorded =
        old.is_some_and(|old| old.value == new.value && old.patch.is_empty() == wanted.is_none());
    let is_configured = actual.value.is_some() && actual == target;
    if is_configured && store.adopts(&new.patch) {
        new.adopted_by.push(new.patch.clone());
    }
    // Talos would keep trying to set its own value.
    let is_stale = actual.value.is_some() && !is_configured;
    step.change = is_stale.then_some((Batch::LIVE, None));
    if is_recorded && !is_stale {
        let value = target.get().and_then(Value::as_str).map(str::to_owned);
        step.node.labels.insert(entry.key.clone(), value);
        step.record = wanted.map(|_| new);
    } else {
        new.state = if wanted.is_some() { Sending } else { TakenBack };
        new.replaces = vec![ABSENT.to_owned()];
        step.node.begins = true;
        step.record = Some(new);
    }
    Ok(step)
}

/// The changes that the Node needs after the machine has received an entry.
pub(super) fn changes(
    planner: &Planner<'_>,
    own: &Ownership<'_>,
    old: Option<&ConfigurationEntry>,
) -> NodeChanges {
    let (entry, mut changes) = (own.slot.entry, NodeChanges::default());
    let Some(old) = old.filter(|_| own.has_arrived) else {
        return changes;
    };
    if is_restricted(planner, entry) && old.value == codec::ABSENT {
        changes.labels.insert(entry.key.clone(), None);
    }
    if old.is_open() && !planner.store.context.machine.is_control_plane() {
        let now = taints(entry, own.actual.get());
        for before in own.replaced.iter().map(|had| taints(entry, had.get())) {
            let added = now.difference(&before).filter(|taint| !taint.evicts());
            changes.added_taints.extend(added.cloned());
            changes
                .removed_taints
                .extend(before.difference(&now).cloned());
        }
    }
    changes
}

/// Checks a change to the taints of a running worker.
pub(super) fn check_taints(planner: &Planner<'_>, own: &Ownership<'_>) -> Result<(), Held> {
    let [now, target, original] = [&own.actual, &own.target, &own.original]
        .map(|content| taints(own.slot.entry, content.get()));
    if now == target || planner.boot.is_none() || planner.store.context.machine.is_control_plane() {
        return Ok(());
    }
    check_new_taints(&target, &(&now | &original))
}

/// `known` are the taints that the machine has, or had before any patch.
fn check_new_taints(target: &BTreeSet<Taint>, known: &BTreeSet<Taint>) -> Result<(), Held> {
    if target.difference(known).any(Taint::evicts) {
        return Err(Held::NoExecute);
    }
    Ok(())
}

/// Why a worker's labels or taints would be held with the wanted `value` of `entry`. Only the record
/// is known, so the result is wrong if the machine has these values from another source.
pub fn expected_hold(machine: &TalosMachine, entry: &Entry, value: &str) -> Option<String> {
    let is_new = machine.status.iter().any(|s| s.maintenance.is_some());
    if machine.is_control_plane() || is_new {
        return None;
    }
    let layers = codec::layers(value, "");
    let mut after_deletion = layers.iter().rev().take_while(|layer| layer.at.is_some());
    let sets_label_again = after_deletion.any(|layer| {
        let label = layer.entry(entry);
        label.map == "machine.nodeLabels"
            && layer.value != ABSENT
            && !checks::kubelet_may_set(&label.key)
    });
    if sets_label_again {
        return Some(Held::WorkerLabel.message(entry));
    }
    let taints_in = |value: &str| taints(entry, codec::merged(entry, None, Some(value)).as_ref());
    let recorded = on_record(machine).iter().filter(|own| is_of(own, entry));
    let known = recorded.flat_map(|own| own.before.iter().chain([&own.value]));
    let known = known.flat_map(|value| taints_in(value)).collect();
    let held = check_new_taints(&taints_in(value), &known).err()?;
    Some(held.message(entry))
}

/// Keeps a change held that the migration has marked, until the spec of its patch changes.
pub(super) fn check_earlier_hold(planner: &Planner<'_>, entry: &Entry) -> Result<(), Held> {
    let mut held = planner.store.context.machine.held_changes().iter();
    let Some(held) = held.find(|held| {
        (&held.map, &held.key, held.reason) == (&entry.map, &entry.key, HeldReason::Unsupported)
            && held.value.as_ref() == planner.wanted.get(entry).map(|(value, _)| value)
    }) else {
        return Ok(());
    };
    let patch = planner.store.patch(&held.patch);
    let generation = patch
        .and_then(|said| said.patch.metadata.generation)
        .unwrap_or_default();
    if held.generation == Some(generation) {
        return Err(Held::SinceUpgrade(generation));
    }
    Ok(())
}

/// Adds the marked changes whose patch cannot be read now, so that they outlast that.
pub(super) fn keep_earlier_holds(store: &Store<'_>, held: &mut Vec<HeldChange>) {
    let reported = store.context.machine.held_changes();
    for old in reported.iter().filter(|old| old.generation.is_some()) {
        let is_unreadable = store
            .patch(&old.patch)
            .is_some_and(|said| said.entries.is_err());
        if is_unreadable && !super::has_entry(held, &Entry::new(&old.map, &old.key)) {
            held.push(old.clone());
        }
    }
}

fn taints(entry: &Entry, value: Option<&Value>) -> BTreeSet<Taint> {
    let map = match entry.map.as_str() {
        "machine.nodeTaints" => value,
        "KubeNodeConfig" => value.and_then(|document| document.get("taints")),
        _ => None,
    };
    let all = map.and_then(Value::as_object).into_iter().flatten();
    all.filter_map(|(key, text)| {
        let text = text.as_str()?;
        let (value, effect) = text.split_once(':').unwrap_or(("", text));
        Some(Taint {
            key: key.clone(),
            value: value.to_owned(),
            effect: effect.to_owned(),
        })
    })
    .collect()
}
