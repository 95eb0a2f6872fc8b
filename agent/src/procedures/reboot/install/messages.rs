//! Describes pending and failed installations.

use ichor_api::TalosMachine;
use ichor_api::common::{MESSAGE, one_line};
use ichor_api::conditions::BlockedReason;
use ichor_api::installation::{InstallReason, Installation, InstallationState};
use ichor_api::obstacle::Obstacle;
use ichor_text::printable;
use kube::ResourceExt as _;

use crate::engine::rollout::Subject;
use crate::runtime::commands::talosctl;

/// `message` may quote the machine.
pub fn refusal(reason: InstallReason, message: String) -> Obstacle {
    Obstacle::new(reason, one_line(&printable(&message), MESSAGE))
}

pub fn unreadable(error: impl std::error::Error) -> Obstacle {
    let message = format!(
        "cannot check the machine's installation: {}",
        one_line(&printable(&error.to_string()), 400)
    );
    Obstacle::new(BlockedReason::NodeUnreachable, message)
}

/// Why nothing else may be installed on the machine, and why it does not simply reboot.
pub fn pending(machine: &TalosMachine, image: &str) -> Obstacle {
    let message = format!(
        "{} has installed {image} but not booted it, so its next boot is an upgrade",
        machine.name_any()
    );
    refusal(InstallReason::UpgradePending, message)
}

/// Adds a warning to the message of an upgrade that stops between the installation and the reboot.
pub fn with_pending(subject: Subject<'_>, message: &str) -> String {
    match subject.machine.and_then(TalosMachine::installation) {
        Some(record)
            if record.state == InstallationState::Installed
                && Some(&record.operation_uid) == subject.operation.metadata.uid.as_ref() =>
        {
            format!(
                "the next boot of {} runs the installed image {}; {message}",
                subject.name, record.image
            )
        }
        _ => message.to_owned(),
    }
}

pub fn fell_back(machine: &TalosMachine) -> Obstacle {
    if ichor_upgrade::rollback::is_rolled_back(machine) {
        let message = "the machine was rolled back. Cancel this operation, because a resume installs its image again";
        return refusal(InstallReason::FallbackBoot, message.to_owned());
    }

    let version = machine.talos_version();
    let platform = machine.status.as_ref().and_then(|s| s.platform.as_deref());
    let schematic = machine
        .installer_facts()
        .and_then(|facts| facts.schematic.as_deref());
    let message = format!(
        "{} booted Talos {} with the schematic {} on the platform {} instead of the installed image. Check its console, and the firmware's boot order: an ISO or PXE may come before the disk. \
         A retry installs again. If you chose the old boot entry by hand, that can overwrite it, so first run \"{}\"",
        machine.name_any(),
        version.unwrap_or("unknown"),
        schematic.unwrap_or("none"),
        platform.unwrap_or("unknown"),
        talosctl(&machine.spec.address, "rollback"),
    );
    refusal(InstallReason::FallbackBoot, message)
}

/// The failure that `record` describes, if any.
pub fn failure(machine: &TalosMachine, record: &Installation) -> Option<Obstacle> {
    let (image, log) = (
        &record.image,
        talosctl(&machine.spec.address, "logs machined"),
    );
    Some(match record.state {
        InstallationState::Installed | InstallationState::Booted => return None,
        InstallationState::FellBack => fell_back(machine),
        InstallationState::Failed => refusal(
            InstallReason::InstallFailed,
            format!(
                "failed to install {image}: {}. The machine was not rebooted. A retry runs the installer again, so first check \"{log}\"",
                record.message
            ),
        ),
        InstallationState::Unconfirmed if !record.message.is_empty() => refusal(
            InstallReason::InstallFailed,
            format!(
                "failed to install {image}: {}. The installer may already have changed the boot entry, so the next boot runs either version. \
                 Check \"{log}\". Resuming reboots the machine without installing again, and checks what it boots",
                record.message
            ),
        ),
        InstallationState::Installing
        | InstallationState::Unconfirmed
        | InstallationState::Unknown => refusal(
            InstallReason::InstallUnconfirmed,
            format!(
                "it is unknown whether {image} was installed: the response was lost, and \"{log}\" shows no result. \
                 Resuming reboots the machine without installing again, and checks what it boots"
            ),
        ),
    })
}
