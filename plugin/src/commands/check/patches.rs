//! Predicts the effect of the changed patches with the planner of `config plan`.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::cluster::Reboots;
use ichor_api::target::MachineTarget;
use ichor_api::upgrade::Component;
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::{ParsedPatch, assumed_record, wanted};
use ichor_manifests::{Key, Severity};
use itertools::Itertools as _;

use super::forecast::{Cluster, Forecast};
use super::{assumed, upgrade};
use crate::actions::predict::add_changes;
use crate::client::resources::name_of;
use crate::view::check::Effect;
use crate::view::config::plan::{Action, Change, Patch, Report};

/// One patch in both revisions.
struct Pair<'r> {
    key: &'r Key,
    old: Option<ParsedPatch>,
    /// A deleted patch targets no machine.
    new: ParsedPatch,
    is_edited: bool,
}

/// What one patch does to all machines.
#[derive(Default)]
struct Outcome {
    refusals: BTreeSet<String>,
    warnings: BTreeSet<String>,
    /// The machines and the settings with each effect.
    effects: BTreeMap<Effect, (BTreeSet<String>, BTreeSet<String>)>,
    notes: BTreeSet<String>,
    /// The settings that the agent would withhold.
    held: BTreeSet<String>,
}

pub fn add(forecast: &mut Forecast<'_>, cluster: &Cluster<'_>) {
    let pairs = pairs(forecast, cluster);
    // An unknown version has the stricter rules of the oldest one.
    let talos = cluster
        .old
        .into_iter()
        .chain([cluster.new])
        .map(|own| upgrade::version(own, Component::Talos))
        .min()
        .flatten();
    let members = cluster.machines.iter().map(|both| {
        let pin = assumed::earlier_pin(cluster, *both);
        assumed::member(both.1, pin.as_ref().or(talos.as_ref()))
    });
    let members: Vec<_> = members.collect();
    // Machines with the same role and the same patches in both revisions have the same result.
    let mut classes = BTreeMap::<_, Vec<usize>>::new();
    for (position, (old, new)) in cluster.machines.iter().enumerate() {
        let reached = |pair: &Pair<'_>| {
            let both = pair.old.as_ref().zip(*old);
            both.is_some_and(|(parsed, old)| parsed.patch.spec.target.includes(old))
        };
        let reaches = |pair: &Pair<'_>| pair.new.patch.spec.target.includes(new);
        let before: BTreeSet<_> = pairs.iter().positions(reached).collect();
        let after: BTreeSet<_> = pairs.iter().positions(reaches).collect();
        // A machine that joins boots with its patches.
        let is_joining = old.is_none() && new.spec.join.is_some() && cluster.old.is_some();
        classes
            .entry((new.is_control_plane(), before, after, is_joining))
            .or_default()
            .push(position);
    }
    let reboots = cluster
        .new
        .spec
        .configuration
        .as_ref()
        .map(|own| own.reboots);
    let mut outcomes = BTreeMap::<usize, Outcome>::new();
    for ((_, before, after, is_joining), positions) in &classes {
        let (old, _) = cluster.machines[positions[0]];
        let name = |at: &usize| name_of(&members[*at].metadata).to_owned();
        let names: Vec<_> = positions.iter().map(name).collect();
        let first = &members[positions[0]];
        for (index, patch) in predict(&pairs, [before, after], old, first, &members) {
            let outcome = outcomes.entry(index).or_default();
            outcome.refusals.extend(patch.refusals);
            outcome.warnings.extend(patch.warnings);
            for change in patch.groups.into_iter().flat_map(|group| group.changes) {
                if change.action == Action::Held {
                    outcome.held.insert(change.path);
                } else if change.action.is_sent() && !is_joining {
                    let (machines, settings) =
                        outcome.effects.entry(effect(&change, reboots)).or_default();
                    machines.extend(names.iter().cloned());
                    let notes = change
                        .notes
                        .iter()
                        .map(|note| format!("{}: {note}", change.path));
                    outcome.notes.extend(notes);
                    settings.insert(change.path);
                }
            }
        }
    }
    for (index, pair) in pairs.iter().enumerate() {
        let is_new = pair.old.is_none() && pair.new.entries.is_ok();
        let is_idle = outcomes.get(&index).is_none_or(|own| {
            own.effects.is_empty() && own.warnings.is_empty() && own.refusals.is_empty()
        });
        if is_new && is_idle && forecast.predicts(cluster) && !members.is_empty() {
            let message = "the patch changes no running machine in the input. Its target matches none, or other patches set the same entries";
            forecast.find(Severity::Warning, pair.key, "/spec/target", message);
        }
    }
    for (index, outcome) in outcomes {
        report(forecast, cluster, &pairs[index], outcome);
    }
    if forecast.predicts(cluster) {
        for pair in pairs.iter().filter(|pair| pair.is_edited) {
            let was_unusable = pair.old.iter().any(|old| old.entries.is_err());
            let is_unusable = pair.new.entries.is_err() && pair.new.patch.spec.patch_from.is_none();
            if members.is_empty() || was_unusable || is_unusable {
                forecast.unknown(pair.key, "whether the change restarts or reboots machines, because the input lacks the machines or a readable patch");
            }
        }
    }
}

