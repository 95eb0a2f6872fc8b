//! Keeps an installer entry from silently changing the overlay that a single-board computer boots with.

use ichor_api::conditions::UpgradeReason;
use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosMachine};

use crate::extensions::has_booted;
use crate::running::name;
use crate::{EMPTY_SCHEMATIC, obstacle};

/// The value of an entry's `overlay` for a schematic that has none.
pub const NONE: &str = "none";

/// Whether `machine` may install its entry. `actual` is the overlay of the entry's schematic, which
/// only the plugin can read.
pub fn check(
    cluster: &TalosCluster,
    machine: &TalosMachine,
    actual: Option<&str>,
) -> Result<(), Obstacle> {
    let entry = cluster
        .installer_entry(machine)
        .filter(|entry| !has_booted(machine, entry));
    let running = machine
        .installer_facts()
        .and_then(|facts| facts.overlay.as_deref());
    let (Some(entry), Some(running)) = (entry, running) else {
        return Ok(());
    };
    let actual = actual.or(entry.repository.ends_with(EMPTY_SCHEMATIC).then_some(NONE));
    let (name, declared) = (name(machine), entry.overlay.as_deref());
    let message = match actual {
        Some(new) if new != running && declared != Some(new) => format!(
            "the new installer of {name} changes its overlay from {running} to {new}, so the machine may not boot. Correct its entry in spec.upgrades.installers, or confirm the change there with \"overlay: {new}\""
        ),
        // `kubectl ichor extensions` writes the list, and keeps the overlay.
        _ if declared.is_none() && entry.extensions.is_empty() => format!(
            "{name} boots with the overlay {running}, and the agent cannot check that its new installer has one. If the schematic has that overlay, add \"overlay: {running}\" to its entry in spec.upgrades.installers"
        ),
        _ => return Ok(()),
    };
    Err(obstacle(UpgradeReason::InstallerMismatch, message))
}
