//! Computes the next configuration for a machine, and the record to write before sending it.

mod adoption;
mod data;
mod files;
mod holds;
mod left_behind;
mod loaded;
mod moves;
mod network;
mod node;
mod order;
mod ownership;
mod step;
mod trial;
mod unknown;

use std::collections::BTreeMap;
use std::fmt;

use ichor_api::TalosMachine;
use ichor_api::config_record::{HeldChange, HeldReason, LeftBehind, LoadedValue};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use itertools::Itertools as _;
use serde_json::Value;

use self::holds::Held;
pub use self::node::{NodeChanges, Taint, expected_hold};
pub use self::order::ORDERED_KINDS;
use self::step::{Planner, Step};
pub use self::trial::{is_in_between, without_staged};
pub use self::unknown::is_unproven;
use crate::config::Config;
use crate::forms::{Component, SCHEDULING, carry_images};
use crate::network::Surroundings;
use crate::network::firewall::Closure;
use crate::record::codec::{self, ABSENT};
use crate::record::migrate::migrate;
use crate::record::regroup::regroup;
use crate::record::slot::Store;
use crate::record::{Record, is_newer, read_record};
use crate::wanted::{current, is_still_wanted, withhold};
use crate::{Effect, Entry, ParsedPatch, Seal, Wanted, boot, compare};

/// The most that a record may hold, in bytes. etcd limits an object to 1.5 MiB.
const RECORD_LIMIT: usize = 768 << 10;

/// The facts about a machine and its cluster that a plan depends on.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// All patches.
    pub patches: &'a [ParsedPatch],
    /// The machine.
    pub machine: &'a TalosMachine,
    /// The Talos version that the machine runs.
    pub talos_version: Option<&'a str>,
    /// Without the key, entries that need encryption are left as they are.
    pub seal: Option<&'a dyn Seal>,
    /// Whether `spec.kubernetes.version` is set, so that upgrades own the component images.
    pub manages_kubernetes: bool,
    /// The configurations of the machines that a joining machine [inherits](crate::inherit) values
    /// from. They supply the long strings, which records hold only as hashes.
    pub peer_configurations: &'a [String],
    /// The machines whose addresses and host names this machine must not get.
    pub others: &'a [&'a TalosMachine],
    /// Without these facts, as in a join, no firewall or MTU change is held.
    pub surroundings: Option<&'a Surroundings>,
    /// Without these facts, as in a join, no change of a volume is held.
    pub data: Option<&'a crate::data::Data>,
}

impl<'a> Context<'a> {
    /// A context with the Talos version from the machine's status, and without a key.
    pub fn new(patches: &'a [ParsedPatch], machine: &'a TalosMachine) -> Self {
        let talos_version = machine.talos_version();
        Self {
            patches,
            machine,
            talos_version,
            seal: None,
            manages_kubernetes: false,
            peer_configurations: &[],
            others: &[],
            surroundings: None,
            data: None,
        }
    }
}

/// Why nothing can be sent to a machine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The configuration cannot be parsed.
    #[error("the machine configuration is not valid YAML")]
    Invalid,
    /// The machine has a `SideroLinkConfig`.
    #[error(
        "patches are not applied because Omni manages the machine. Change the configuration in Omni"
    )]
    Omni,
    /// The record has an unknown format.
    #[error(
        "patches are not applied because a newer release of Ichor wrote status.configuration. Upgrade the agent"
    )]
    NewerRecord,
    /// Encrypted entries must be combined or split, but cannot be decrypted.
    #[error(
        "patches are not applied because status.configuration cannot be decrypted. Check the Secret ichor-records in the agent's namespace"
    )]
    Encrypted,
    /// The named entry cannot be edited on its own.
    #[error(
        "cannot set {0} without changing other settings, usually because the machine configuration has a YAML anchor or alias at that path. Replace it with plain values: talosctl edit machineconfig"
    )]
    Unwritable(String),
}

