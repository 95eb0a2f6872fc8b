//! Reports the values that a patch has dropped, and that a machine still has.

use std::collections::{BTreeSet, HashMap};

use ichor_api::TalosMachine;
use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason};
use ichor_api::config_patch::{PatchState, PatchedMachine};
use ichor_api::machine::ConfigurationEntry;
use ichor_api::reason::Reason;
use ichor_machine_config::{ParsedPatch, on_record, title};
use ichor_rules::deletion::list;
use kube::ResourceExt as _;

use crate::procedures::configure::refusal;

/// The length of `status.machines[].removing`.
const LISTED: usize = 20;

/// The positions in a machine's record at which each patch may have dropped a value.
#[derive(Default)]
pub(super) struct Candidates<'m> {
    by_patch: HashMap<&'m str, Vec<usize>>,
    /// The entries that may combine the values of several patches.
    merged: Vec<usize>,
    /// By title. Once its removal is sent, an entry no longer names its patch.
    sent: HashMap<String, Vec<usize>>,
}

impl<'m> Candidates<'m> {
    pub fn of(machine: &'m TalosMachine) -> Self {
        let mut this = Self::default();
        for (position, own) in on_record(machine).iter().enumerate() {
            let positions = if own.patch.is_empty() {
                this.sent.entry(title(&own.map, &own.key)).or_default()
            } else if own.value.starts_with('{') {
                &mut this.merged
            } else {
                this.by_patch.entry(&own.patch).or_default()
            };
            positions.push(position);
        }
        this
    }
}

/// Adds the outstanding removals to `progress`, the state of the values that the patch still sets.
/// `reported` is the machine's item in the stored status.
pub(super) fn add(
    progress: Option<PatchedMachine>,
    reported: Option<&PatchedMachine>,
    said: &ParsedPatch,
    machine: &TalosMachine,
    candidates: &Candidates<'_>,
) -> Option<PatchedMachine> {
    let patch = &said.patch;
    if patch.metadata.namespace != machine.metadata.namespace
        || patch.spec.cluster_ref != machine.spec.cluster_ref
    {
        return progress;
    }
    let recorded = on_record(machine);
    let own = candidates
        .by_patch
        .get(patch.metadata.name.as_deref().unwrap_or_default());
    let dropped = own.into_iter().flatten().chain(&candidates.merged);
    let dropped = dropped.filter(|&&position| said.has_dropped(&recorded[position], machine));
    let sent = reported.into_iter().flat_map(|reported| &reported.removing);
    let sent = sent
        .filter_map(|title| candidates.sent.get(title))
        .flatten();
    let positions: BTreeSet<usize> = dropped.chain(sent).copied().collect();
    let outstanding = positions.into_iter().map(|position| &recorded[position]);
    let outstanding: Vec<_> = outstanding.take(LISTED).collect();
    let removing: Vec<_> = outstanding
        .iter()
        .map(|own| title(&own.map, &own.key))
        .collect();
    let (state, reason, message) = match progress {
        _ if removing.is_empty() => return progress,
        Some(progress) if progress.state != PatchState::Applied => {
            (progress.state, progress.reason, progress.message)
        }
        _ => describe(&outstanding, &removing, machine),
    };
    Some(PatchedMachine {
        name: machine.name_any(),
        state,
        reason,
        message,
        removing,
        since: None,
    })
}

fn describe(
    outstanding: &[&ConfigurationEntry],
    titles: &[String],
    machine: &TalosMachine,
) -> (PatchState, Reason, String) {
    let mut sent = outstanding.iter().filter(|own| own.patch.is_empty());
    if let Some((reason, message)) = sent.find_map(|own| refusal(machine, own)) {
        return (PatchState::Refused, reason.into(), message);
    }
    let waiting = format!("waiting to remove {}", list(titles));
    match machine.condition(CONFIG_APPLIED) {
        Some(c) if c.reason != ConfigurationReason::Applied => (
            PatchState::Pending,
            c.reason,
            format!("{waiting}: {}", c.message),
        ),
        _ => (PatchState::Pending, Reason::Unset, waiting),
    }
}
