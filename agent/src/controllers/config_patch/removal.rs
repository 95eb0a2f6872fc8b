//! Reports the values that a patch has dropped, and that a machine still has.

use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason};
use ichor_api::config_patch::{PatchState, PatchedMachine};
use ichor_api::machine::ConfigurationEntry;
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::{Said, on_record, title};
use ichor_rules::deletion::list;
use kube::ResourceExt as _;

use crate::procedures::configure::refusal;

/// The length of `status.machines[].removing`.
const LISTED: usize = 20;

/// Adds the outstanding removals to `progress`, the state of the values that the patch still sets.
pub(super) fn add(
    progress: Option<PatchedMachine>,
    patch: &TalosConfigPatch,
    said: &Said,
    machine: &TalosMachine,
) -> Option<PatchedMachine> {
    if patch.metadata.namespace != machine.metadata.namespace
        || patch.spec.cluster_ref != machine.spec.cluster_ref
    {
        return progress;
    }
    let name = machine.name_any();
    let mut reported = patch.status.iter().flat_map(|status| &status.machines);
    let reported = reported.find(|m| m.name == name);
    // Once its removal is sent, an entry no longer names its patch.
    let is_outstanding = |own: &&ConfigurationEntry| {
        let is_reported = |m: &PatchedMachine| m.removing.contains(&title(&own.map, &own.key));
        said.has_dropped(own, machine)
            || (own.patch.is_empty() && reported.is_some_and(is_reported))
    };
    let outstanding = on_record(machine).iter().filter(is_outstanding);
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
        name,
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
) -> (PatchState, String, String) {
    let mut sent = outstanding.iter().filter(|own| own.patch.is_empty());
    if let Some((reason, message)) = sent.find_map(|own| refusal(own, machine)) {
        return (PatchState::Refused, reason.to_string(), message);
    }
    let waiting = format!("waiting to remove {}", list(titles));
    match machine.condition(CONFIG_APPLIED) {
        Some(c) if c.reason != ConfigurationReason::Applied.as_str() => (
            PatchState::Pending,
            c.reason.clone(),
            format!("{waiting}: {}", c.message),
        ),
        _ => (PatchState::Pending, String::new(), waiting),
    }
}