/// The next configuration of a machine, and its record.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The record, to be written before anything is sent.
    pub entries: Vec<ConfigurationEntry>,
    /// The configuration to send, if any. It contains the cluster's keys.
    pub text: Option<String>,
    /// When the configuration takes effect.
    pub effect: Effect,
    /// Whether a trial is running. The machine receives nothing else until it ends.
    pub trial: Trial,
    /// Whether the machine has everything that is recorded as sent.
    pub arrived: bool,
    /// The changes that the machine does not receive.
    pub held: Vec<HeldChange>,
    /// The adopted entries that stay in place although their patch no longer reaches the machine.
    pub released: Vec<Entry>,
    /// The next `status.leftBehind`, to be written before the record.
    pub left_behind: Vec<LeftBehind>,
    /// What the recorded entries require of a worker's Node.
    pub node: NodeChanges,
    /// The services that the changes may close to other machines.
    pub closures: Vec<Closure>,
    /// The entries that take full effect only at a boot, without the changes in `text`.
    pub awaiting_boot: Vec<LoadedValue>,
    /// The changes in `text` that join those entries.
    pub newly_awaiting_boot: Vec<LoadedValue>,
}

impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plan")
            .field("entries", &self.entries)
            .field("sends", &self.text.as_ref().map(|_| self.effect))
            .field("trial", &self.trial)
            .field("held", &self.held)
            .finish_non_exhaustive()
    }
}

impl Plan {
    fn recording(context: &Context<'_>, entries: Vec<ConfigurationEntry>) -> Self {
        Self {
            entries,
            left_behind: crate::remembered(context.machine).to_vec(),
            awaiting_boot: loaded::recorded(context),
            ..Self::default()
        }
    }

    /// Keeps the unverified entries of `recorded` open. A plan marks every entry that has arrived
    /// as applied, which is only true if the machine passes its health check first.
    pub fn keep_unverified(&mut self, recorded: &[ConfigurationEntry]) {
        let mut positions = BTreeMap::new();
        for (position, new) in self.entries.iter().enumerate().rev() {
            positions.insert((&new.map, &new.key), position);
        }
        let open: Vec<_> = recorded
            .iter()
            .filter(|old| old.is_open())
            .map(|old| (old, positions.get(&(&old.map, &old.key)).copied()))
            .collect();
        for (old, position) in open {
            match position.and_then(|position| self.entries.get_mut(position)) {
                Some(new) if new.state == EntryState::Applied => {
                    new.state = EntryState::Sending;
                    new.replaces.clone_from(&old.replaces);
                    if boot::is_verifying(old) {
                        new.saved.clone_from(&old.saved);
                    }
                    new.previous = old.previous.clone().filter(|_| boot::is_verifying(old));
                }
                None if old.patch.is_empty() && old.state != EntryState::Tried => {
                    self.entries.push(old.clone());
                }
                _ => {}
            }
        }
    }
}

/// The state of a machine's trial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Trial {
    /// No trial is running.
    #[default]
    None,
    /// A trial is running, and the plan makes it permanent.
    Runs,
    /// The patches have changed since the trial started, and the plan ends it.
    Over,
}

