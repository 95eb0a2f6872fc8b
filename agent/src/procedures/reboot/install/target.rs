//! Chooses the image that an operation installs on a machine. No I/O.
//!
//! The installer in the machine configuration supplies only its registry, and only if it names the running schematic.

use ichor_api::conditions::UpgradeReason;
use ichor_api::installation::{InstallReason, Installation};
use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::UpgradeRequest;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_upgrade::rollback::{destination, running_image};
use ichor_upgrade::{Installer, Version, installer, needs_install, obstacle, running};
use kube::ResourceExt as _;

use super::messages::refusal;
use ichor_api::reason::Reason;

/// The image to install, or `None` if the machine already runs it.
pub fn resolve(
    operation: &TalosOperation,
    cluster: &TalosCluster,
    machine: &TalosMachine,
) -> Result<Option<Installer>, Obstacle> {
    // A pending image would replace the running one at the next boot.
    let is_stable = machine.pending_installation().is_none();
    let image = match operation.upgrade_request() {
        Some(UpgradeRequest::Talos(version)) => {
            let version = version.parse::<Version>().map_err(Obstacle::from)?;
            let is_downgrade = !operation.is_automatic() && running::talos(machine)? > version;
            let is_current = !is_downgrade && !needs_install(cluster, machine, &version);
            if is_stable && (is_current || is_pinned_elsewhere(operation, cluster, machine, &version)) {
                return Ok(None);
            }
            return Ok(Some(installer(cluster, machine, &version)?));
        }
        Some(UpgradeRequest::Image(image)) => image,
        Some(UpgradeRequest::Rollback) if let Some(version) = operation.return_to() => {
            let version = version.parse::<Version>().map_err(Obstacle::from)?;
            return destination(cluster, machine, &version, operation.undoes());
        }
        Some(UpgradeRequest::Rollback) => machine.installation().and_then(Installation::rollback_image).ok_or_else(|| {
            let message = format!(
                "{} has no recorded image to roll back to, because Ichor did not install its current image. Create an operation with upgrade.talos or upgrade.image instead",
                machine.name_any()
            );
            refusal(InstallReason::NoPreviousImage, message)
        })?,
        Some(UpgradeRequest::Kubernetes(_)) | None => return Ok(None),
    };
    let target = Installer::parse(image);
    if target.version.is_none() {
        let message = format!(
            "{image} cannot be checked or verified, because its tag is not a Talos version. Create an operation with the image REPOSITORY:VERSION or REPOSITORY:VERSION@DIGEST"
        );
        return Err(obstacle(UpgradeReason::UnknownVersion, message));
    }
    let is_running = is_stable && running_image(machine).as_deref() == Some(image);
    Ok((!is_running).then_some(target))
}

/// Whether the pins keep `machine` from `version`. A user who names the machine overrules them. A new
/// label can change the machine's pin without ending an automatic upgrade.
fn is_pinned_elsewhere(
    operation: &TalosOperation,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    version: &Version,
) -> bool {
    let parse = |text: Option<&str>| text?.parse::<Version>().ok();
    if operation.is_automatic() {
        let target = parse(cluster.talos_target(machine));
        return (cluster.pinned_version(machine).is_some() || !operation.is_superseded(cluster))
            && target.is_some_and(|target| target < *version);
    }
    let target = operation
        .spec
        .upgrade
        .as_ref()
        .and_then(|u| u.target.as_ref());
    target.is_none_or(|target| target.machines.is_none())
        && parse(cluster.pinned_version(machine)).is_some_and(|pin| pin != *version)
}

/// Whether a selector should include the machine. One whose image is unknown is included, and blocks.
pub fn has_work(
    operation: &TalosOperation,
    cluster: &TalosCluster,
    machine: &TalosMachine,
) -> bool {
    match resolve(operation, cluster, machine) {
        Ok(target) => target.is_some(),
        Err(refusal) => refusal.reason != Reason::NoPreviousImage,
    }
}

/// The last image on which the machine recovered, which a later rollback installs.
pub fn last_good_image(machine: &TalosMachine) -> Option<String> {
    let has_lost_workloads = machine
        .workload_record()
        .is_some_and(|r| r.talos_target.is_some() && r.blames_machine());
    let last = machine
        .installation()
        .filter(|_| machine.is_damaged_by_installation() || has_lost_workloads);
    let earlier = last.and_then(|last| last.rollback_image().or(last.previous_image.as_deref()));
    earlier
        .map(str::to_owned)
        .or_else(|| running_image(machine))
}