fn pairs<'r>(forecast: &Forecast<'r>, cluster: &Cluster<'r>) -> Vec<Pair<'r>> {
    let earlier = cluster
        .old
        .map(|_| cluster.patches(&forecast.review.before));
    let mut earlier: BTreeMap<_, _> = earlier.into_iter().flatten().collect();
    let parse = |patch: &TalosConfigPatch| ParsedPatch::new(patch.clone());
    let mut all = Vec::new();
    for (key, patch) in cluster.patches(&forecast.review.after) {
        let (old, new) = (earlier.remove(key), parse(patch));
        let is_edited = old.is_none_or(|old| old.spec != patch.spec);
        let old = old.map(|old| if is_edited { parse(old) } else { copy(&new) });
        all.push(Pair {
            key,
            old,
            new,
            is_edited,
        });
    }
    for (key, patch) in earlier {
        let old = parse(patch);
        let mut new = copy(&old);
        new.patch.spec.target = MachineTarget::default();
        all.push(Pair {
            key,
            old: Some(old),
            new,
            is_edited: true,
        });
    }
    all
}

fn copy(own: &ParsedPatch) -> ParsedPatch {
    ParsedPatch {
        patch: own.patch.clone(),
        entries: own.entries.clone(),
    }
}

/// The preview of each patch that changes for `new`. The sets hold the patches that reach it.
fn predict(
    pairs: &[Pair<'_>],
    [before, after]: [&BTreeSet<usize>; 2],
    old: Option<&TalosMachine>,
    new: &TalosMachine,
    members: &[TalosMachine],
) -> Vec<(usize, Patch)> {
    let differs =
        |index: &usize| pairs[*index].is_edited || before.contains(index) != after.contains(index);
    let (changed, kept): (Vec<usize>, Vec<usize>) = before.union(after).copied().partition(differs);
    if changed.is_empty() {
        return Vec::new();
    }
    let earlier: Vec<_> = before
        .iter()
        .filter_map(|index| pairs[*index].old.as_ref().map(copy))
        .collect();
    let mut machine = new.clone();
    if let Some(old) = old {
        machine.status.get_or_insert_default().configuration =
            assumed_record(&wanted(&earlier, old));
    }
    let all: Vec<_> = changed
        .iter()
        .chain(&kept)
        .map(|index| copy(&pairs[*index].new))
        .collect();
    let named = changed.iter().map(|index| Patch {
        name: pairs[*index].key.name.clone(),
        ..Patch::default()
    });
    let mut report = Report {
        patches: named.collect(),
        ..Report::default()
    };
    add_changes(&mut report, &all, &earlier, &machine, members);
    changed.into_iter().zip(report.patches).collect()
}

fn effect(change: &Change, reboots: Option<Reboots>) -> Effect {
    match (change.needs_reboot(), change.restarts) {
        (true, _) if reboots == Some(Reboots::Automatic) => Effect::Reboot,
        (true, _) => Effect::RebootRequired,
        (false, true) => Effect::Restart,
        (false, false) if change.is_tried() => Effect::Trial,
        (false, false) => Effect::None,
    }
}

fn report(forecast: &mut Forecast<'_>, cluster: &Cluster<'_>, pair: &Pair<'_>, outcome: Outcome) {
    let key = pair.key;
    for refusal in outcome.refusals {
        forecast.find(Severity::Refused, key, "/spec/patch", refusal);
    }
    for warning in outcome.warnings {
        forecast.find(Severity::Warning, key, "/spec/patch", warning);
    }
    if forecast.predicts(cluster) && !outcome.held.is_empty() {
        let description = "the agent withholds these settings, and reports the patch as Refused";
        forecast.step(key, description).settings = Vec::from_iter(outcome.held);
    }
    if !forecast.predicts(cluster) || outcome.effects.is_empty() {
        return;
    }
    if pair.old.is_none() && pair.new.patch.spec.adopt {
        return forecast.unknown(key, "whether the machines already have the values that the patch adopts. Other values can restart or reboot them. To compare: kubectl ichor config plan");
    }
    let description = match &pair.old {
        _ if !forecast.review.after.patches.contains_key(key) => {
            "delete the patch, and restore the earlier values"
        }
        None => "apply the patch",
        Some(_) if pair.is_edited => "apply the edit",
        Some(_) => "follow a change of the machines",
    };
    for (effect, (machines, settings)) in outcome.effects.into_iter().rev() {
        let step = forecast.step(key, description);
        step.effect = effect;
        (step.machines, step.settings) = (Vec::from_iter(machines), Vec::from_iter(settings));
    }
    for note in outcome.notes {
        forecast.find(Severity::Warning, key, "/spec/patch", note);
    }
    forecast.caveat(key, "the machines' own configuration. A machine that already has a value does not restart, and an adopted value stays. To check a patch against the cluster: kubectl ichor config plan");
}
