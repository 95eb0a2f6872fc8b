//! Predicts rollbacks from the machines' status.
//!
//! A rollback follows these rules in addition to those of an upgrade:
//!
//! - The plugin refuses it, with exit code 3, if a machine has no previous image or already runs that image, as after a
//!   failed installation. A rollback that is only blocked stays queued.
//! - It waits for a machine that is still booting, but not for one that only awaits its DaemonSets.
//! - It does not drain a NotReady Node.
//! - A machine that never recovered on its previous image returns to the image before that one.
//! - An upgrade that a user created for the version that is rolled back pauses with `RolloutPaused`, or with `FallbackBoot`
//!   if it was still waiting for that machine.

use ichor_api::conditions::UpgradeReason;
use ichor_api::installation::{Installation, InstallationState};
use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::{Component, UpgradeOutcome};
use ichor_api::{TalosCluster, TalosMachine};

use crate::checks::older_etcd;
use crate::running::{self, name};
use crate::{Installer, Version, check_install, extensions, installer, obstacle};

/// Whether the machine has booted the image of a rollback.
pub fn is_rolled_back(machine: &TalosMachine) -> bool {
    let record = machine.installation();
    record.is_some_and(|record| record.rollback && record.state == InstallationState::Booted)
}

/// The image that would install the running system again.
pub fn running_image(machine: &TalosMachine) -> Option<String> {
    let installed = machine.installer_facts()?.installed_image.clone();
    installed.or_else(|| {
        let version = running::talos(machine).ok()?;
        Some(Installer::like_running(machine, &version).ok()?.image)
    })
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

/// The last installation that an upgrade began, unless a rollback has replaced it.
pub fn upgrade_of(machine: &TalosMachine) -> Option<&Installation> {
    machine.installation().filter(|record| !record.rollback)
}

/// The image that an upgrade has installed, or may have, and that the machine has not booted.
pub fn unbooted(machine: &TalosMachine) -> Option<&Installation> {
    upgrade_of(machine).filter(|record| record.is_pending())
}

/// The position of the operation that made `installation` in the cluster's history of upgrades.
fn position(cluster: &TalosCluster, installation: &Installation) -> Option<usize> {
    let mut history = cluster.upgrade_history().iter();
    history.position(|record| record.uid == installation.operation_uid)
}

/// The name of the operation that made the machine's last upgrade.
pub fn upgraded_by<'c>(cluster: &'c TalosCluster, machine: &TalosMachine) -> Option<&'c str> {
    let at = position(cluster, upgrade_of(machine)?)?;
    Some(&cluster.upgrade_history()[at].operation)
}

/// Whether a rollback of the machine would undo an earlier upgrade than the last one that reached any of `all`.
pub fn predates_last_upgrade(
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> bool {
    let (history, mut is_undone) = (cluster.upgrade_history(), false);
    let mut records = history.iter().rev();
    let last = records.find_map(|record| {
        is_undone |= record.to.is_none();
        let to = record.to.as_deref();
        let to = to.filter(|_| record.component == Component::Talos)?;
        let mut installations = all.iter().filter_map(|m| upgrade_of(m));
        let sample = installations.find(|own| own.operation_uid == record.uid);
        // A rollback replaces the installations of the upgrade that it undoes.
        (sample.is_some() || is_undone).then_some((to, sample))
    });
    let Some(((to, sample), own)) = last.zip(upgrade_of(machine)) else {
        return false;
    };
    let has_version = match to.parse::<Version>() {
        Ok(version) => Installer::parse(&own.image).installs(&version),
        Err(_) => own.image == to,
    };
    let keeps_version = |record: &Installation| {
        let previous = record.previous_image.as_deref().map(Installer::parse);
        previous.is_some_and(|previous| previous.version == Installer::parse(&record.image).version)
    };
    // An upgrade that was canceled and resumed has several operations.
    let is_other_change = |last: &Installation| {
        let outcome = position(cluster, own).map(|at| history[at].outcome);
        last.operation_uid != own.operation_uid
            && keeps_version(last)
            && (!keeps_version(own) || outcome.is_none_or(|o| o == Some(UpgradeOutcome::Complete)))
    };
    !has_version || sample.is_some_and(is_other_change)
}

/// Whether a rollback of a role, a label or `all` machines includes the machine.
pub fn is_selectable(
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> bool {
    image(machine).is_some() && !predates_last_upgrade(cluster, machine, all)
}

/// What prevents the machine from installing its rollback [`image`].
pub fn blocker(machine: &TalosMachine) -> Option<Obstacle> {
    check_install(machine, &Installer::parse(image(machine)?)).err()
}

/// The image that a rollback with `return-to: version` installs, or `None` if the machine needs none.
/// `undoes` names the undone upgrade. The version never rises, and an older upgrade is not undone.
pub fn destination(
    cluster: &TalosCluster,
    machine: &TalosMachine,
    version: &Version,
    undoes: Option<&str>,
) -> Result<Option<Installer>, Obstacle> {
    let (running, pending) = (running::talos(machine)?, machine.pending_installation());
    let recorded = machine.installation().and_then(|last| {
        let own = last.rollback.then_some(&last.image);
        Some(Installer::parse(own.or(last.previous_image.as_ref())?))
    });
    let recorded = recorded.filter(|image| image.installs(version));
    let next = pending.and_then(|next| Installer::parse(&next.image).version);
    if running > *version || (recorded.is_none() && next.as_ref() > Some(version)) {
        let entry = cluster.installer_entry(machine);
        let derived = || match Installer::like_running(machine, version) {
            Err(_) if entry.is_some_and(|entry| extensions::has_booted(machine, entry)) => {
                installer(cluster, machine, version)
            }
            derived => derived,
        };
        return recorded.map_or_else(derived, Ok).map(Some);
    }
    let mut history = cluster.upgrade_history().iter();
    let undone = history.rposition(|record| Some(record.operation.as_str()) == undoes);
    let is_older = upgrade_of(machine).is_some_and(|own| position(cluster, own) < undone);
    Ok(recorded.filter(|image| {
        let is_running = running_image(machine).as_ref() == Some(&image.image);
        pending.is_some() || (running == *version && !is_older && !is_running)
    }))
}

/// Fails if the machine's unbooted image would let etcd convert its data beyond the reach of Talos `version`.
pub fn check_boot(
    machine: &TalosMachine,
    all: &[&TalosMachine],
    version: &Version,
) -> Result<(), Obstacle> {
    let is_newer =
        |talos: Option<Version>| talos.is_some_and(|t| older_etcd(&t, version).is_some());
    let next = |m: &TalosMachine| Installer::parse(&unbooted(m)?.image).version;
    let mut members = all.iter().filter(|m| m.is_control_plane());
    let converts = machine.is_control_plane()
        && is_newer(next(machine))
        && !is_newer(running::talos(machine).ok())
        && members.all(|m| is_newer(next(m).or(running::talos(m).ok())));
    if !converts {
        return Ok(());
    }
    Err(obstacle(
        UpgradeReason::EtcdDowngrade,
        format!(
            "{} is the last control plane, and has to boot its new image before it can install another. That boot converts etcd's data, which Talos {version} cannot read. After the boot, a return needs a downgrade of etcd",
            name(machine)
        ),
    ))
}
