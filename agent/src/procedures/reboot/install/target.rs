//! Chooses the image that an operation installs on a machine. No I/O.

use ichor_api::conditions::UpgradeReason;
use ichor_api::installation::{InstallReason, Installation};
use ichor_api::upgrade::UpgradeRequest;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_upgrade::{Blocker, Installer, Version, installer, needs_install, running};
use kube::ResourceExt as _;

use super::messages::refusal;
use crate::procedures::reboot::Refusal;

impl From<Blocker> for Refusal {
    fn from(blocker: Blocker) -> Self {
        Self {
            reason: blocker.reason.as_str(),
            message: blocker.message,
        }
    }
}

/// The image to install, or `None` if the machine already runs it.
pub fn resolve(
    operation: &TalosOperation,
    cluster: &TalosCluster,
    machine: &TalosMachine,
) -> Result<Option<Installer>, Refusal> {
    // A pending image would replace the running one at the next boot.
    let is_stable = machine.pending_installation().is_none();
    let image = match operation.upgrade_request() {
        Some(UpgradeRequest::Talos(version)) => {
            let version = version.parse::<Version>().map_err(Blocker::from)?;
            let is_downgrade = !operation.is_automatic() && running::talos(machine)? > version;
            if is_stable && !is_downgrade && !needs_install(cluster, machine, &version) {
                return Ok(None);
            }
            return Ok(Some(installer(cluster, machine, &version)?));
        }
        Some(UpgradeRequest::Image(image)) => image,
        Some(UpgradeRequest::Rollback) => machine.installation().and_then(Installation::rollback_image).ok_or_else(|| {
            let message = format!(
                "{} has no recorded image to roll back to, because it does not run an upgrade by Ichor. Create an operation with upgrade.talos or upgrade.image instead",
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
        return Err(Blocker::new(UpgradeReason::UnknownVersion, message).into());
    }
    let is_running = is_stable && running_image(machine).as_deref() == Some(image);
    Ok((!is_running).then_some(target))
}

/// Whether a selector should include the machine. One whose image is unknown is included, and blocks.
pub fn has_work(
    operation: &TalosOperation,
    cluster: &TalosCluster,
    machine: &TalosMachine,
) -> bool {
    match resolve(operation, cluster, machine) {
        Ok(target) => target.is_some(),
        Err(refusal) => refusal.reason != InstallReason::NoPreviousImage.as_str(),
    }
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
