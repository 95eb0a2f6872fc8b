//! The record of the Talos installer's last run on a machine.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{TalosMachine, TalosOperation};

/// The state of an installation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum InstallationState {
    /// The installer was requested, and its result is not known yet.
    #[default]
    Installing,
    /// The next boot runs the image.
    Installed,
    /// The response was lost, or the installer failed after it had begun to write. The next boot may run either image.
    Unconfirmed,
    /// The installer failed before it wrote anything, or never started.
    Failed,
    /// The machine runs the image.
    Booted,
    /// The machine has booted, but does not run the image.
    FellBack,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The last Talos upgrade or rollback that Ichor started on this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Installation {
    /// The installer image.
    pub image: String,
    /// The image's repository and digest, as the machine pulled it.
    pub resolved_image: String,
    /// The image that the machine ran before. A rollback installs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_image: Option<String>,
    /// `Installing`, then `Installed`, `Failed` or `Unconfirmed`. After the next boot, `Booted` or `FellBack`.
    pub state: InstallationState,
    /// Why the installer failed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Whether a rollback requested the installation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rollback: bool,
    /// The UID of the TalosOperation that installs or boots the image.
    #[serde(rename = "operationUID")]
    pub operation_uid: String,
    /// The boot in which the installer ran.
    #[serde(rename = "bootID")]
    pub boot_id: String,
    /// The end of Talos' log before the request. After a lost response, the agent looks for the installer's result from there.
    pub log_cursor: String,
    /// Talos' readiness conditions that were already unmet before the installation. They are not awaited after the boot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmet_conditions: Vec<String>,
    /// Whether an operation has paused for this installation's failure, so that a resume or a new operation may continue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reported: bool,
}

impl Installation {
    /// Whether the machine's next boot may change its Talos version.
    pub fn is_pending(&self) -> bool {
        use InstallationState::{Installed, Installing, Unconfirmed};
        matches!(self.state, Installing | Installed | Unconfirmed)
    }

    /// The image that a rollback installs. A second rollback never returns to the newer version.
    pub fn rollback_image(&self) -> Option<&str> {
        if self.rollback {
            return Some(&self.image);
        }
        self.previous_image
            .as_deref()
            .filter(|_| !self.is_pending())
    }
}

crate::conditions::reasons! {
    /// Reasons of `Progressing` during a Talos upgrade or rollback.
    InstallReason {
        /// A machine is pulling its installer.
        PullingInstaller,
        /// A machine cannot pull its installer. The agent keeps retrying.
        InstallerUnavailable,
        /// An installer is running, or the agent is looking for its result.
        Installing,
        /// The installer exited with an error. The message says whether it may have changed the boot entry.
        InstallFailed,
        /// The response was lost, and the machine's log shows no result.
        InstallUnconfirmed,
        /// The machine has, or may have, an installed image that it has not booted. This also blocks a reboot.
        UpgradePending,
        /// The machine did not boot the installed version and schematic.
        FallbackBoot,
        /// The machine has no recorded image to roll back to.
        NoPreviousImage,
    }
}

impl TalosMachine {
    /// The value of `status.installation`.
    pub fn installation(&self) -> Option<&Installation> {
        self.status.as_ref()?.installation.as_ref()
    }

    /// The installation that the machine has not booted yet.
    pub fn pending_installation(&self) -> Option<&Installation> {
        self.installation().filter(|record| record.is_pending())
    }
}

impl TalosOperation {
    /// Whether the operation works through a list of machines, and can be paused or skip some.
    pub fn is_rollout(&self) -> bool {
        self.spec.reboot.is_some() || self.upgrade_request().is_some()
    }

    /// Whether the operation runs the Talos installer.
    pub fn installs_talos(&self) -> bool {
        self.upgrade_request().is_some() && self.kubernetes_target().is_none()
    }
}
