//! Predicts rollbacks from the machines' status.

use ichor_api::installation::InstallationState;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_text::shell::Command;

use crate::running::{self, name};
use crate::{Blocker, Installer, Version, check_install, predates_last_upgrade};

/// The most machines that a suggested command names.
const NAMED: usize = 5;

/// Whether the machine has booted the image of a rollback.
pub fn is_rolled_back(machine: &TalosMachine) -> bool {
    let record = machine.installation();
    record.is_some_and(|record| record.rollback && record.state == InstallationState::Booted)
}

/// The image that would install the running system again.
pub fn running_image(machine: &TalosMachine) -> Option<String> {
    let derived = || {
        Some(
            Installer::like_running(machine, &running::talos(machine).ok()?)
                .ok()?
                .image,
        )
    };
    machine
        .installer_facts()?
        .installed_image
        .clone()
        .or_else(derived)
}

/// Whether the last installation has failed, and has left the machine on the last image that recovered.
pub fn is_unchanged(machine: &TalosMachine) -> bool {
    machine.installation().is_some_and(|record| {
        matches!(
            record.state,
            InstallationState::Failed | InstallationState::FellBack
        ) && record.rollback_image() == running_image(machine).as_deref()
    })
}

/// The image that a rollback installs, unless it would change nothing.
pub fn image(machine: &TalosMachine) -> Option<&str> {
    let image = machine.installation()?.rollback_image();
    image.filter(|_| !is_rolled_back(machine) && !is_unchanged(machine))
}

/// Whether a rollback of a role, a label or all machines includes the machine.
pub fn is_selectable(cluster: &TalosCluster, machine: &TalosMachine) -> bool {
    image(machine).is_some() && !predates_last_upgrade(cluster, machine)
}

/// What prevents the machine from installing its rollback [`image`].
pub fn blocker(machine: &TalosMachine) -> Option<Blocker> {
    check_install(machine, &Installer::parse(image(machine)?)).err()
}

/// The command that returns the machines `ahead` to the Talos version `target` and changes none of
/// the `others`, if there is one.
pub(crate) fn command(
    cluster: &TalosCluster,
    ahead: &[&TalosMachine],
    others: &[&TalosMachine],
    target: &Version,
) -> Option<Command> {
    let returns = |machine: &&TalosMachine| {
        image(machine).is_some_and(|image| Installer::parse(image).installs(target))
            && blocker(machine).is_none()
    };
    if cluster.is_observed() || !ahead.iter().all(returns) {
        return None;
    }
    let meta = &cluster.metadata;
    let rollback = Command::new("kubectl ichor rollback");
    let selectable = |machine: &&TalosMachine| is_selectable(cluster, machine);
    let rollback = if ahead.len() <= NAMED {
        rollback.args(ahead.iter().map(|machine| name(machine)))
    } else if ahead.iter().all(selectable) && !others.iter().any(selectable) {
        let cluster = meta.name.as_deref().unwrap_or_default();
        rollback.words("--all").flag("--of", cluster)
    } else {
        return None;
    };
    Some(rollback.namespace(meta.namespace.as_deref().unwrap_or_default()))
}
