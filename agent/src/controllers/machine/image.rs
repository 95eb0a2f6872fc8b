//! Reports a Talos image that changed outside Ichor.

use ichor_api::conditions::{EXTENSIONS_LOST, IMAGE_CHANGED, ImageReason};
use ichor_api::{ConditionStatus, TalosMachine, TalosMachineStatus};
use ichor_text::{abridged, printable};
use ichor_upgrade::extensions::{contains, reported};
use ichor_upgrade::rollback::running_image;

use crate::status::Conditions;

/// Sets the conditions in `status`, which has the facts of a later probe than `before`.
pub fn compare(before: &TalosMachine, status: &mut TalosMachineStatus) {
    let (Some(old), Some(new)) = (before.installer_facts(), status.installer.clone()) else {
        return;
    };
    let versions = before.talos_version().zip(status.talos_version.clone());
    let Some((from, to)) = versions.filter(|_| old.boot_id != new.boot_id) else {
        return;
    };
    let node_id = status.identity.as_ref().and_then(|i| i.node_id.as_ref());
    // A machine that has joined again runs the image of its join configuration.
    let is_outside = new.installed_image.is_none() && before.identity().node_id.as_ref() == node_id;
    let reason = match () {
        () if from != to => ImageReason::VersionChanged,
        () if old.schematic != new.schematic => ImageReason::SchematicChanged,
        () => return,
    };
    let all = &mut status.conditions;
    all.retain(|c| {
        c.type_ != IMAGE_CHANGED && (c.type_ != EXTENSIONS_LOST || old.schematic == new.schematic)
    });
    if !is_outside {
        return;
    }
    let mut conditions = Conditions(all, before.metadata.generation);
    let earlier = running_image(before).unwrap_or_else(|| format!("Talos {from}"));
    let earlier = format!("It ran {} before", printable(&earlier));
    let message =
        format!("the machine booted an image of Talos {to} that Ichor did not install. {earlier}");
    conditions.set(IMAGE_CHANGED, ConditionStatus::True, reason, &message);
    let mut lost = reported(before).unwrap_or_default();
    lost.retain(|name| !contains(&new.extensions, name));
    let overlay = old.overlay.as_ref().filter(|_| new.overlay.is_none());
    let overlay = overlay.map(|name| format!("the overlay {name}"));
    lost.extend(overlay.as_deref());
    if !lost.is_empty() {
        let lost = abridged(&lost, 10);
        let message = format!(
            "an image that Ichor did not install lacks {}. {earlier}",
            printable(&lost)
        );
        conditions.set(EXTENSIONS_LOST, ConditionStatus::True, reason, &message);
    }
}
