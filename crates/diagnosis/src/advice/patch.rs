//! Advice for one TalosConfigPatch.

use ichor_api::conditions::PatchReason;
use ichor_api::config_patch::PatchState;
use ichor_api::config_record::{HeldChange, HeldReason};
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::boot::{reboot_command, staged_damage};
use ichor_text::shell::Command;

use super::{Advice, edit_with, ichor, is_from_git};
use crate::findings::patch::{machines, readiness};
use crate::objects::name_of;

/// The next step for `patch`. `all` are the cluster's machines, and `here` holds the flags for the command.
pub fn for_patch(patch: &TalosConfigPatch, all: &[TalosMachine], here: &str) -> Option<Advice> {
    let (current, machines) = (readiness(patch), machines(patch));
    let name = name_of(&patch.metadata);
    let run = |text: &str, command| Advice::run(text, command, here);
    let about_data = |machine: &TalosMachine| {
        let mut held = machine.held_changes().iter();
        held_for_data(machine, held.find(|change| change.patch == name), here)
    };
    let members = Vec::from_iter(all);
    let Some(ready) = current else {
        let doctor = Command::new("kubectl ichor doctor");
        return Some(run("If this persists, check the agent:", doctor));
    };
    Some(match PatchReason::of(ready.reason) {
        Some(PatchReason::Applied) => return None,
        Some(PatchReason::RebootPending)
            if let Some(risk) = members
                .iter()
                .find_map(|m| staged_damage(m, &members, None)) =>
        {
            let text = format!("{risk}. To see how to undo that change:");
            run(&text, ichor("why", risk.damaged))
        }
        Some(PatchReason::RebootPending) => run(
            "To reboot the machines that require it:",
            reboot_command(&members, |machine| {
                let mut pending = machines.iter().filter(|m| m.state != PatchState::Applied);
                pending.any(|m| m.name == name_of(&machine.metadata))
            }),
        ),
        Some(PatchReason::Conflict) => conflict(here),
        Some(PatchReason::NotActedOn) => run(
            "To activate the patch, change it. Adding a comment is enough:",
            ichor("config update-patch", name),
        ),
        Some(PatchReason::Pending) if all.iter().any(crate::findings::patch::awaits_schedule) => {
            super::start(&format!("tcp/{name}"), here)
        }
        Some(PatchReason::Refused) if let Some(advice) = all.iter().find_map(about_data) => advice,
        Some(PatchReason::Unusable | PatchReason::Refused) => correct_patch(patch, here),
        _ => run(
            "To check whether other work blocks the rollout:",
            Command::new("kubectl ichor why"),
        ),
    })
}

/// Advice for a setting that was also changed outside Ichor.
pub(super) fn conflict(here: &str) -> Advice {
    let text = "Remove the setting from the patch, or overwrite the change made outside Ichor. To compare the values:";
    Advice::run(text, Command::new("kubectl ichor config diff"), here)
}

/// How to correct a patch that is unusable or that a machine has refused.
pub(super) fn correct_patch(patch: &TalosConfigPatch, here: &str) -> Advice {
    let (text, command) = match &patch.spec.patch_from {
        Some(source) => (
            "Correct the patch or its Secret. To check the Secret's labels and keys:",
            Command::new("kubectl describe secret").arg(&source.secret_key_ref.name),
        ),
        None => (
            "Correct or delete the patch. To edit its settings:",
            ichor("config update-patch", name_of(&patch.metadata)),
        ),
    };
    Advice::run(text, command, here)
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
    let edit = Command::new("kubectl edit tcp").arg(name_of(&patch.metadata));
    let text = "If the change is intended, set spec.allow";
    edit_with(("tcp", patch), text, edit, here)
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