/// Plans for a machine that runs with `active`, boots with `text` and has the boot ID `boot`.
pub fn plan(
    context: &Context<'_>,
    recorded: &[ConfigurationEntry],
    wanted: &Wanted,
    active: &str,
    text: &str,
    boot: &str,
) -> Result<Plan, PlanError> {
    let config = managed(recorded, text)?;
    if let Some(entries) = boot::observe(context, recorded, text, boot) {
        return Ok(Plan::recording(context, entries));
    }
    let store = Store::new(context, &config, recorded);
    if let Some(plan) = trial::conclude(&store, recorded, wanted, active, text)? {
        return Ok(plan);
    }
    let regrouped = regroup(&store, recorded, wanted).map_err(|_| PlanError::Encrypted)?;
    let record = read_record(&regrouped);
    let (mut steps, mut held) = decide(&store, &record, wanted, Some(boot));
    node::keep_earlier_holds(&store, &mut held);
    join_replacements(&mut steps);
    let first = steps
        .iter()
        .filter_map(|(_, step)| Some(step.change.as_ref()?.0))
        .min();
    let effect = first.map_or(Effect::Live, |batch| batch.effect);
    let released = steps.iter().flat_map(|(_, step)| step.released.clone());
    let mut plan = Plan {
        left_behind: left_behind::update(&store, &record, released.collect()),
        effect,
        held,
        closures: network::closures(context, &config, &steps),
        arrived: true,
        awaiting_boot: loaded::outdated(context, &config),
        ..Plan::recording(context, Vec::with_capacity(steps.len()))
    };
    let mut changes = Vec::new();
    let keeps_failures = effect == Effect::Live && postpones_retry(&steps, &record, wanted);
    for (entry, mut step) in steps {
        plan.arrived &= !step.is_missing;
        let failure = unsent_failure(&record, entry, &step);
        plan.node.add(step.node);
        if keeps_failures && let Some(old) = failure {
            plan.entries.push(old.clone());
            continue;
        }
        match (step.change, &mut step.record) {
            (Some((batch, value)), Some(new)) if Some(batch) == first => {
                if effect == Effect::Tried {
                    new.state = EntryState::Tried;
                }
                let mut known = plan.awaiting_boot.iter();
                if step.awaits_boot && !known.any(|old| Entry::new(&old.map, &old.key) == *entry) {
                    plan.newly_awaiting_boot
                        .push(loaded::of(context, &config, entry));
                }
                changes.push((entry.clone(), value));
            }
            // A postponed change is not recorded as sent. The exceptions are boot-time changes,
            // which the canary rule must see, and retries, which must not stay failed.
            (Some((batch, _)), Some(new)) if batch.effect != Effect::AtBoot => {
                let old = record.get(entry).copied();
                if new.patch.is_empty() || old.is_none_or(|old| old.state != EntryState::Failed) {
                    plan.entries.extend(old.cloned());
                    continue;
                }
            }
            (_, Some(old)) if old.version.is_none() => {
                let unmigrated = recorded.iter().filter(|old| crate::is_of(old, entry));
                plan.entries.extend(unmigrated.cloned());
                continue;
            }
            _ => {}
        }
        if step.released.iter().any(|left| !left.masked) {
            plan.released.push(entry.clone());
        }
        plan.entries.extend(step.record);
    }
    if !changes.is_empty() {
        order::sort_changes(&store, &mut changes);
        if effect != Effect::AtBoot {
            let mut running = trial::staged(context, &regrouped, active)?;
            running.retain(|(entry, _)| changes.iter().all(|(changed, _)| changed != entry));
            changes.extend(running);
        }
        let order = order::on_running_machine(&store, &record, &changes);
        plan.text = Some(order::arrange(write(&config, text, changes)?, &order)?);
    }
    Ok(plan)
}

/// The record of an entry whose trial failed, unless a live change replaces it.
fn unsent_failure<'r>(
    record: &Record<'r>,
    entry: &Entry,
    step: &Step,
) -> Option<&'r ConfigurationEntry> {
    let is_live = matches!(&step.change, Some((batch, _)) if batch.effect == Effect::Live);
    record
        .get(entry)
        .copied()
        .filter(|old| old.state == EntryState::Failed && !is_live)
}

/// Whether a corrected trial is repeated after the live changes. Its record must stay until then,
/// because only the difference from that record makes the next plan repeat the whole trial.
fn postpones_retry(steps: &Steps<'_>, record: &Record<'_>, wanted: &Wanted) -> bool {
    let mut failed = steps
        .iter()
        .filter_map(|(entry, step)| Some((unsent_failure(record, entry, step)?, step)));
    crate::wanted::retries(wanted, failed.clone().map(|(old, _)| old))
        && failed.any(
            |(_, step)| matches!(&step.change, Some((batch, _)) if batch.effect == Effect::Tried),
        )
}

/// Applies changes of every class at once, for the first configuration of a joining machine.
pub fn merge_all(
    context: &Context<'_>,
    recorded: &[ConfigurationEntry],
    wanted: &Wanted,
    text: &str,
) -> Result<Plan, PlanError> {
    let config = managed(recorded, text)?;
    let mut store = Store::new(context, &config, recorded);
    store.is_base = true;
    let recorded = migrate(&store, recorded);
    let recorded = regroup(&store, &recorded, wanted).map_err(|_| PlanError::Encrypted)?;
    let record = read_record(&recorded);
    let (steps, held) = decide(&store, &record, wanted, None);
    let mut plan = Plan {
        held,
        ..Plan::recording(context, Vec::new())
    };
    let mut changes = Vec::new();
    for (entry, step) in steps {
        changes.extend(step.change.map(|(_, value)| (entry.clone(), value)));
        if let Some(mut new) = step.record.filter(|new| !new.patch.is_empty()) {
            // Before Talos 1.14, a worker registers without its taints. The agent adds those of open entries.
            let stays_open =
                entry.map == "machine.nodeTaints" && !context.machine.is_control_plane();
            if matches!(new.state, EntryState::Sending | EntryState::Staged) && !stays_open {
                (new.state, new.replaces, new.previous) = (EntryState::Applied, Vec::new(), None);
            }
            plan.entries.push(new);
        }
    }
    if !changes.is_empty() {
        order::sort_changes(&store, &mut changes);
        let order = order::on_base(&store, &changes);
        plan.text = Some(order::arrange(write(&config, text, changes)?, &order)?);
    }
    Ok(plan)
}

