//! Advice for one TalosConfigPatch.

use ichor_api::conditions::PatchReason;
use ichor_api::config_patch::PatchState;
use ichor_api::config_record::{HeldChange, HeldReason};
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::boot::{reboot_command, staged_damage};
use ichor_text::shell::Command;

use super::{Advice, correct_patch, ichor, is_from_git};
use crate::findings::patch::{machines, readiness};
use crate::objects::name_of;

/// The next step for `patch`. `all` are the cluster's machines, and `here` holds the flags for the command.
pub fn for_patch(patch: &TalosConfigPatch, all: &[TalosMachine], here: &str) -> Option<Advice> {
    let (current, machines) = (readiness(patch), machines(patch));
    let name = name_of(&patch.metadata);
    let parsed = current.and_then(|ready| PatchReason::of(ready.reason));
    let edit = Command::new("kubectl ichor config update-patch").arg(name);
    let about_data = |machine: &TalosMachine| {
        let mut held = machine.held_changes().iter();
        held_for_data(machine, held.find(|change| change.patch == name), here)
    };
    let members = Vec::from_iter(all);
    let advice = match parsed {
        Some(PatchReason::Applied) => None,
        _ if current.is_none() => Some((
            "If this persists, check the agent:",
            Command::new("kubectl ichor doctor"),
        )),
        Some(PatchReason::RebootPending)
            if let Some(risk) = members
                .iter()
                .find_map(|m| staged_damage(m, &members, None)) =>
        {
            let text = format!("{risk}. To see how to undo that change:");
            return Some(Advice::run(text, ichor("why", risk.damaged), here));
        }
        Some(PatchReason::RebootPending) => Some((
            "To reboot the machines that require it:",
            reboot_command(&members, |machine| {
                let mut pending = machines.iter().filter(|m| m.state != PatchState::Applied);
                pending.any(|m| m.name == name_of(&machine.metadata))
            }),
        )),
        Some(PatchReason::Conflict) => Some((
            "Remove the setting from the patch, or overwrite the change made outside Ichor. To compare the values:",
            Command::new("kubectl ichor config diff"),
        )),
        Some(PatchReason::NotActedOn) => Some((
            "To activate the patch, change it. Adding a comment is enough:",
            edit,
        )),
        Some(PatchReason::Pending) if all.iter().any(crate::findings::patch::awaits_schedule) => {
            return Some(super::start(&format!("tcp/{name}"), here));
        }
        Some(PatchReason::Refused) if let Some(advice) = all.iter().find_map(about_data) => {
            return Some(advice);
        }
        Some(PatchReason::Unusable | PatchReason::Refused) => Some(correct_patch(patch)),
        _ => Some((
            "To check whether other work blocks the rollout:",
            Command::new("kubectl ichor why"),
        )),
    };
    advice.map(|(text, command)| Advice::run(text, command, here))
}

/// Advice for `change`, if `machine` does not receive the change because of its data.
pub(super) fn held_for_data(
    machine: &TalosMachine,
    change: Option<&HeldChange>,
    here: &str,
) -> Option<Advice> {
    let keep = "To keep the volume as it is, restore its settings in a patch.";
    Some(match change?.reason {
        HeldReason::InUse => Advice::note(format!("Move or delete what uses the volume. {keep}")),
        HeldReason::NeedsWipe => Advice::note(keep),
        HeldReason::NeedsReinstall => {
            let text = format!("{keep} To wipe the machine, and install it with the new settings:");
            Advice::run(text, ichor("replace", name_of(&machine.metadata)), here).risky()
        }
        _ => return None,
    })
}

/// How to add a name to `spec.allow`, which `update-patch` does not edit.
pub(super) fn consent(patch: &TalosConfigPatch, here: &str) -> Advice {
    let (name, text) = (
        name_of(&patch.metadata),
        "If the change is intended, set spec.allow",
    );
    if is_from_git(patch) {
        let find = ichor("where", &format!("tcp/{name}"));
        return Advice::run(format!("{text} in Git. To find the file:"), find, here);
    }
    let edit = Command::new("kubectl edit tcp").arg(name);
    Advice::run(format!("{text}:"), edit, here)
}

/// How to revert the last change of `patch`, after `text`. `is_whole` means that none of its settings should stay.
pub fn revert_patch(patch: &TalosConfigPatch, text: &str, is_whole: bool, here: &str) -> Advice {
    if let Some(undo) = undo_patch(patch, text, is_whole, here) {
        return undo;
    }
    if let Some(source) = &patch.spec.patch_from {
        let secret = &source.secret_key_ref.name;
        return Advice::note(format!("{text} Its settings are in Secret {secret}."));
    }
    let edit = ichor("config update-patch", name_of(&patch.metadata));
    Advice::run(format!("{text} To edit the patch:"), edit, here)
}

/// Like [`revert_patch`], if `undo` knows the patch's earlier state.
pub(super) fn undo_patch(
    patch: &TalosConfigPatch,
    text: &str,
    is_whole: bool,
    here: &str,
) -> Option<Advice> {
    let purpose = if is_from_git(patch) {
        "The patch can reach further machines until the merge, unless you add --override. To open a pull request that undoes its last change"
    } else if is_whole && is_unedited(patch) {
        "To delete the patch, which is new"
    } else {
        return None;
    };
    let undo = ichor("undo", &format!("tcp/{}", name_of(&patch.metadata)));
    Some(Advice::run(
        format!("{text} {purpose}:").trim_start(),
        undo,
        here,
    ))
}

/// Whether deleting the patch drops no settings of an earlier version. A Secret has no generation.
pub fn is_unedited(patch: &TalosConfigPatch) -> bool {
    patch.metadata.generation == Some(1) && patch.spec.patch_from.is_none()
}
