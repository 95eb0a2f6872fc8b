//! Converts the status of a machine.

use ichor_api::config_record::HeldChange;
use ichor_api::recovery::{LossKind, Recovery};
use ichor_api::{TalosConfigPatch, TalosMachineStatus};
use kube::ResourceExt as _;

/// The endings of the messages with which earlier releases withheld labels and taints.
const NODE_HOLDS: [&str; 4] = [
    "Use kubectl label node",
    "Use kubectl taint node",
    "Exclude the machine from spec.target",
    "for example by adding a comment to spec.patch",
];

pub(super) fn migrate(status: &mut TalosMachineStatus, patches: &[TalosConfigPatch]) {
    for change in &mut status.held_changes {
        keep_withheld(change, patches);
    }
    if let Some(record) = &mut status.recovery {
        correct_losses(record);
    }
}

/// Withholds a label or a taint until the spec of its patch changes.
fn keep_withheld(change: &mut HeldChange, patches: &[TalosConfigPatch]) {
    if change.generation.is_none() && NODE_HOLDS.iter().any(|end| change.message.ends_with(end)) {
        let patch = patches.iter().find(|p| p.name_any() == change.patch);
        let generation = patch.and_then(|patch| patch.metadata.generation);
        change.generation = Some(generation.unwrap_or_default());
    }
}

/// 3baa22cc stored a failed image pull as a condition of the Node.
fn correct_losses(record: &mut Recovery) {
    for loss in &mut record.losses {
        if record.registries.iter().any(|p| p.repository == loss.name) {
            loss.kind = LossKind::ImagePull;
        }
    }
}