fn parse(text: &str) -> Result<Config, PlanError> {
    Config::parse(text).ok_or(PlanError::Invalid)
}

/// Parses the configuration of a machine that this release may change.
fn managed(recorded: &[ConfigurationEntry], text: &str) -> Result<Config, PlanError> {
    if is_newer(recorded) {
        return Err(PlanError::NewerRecord);
    }
    Some(parse(text)?)
        .filter(|config| config.find("SideroLinkConfig", "").is_none())
        .ok_or(PlanError::Omni)
}

type Steps<'e> = Vec<(&'e Entry, Step)>;

/// Decides every entry. One whose change is held continues with its recorded value.
fn decide<'e>(
    store: &Store<'_>,
    recorded: &'e Record<'_>,
    wanted: &'e Wanted,
    boot: Option<&str>,
) -> (Steps<'e>, Vec<HeldChange>) {
    let entries: Vec<&Entry> = recorded.keys().merge(wanted.keys()).dedup().collect();
    let run = |wanted: &Wanted| {
        let planner = Planner::new(store, recorded, wanted, boot);
        let left = crate::remembered(store.context.machine)
            .iter()
            .map(|left| left.value.len());
        let mut room =
            RECORD_LIMIT.saturating_sub(recorded.values().copied().map(size).chain(left).sum());
        let (mut steps, mut held) = (Vec::with_capacity(entries.len()), Vec::new());
        // All three are sorted, which saves two lookups for each entry.
        let (mut olds, mut news) = (recorded.iter().peekable(), wanted.iter().peekable());
        for &entry in &entries {
            let old = olds.next_if(|(key, _)| *key == entry).map(|(_, old)| *old);
            let new = news.next_if(|(key, _)| *key == entry).map(|(_, new)| new);
            let step = planner.step(entry, old, new).and_then(|step| {
                let growth = step
                    .record
                    .as_ref()
                    .map_or(0, size)
                    .saturating_sub(old.map_or(0, size));
                if new.is_some() {
                    room = room.checked_sub(growth).ok_or(Held::TooLarge)?;
                }
                Ok(step)
            });
            let step = step.unwrap_or_else(|why| {
                if old.is_none_or(|old| old.is_on_its_way() || !is_still_wanted(wanted, entry, old))
                {
                    held.push(held_change(entry, old, new, &why));
                }
                Step::keeping(old.cloned())
            });
            steps.push((entry, step));
        }
        (steps, held)
    };
    let (steps, mut held) = run(wanted);
    let checks = [network::holds, data::holds, network::identity_holds];
    let mut of_groups = Vec::from(checks.map(|holds| holds(store, &steps)));
    // A joining machine gets only the moves that its peers run with.
    of_groups.extend(boot.map(|_| moves::holds(store, &steps)));
    let risk_data: Vec<_> = of_groups[1].iter().map(|(entry, _)| *entry).collect();
    let unbootable = data::unbootable(store, &steps);
    for (entry, why) in of_groups.iter().flatten().chain(&unbootable) {
        let is_new = !has_entry(&held, entry);
        let old = recorded.get(*entry).copied();
        held.extend(is_new.then(|| held_change(entry, old, wanted.get(*entry), why)));
    }
    if held.is_empty() {
        return (steps, held);
    }
    // Half of a move would leave a component without its settings.
    for (entry, step) in &steps {
        let component = Component::of(entry).filter(|own| own.is_moved_by(wanted));
        let cause = held.iter().find(|change| {
            component.is_some() && Component::of(&Entry::new(&change.map, &change.key)) == component
        });
        let is_held = has_entry(&held, entry);
        if let Some(cause) = cause.filter(|_| step.change.is_some() && !is_held) {
            let why = Held::SameMove(crate::title(&cause.map, &cause.key), cause.reason);
            let old = recorded.get(*entry).copied();
            held.push(held_change(entry, old, wanted.get(*entry), &why));
        }
    }
    let planner = Planner::new(store, recorded, wanted, boot);
    let mut rest = wanted.clone();
    for change in &held {
        let entry = Entry::new(&change.map, &change.key);
        withhold(&mut rest, &entry, recorded, current);
        if let Some(old) = recorded.get(&entry)
            && (old.state, change.reason) == (EntryState::Failed, HeldReason::NeedsFile)
            && let Ok(running) = files::before_trial(&planner, &entry, old)
        {
            rest.remove(&entry);
            rest.extend(running.map(|value| (entry, value)));
        }
    }
    for (entry, _) in unbootable {
        withhold(&mut rest, entry, recorded, crate::boot::last_working);
    }
    let mut steps = run(&rest).0;
    // A change whose call was lost is already recorded, and must not be sent again.
    for (entry, step) in &mut steps {
        if step.change.is_some() && risk_data.contains(entry) {
            *step = Step::keeping(recorded.get(*entry).copied().cloned());
        }
    }
    (steps, held)
}

