//! Findings about TalosConfigPatches.

use std::collections::BTreeSet;

use ichor_api::common::find_condition;
use ichor_api::conditions::{ConfigurationReason, PatchReason, READY};
use ichor_api::config_patch::{PatchState, PatchedMachine};
use ichor_api::{Condition, TalosConfigPatch, TalosMachine};
use ichor_machine_config::on_record;

use crate::objects::{name_of, namespace_of};
use crate::{Finding, Group, Subject};

/// The most machines that a patch's status lists. Those without the patch come first.
pub const LISTED: usize = 200;

/// The `Ready` condition, unless it describes an earlier generation of the patch.
pub fn readiness(patch: &TalosConfigPatch) -> Option<&Condition> {
    find_condition(&patch.status.as_ref()?.conditions, READY).filter(|ready| {
        ready.observed_generation.is_none()
            || ready.observed_generation >= patch.metadata.generation
    })
}

/// The machines in the status of the patch's current generation.
pub fn machines(patch: &TalosConfigPatch) -> &[PatchedMachine] {
    readiness(patch)
        .and(patch.status.as_ref())
        .map_or(&[], |status| &status.machines)
}

/// The condition that makes a patch a finding. No other patch affects the diagnosis.
pub fn problem(patch: &TalosConfigPatch) -> Option<&Condition> {
    use ichor_api::reason::Reason::{Conflict, NotActedOn, Refused, Unusable};
    readiness(patch)
        .filter(|ready| matches!(ready.reason, Unusable | NotActedOn | Refused | Conflict))
}

/// The patch's problem, unless `found` reports a machine that has refused the patch. In `Observe`
/// mode, a machine reports only that mode.
pub fn blocked<'a>(
    patch: &'a TalosConfigPatch,
    found: &[Finding<'_>],
    group: &Group<'_>,
) -> Option<Finding<'a>> {
    let (ready, name) = (problem(patch)?, name_of(&patch.metadata));
    let belongs = namespace_of(&patch.metadata) == group.namespace
        && patch.spec.cluster_ref.name == group.name;
    let message = format!("TalosConfigPatch {name} is not applied: {}", ready.message);
    let is_reported = machines(patch).iter().any(|target| {
        let mut of_machine = found.iter().filter(|f| f.name == target.name);
        target.state == PatchState::Refused && of_machine.any(|f| f.needs_action(group))
    });
    let is_unusable = ready.reason == PatchReason::Unusable;
    (belongs && (is_unusable || !is_reported))
        .then(|| Subject::Patch(patch).finding(name, ready.reason, message))
}

/// Whether a pause or a closed window holds the machine's patches.
pub fn awaits_schedule(machine: &TalosMachine) -> bool {
    let gate = machine.configuration_obstacle();
    gate.is_some_and(ichor_api::obstacle::Obstacle::is_schedule)
}

/// Whether the machine's record has an unfinished removal of a setting, which may be on trial or
/// have failed. Once a removal is sent, its entry no longer names the patch.
pub fn is_removing(machine: &TalosMachine) -> bool {
    let recorded = on_record(machine);
    recorded.iter().any(|entry| entry.patch.is_empty())
}

/// The patches, including deleted ones, whose last change has yet to be sent to one of `targets`.
pub fn pending<'a>(
    patches: &'a [TalosConfigPatch],
    targets: &[&'a TalosMachine],
) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for machine in targets {
        let own = || {
            patches.iter().filter(|patch| {
                patch.metadata.namespace == machine.metadata.namespace
                    && patch.spec.cluster_ref == machine.spec.cluster_ref
            })
        };
        let recorded = || on_record(machine).iter().map(|entry| entry.patch.as_str());
        let is_unsent = |m: &PatchedMachine| {
            m.name == name_of(&machine.metadata)
                && m.state == PatchState::Pending
                && m.reason != ConfigurationReason::RebootPending
        };
        let edited = own().filter(|patch| {
            (readiness(patch).is_none()
                && machine.spec.approved
                && (patch.spec.target.includes(machine)
                    || recorded().any(|name| name == name_of(&patch.metadata))))
                || machines(patch).iter().any(is_unsent)
        });
        names.extend(edited.map(|patch| name_of(&patch.metadata)));
        names.extend(recorded().filter(|name| {
            !name.is_empty() && own().all(|patch| name_of(&patch.metadata) != *name)
        }));
    }
    names
}
