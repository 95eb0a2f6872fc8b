//! Reports the values that a patch has dropped, and that a machine still has.

use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason};
use ichor_api::config_patch::{PatchState, PatchedMachine};
use ichor_api::machine::EntryState;
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::{Said, on_record};
use kube::ResourceExt as _;

/// The state of `patch` on `machine`, if the machine has not lost a dropped value yet.
pub(super) fn progress(
    patch: &TalosConfigPatch,
    said: &Said,
    machine: &TalosMachine,
) -> Option<PatchedMachine> {
    let name = machine.name_any();
    // A value that is being removed no longer names its patch, so a pending patch waits for all of them.
    let mut reported = patch.status.iter().flat_map(|status| &status.machines);
    let is_removing = reported.any(|m| m.name == name && m.state == PatchState::Pending)
        && on_record(machine)
            .iter()
            .any(|own| own.patch.is_empty() && own.state != EntryState::Failed);
    if !is_removing && !said.has_dropped_value_on(machine) {
        return None;
    }
    let condition = machine
        .condition(CONFIG_APPLIED)
        .filter(|c| c.reason != ConfigurationReason::Applied.as_str());
    Some(PatchedMachine {
        name,
        state: PatchState::Pending,
        reason: condition.map(|c| c.reason.clone()).unwrap_or_default(),
        message: match condition {
            Some(condition) => condition.message.clone(),
            None => "a value that the patch no longer sets is still on the machine".to_owned(),
        },
        since: None,
    })
}