fn has_entry(held: &[HeldChange], entry: &Entry) -> bool {
    held.iter()
        .any(|change| change.map == entry.map && change.key == entry.key)
}

fn held_change(
    entry: &Entry,
    old: Option<&ConfigurationEntry>,
    new: Option<&(String, String)>,
    why: &Held,
) -> HeldChange {
    let patch = new.map(|(_, patch)| patch).or(old.map(|old| &old.patch));
    HeldChange {
        map: entry.map.clone(),
        key: entry.key.clone(),
        value: new.map(|(value, _)| value.clone()),
        patch: patch.cloned().unwrap_or_default(),
        reason: why.reason(),
        message: why.message(entry),
        generation: match why {
            Held::SinceUpgrade(generation) => Some(*generation),
            _ => None,
        },
    }
}

fn size(own: &ConfigurationEntry) -> usize {
    let values = own
        .saved
        .iter()
        .chain(&own.replaces)
        .chain(&own.before)
        .chain(&own.found);
    own.key.len() + own.value.len() + values.map(String::len).sum::<usize>()
}

/// A patch that deletes a document or section often sets the same thing in its other form, and Talos
/// rejects a configuration with both. Such a patch's changes are therefore sent together.
fn join_replacements(steps: &mut Steps<'_>) {
    let mut patches = BTreeMap::<&str, (bool, Vec<_>)>::new();
    for (entry, step) in steps {
        if let (Some((batch, _)), Some(new)) = (&mut step.change, &step.record)
            && new.previous.is_none()
        {
            let (deletes, batches) = patches.entry(&new.patch).or_default();
            *deletes |= (entry.is_merged() || SCHEDULING.contains(&entry.map.as_str()))
                && codec::layers(&new.value, "")
                    .iter()
                    .any(|layer| layer.value == ABSENT);
            batches.push(batch);
        }
    }
    for (deletes, batches) in patches.into_values() {
        if deletes && let Some(last) = batches.iter().map(|batch| **batch).max() {
            for batch in batches {
                *batch = last;
            }
        }
    }
}

/// Applies `changes` to `text`, from which `config` was parsed.
fn write(
    config: &Config,
    text: &str,
    changes: Vec<(Entry, Option<Value>)>,
) -> Result<String, PlanError> {
    let Some((first, _)) = changes.first() else {
        return Ok(text.to_owned());
    };
    let mut new = config.clone();
    for (entry, value) in &changes {
        new.set(entry, value.clone());
    }
    for (entry, value) in &changes {
        // A damaged record must not reach the machine, and a value that does not read back would be
        // sent again and again.
        let is_valid = value.as_ref().is_none_or(|value| entry.ty().fits(value))
            && crate::risk::refusal(&entry.path(), entry.is_container()).is_none();
        if !is_valid || !compare::same(entry.ty(), new.get(entry).as_ref(), value.as_ref()) {
            return Err(PlanError::Unwritable(entry.title()));
        }
    }
    carry_images(config, &mut new);
    new.write(config, text)
        .ok_or_else(|| PlanError::Unwritable(first.title()))
}
