//! Settings and status of Talos and Kubernetes upgrades.

use derive_more::Display;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::conditions::words;
use sha2::{Digest as _, Sha256};

use crate::common::{Condition, find_condition};
use crate::conditions::UP_TO_DATE;
use crate::target::MachineTarget;
use crate::{TalosCluster, TalosMachine, TalosMachineStatus, TalosOperation, names};

/// A complete version, such as `v1.14.1` or `v1.15.0-beta.1`.
pub const VERSION_PATTERN: &str =
    r"^v?[1-9][0-9]{0,3}(\.(0|[1-9][0-9]{0,3})){2}(-[0-9A-Za-z][0-9A-Za-z.-]*)?$";

/// Settings for the upgrades that `spec.talos.version` and `spec.kubernetes.version` request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradesSpec {
    /// Intermediate versions. Each minor version between the running version and the target needs an entry. Entries outside that range are ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Via")]
    pub via: Option<Via>,
    /// Whether an upgrade to a new minor version waits for a verified etcd backup (`Required`), or proceeds without one (`Skip`).
    #[serde(default)]
    pub backup: BackupPolicy,
    /// The installers for selected machines. The first matching entry applies. Other machines keep their schematic, platform and Secure Boot setting. Only a GitOps service account or a user with the RBAC verb `override` can change this list. Removing an entry leaves its machines as they are, unless another entry matches.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub installers: Vec<InstallerChoice>,
}

/// Intermediate versions. Each minor version between the running version and the target needs an entry. Entries outside that range are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Via {
    /// Intermediate Talos versions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 64), regex(pattern = VERSION_PATTERN)))]
    pub talos: Vec<String>,
    /// Intermediate Kubernetes versions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 64), regex(pattern = VERSION_PATTERN)))]
    pub kubernetes: Vec<String>,
}

/// Whether an upgrade to a new minor version waits for a verified etcd backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BackupPolicy {
    /// The upgrade waits for a backup.
    #[default]
    Required,
    /// The upgrade takes no backup.
    Skip,
}

/// The installer for a set of machines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InstallerChoice {
    /// The machines that use this installer.
    pub target: MachineTarget,
    /// The installer image without a tag, such as `factory.talos.dev/metal-installer/SCHEMATIC`. The Talos version is the tag. Machines that run another schematic are upgraded to this one. The older name `factory.talos.dev/installer/SCHEMATIC` is the image for `metal`, and is refused on other platforms.
    #[schemars(
        length(max = 440),
        regex(pattern = r"^[A-Za-z0-9][A-Za-z0-9.-]*(:[0-9]{1,5})?(/[a-z0-9][A-Za-z0-9._-]*)+$")
    )]
    pub repository: String,
    /// The system extensions in the repository's schematic, such as `siderolabs/iscsi-tools`. The list installs nothing: `kubectl ichor extensions` writes it together with `repository`. Upgrades stop if a machine boots this installer without one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 128),
        inner(length(max = 128), regex(pattern = r"^[a-z0-9][a-z0-9._/-]*$"))
    )]
    pub extensions: Vec<String>,
    /// The name of the overlay in the repository's schematic, such as `rpi_generic`, or `none`. A machine that runs an overlay may not boot without it, so it changes its schematic only if this field or `extensions` is set. `none` drops the overlay. The agent trusts both fields, so first run `kubectl ichor plan upgrade`, which compares the overlays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 128))]
    pub overlay: Option<String>,
}

/// What the machine reports about its running system. Upgrades derive its installer image from this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstallerFacts {
    /// The boot that these facts describe.
    #[serde(default, rename = "bootID", skip_serializing_if = "String::is_empty")]
    pub boot_id: String,
    /// The ID of the running Image Factory schematic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schematic: Option<String>,
    /// The address of the Image Factory that built the running system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub factory: Option<String>,
    /// Whether the machine booted with Secure Boot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secure_boot: bool,
    /// Whether the running image has the key that unseals TPM-encrypted disks, which only Secure Boot images have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_image: Option<bool>,
    /// The running system extensions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extensions: Vec<String>,
    /// The name of the overlay in the running schematic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlay: Option<String>,
    /// The names of the schematic's kernel arguments that only an installer before Talos 1.14 would drop, because the machine boots with GRUB and lacks `machine.install`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub legacy_endangered_kernel_args: Vec<String>,
    /// The installer image in the machine configuration. Upgrades do not update it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured_image: Option<String>,
    /// The image from which Ichor installed the running system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installed_image: Option<String>,
    /// The names of the kernel arguments that an upgrade would drop, from `machine.install.extraKernelArgs` and the schematic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endangered_kernel_args: Vec<String>,
    /// Whether the installer ignores a schematic's kernel arguments, because the machine boots with GRUB and lacks `machine.install.grubUseUKICmdline`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignores_schematic_kernel_args: bool,
    /// The names of the entries of `cluster.etcd.extraArgs` with which etcd 3.7 does not start on Talos.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outdated_etcd_args: Vec<String>,
    /// Whether the machine configures etcd with an `EtcdMemberConfig`, beside which Talos rejects `cluster.etcd`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_etcd_document: bool,
    /// Whether the configuration for the next boot differs from the running one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub staged_configuration: bool,
    /// The storage version of the machine's etcd member. An older etcd cannot read its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_storage_version: Option<String>,
}

impl InstallerFacts {
    /// Whether the machine needs a `-secureboot` installer, to boot or to open its disks.
    pub fn needs_signed_image(&self) -> bool {
        self.secure_boot || self.signed_image == Some(true)
    }

    /// Whether `extensions` is complete. The releases that recorded no `signedImage` omitted the
    /// extensions of a schematic.
    pub fn lists_extensions(&self) -> bool {
        self.signed_image.is_some()
    }
}

/// The software that an upgrade changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Display)]
pub enum Component {
    /// Talos Linux.
    Talos,
    /// Kubernetes.
    Kubernetes,
}

impl Component {
    /// Both components.
    pub const ALL: [Self; 2] = [Self::Talos, Self::Kubernetes];

    /// The name in field paths and flags.
    pub fn key(self) -> &'static str {
        match self {
            Self::Talos => "talos",
            Self::Kubernetes => "kubernetes",
        }
    }
}

/// The running versions, and the state of automatic upgrades.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStatus {
    /// The lowest Talos version that a machine without a pin runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub talos_version: Option<String>,
    /// The lowest Kubernetes version that a machine without a pin runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes_version: Option<String>,
    /// Whether an upgrade is running or waits only for its turn. Meanwhile, no new configuration is staged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub due: bool,
    /// The version of the rules under which upgrades and patches began to wait. Only the migration reads this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules_version: Option<i32>,
    /// The TalosOperation that is running, or whose failure stops the upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The last TalosOperation of the unfinished upgrade, which becomes the parent of the next one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// Set while automatic upgrades wait for a new target or for `kubectl ichor resume tcl/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<UpgradeHold>,
    /// The machines that returned to an older Talos version. Each causes only one hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reverted: Vec<String>,
    /// The last 20 upgrades and rollbacks, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<UpgradeRecord>,
}

/// Set while automatic upgrades wait for a new target or for `kubectl ichor resume tcl/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeHold {
    /// The reason of the `UpToDate` condition during the hold.
    #[schemars(with = "String")]
    pub reason: crate::reason::Reason,
    /// What caused the hold.
    pub message: String,
    /// Identifies the held targets. The hold ends when all of them have changed.
    pub targets: Vec<String>,
    /// The skipped machines. The hold also ends when all of them have been removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<String>,
    /// To continue, set the annotation `ichor.maesh.dev/resume-upgrade` to this token.
    pub token: String,
    /// For each held component, a digest of the planned images. An edit of the target counts as a change only if it changes them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub planned: Vec<String>,
    /// Whether the other machines are upgraded without the skipped workers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continues: bool,
}

words! {
    /// How an upgrade ended.
    #[derive(Serialize, Deserialize, JsonSchema)]
    UpgradeOutcome {
        /// The operation finished.
        Complete,
        /// The operation failed.
        Failed,
        /// The operation was deleted before it finished.
        Canceled,
        /// The target changed, or a hold began, before the operation finished.
        Superseded,
        /// A value of a newer release.
        #[serde(other)]
        #[schemars(skip)]
        Unknown,
    }
}

/// One upgrade or rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeRecord {
    /// The name of the TalosOperation.
    pub operation: String,
    /// The UID of the TalosOperation.
    pub uid: String,
    /// The software that the operation changes.
    pub component: Component,
    /// The requested version or image. Absent for a rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// The authenticated user who created the operation, if known, or `system:ichor:automatic` for the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
    /// When the operation was created.
    pub requested_at: Time,
    /// When the operation ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// How the operation ended. `Superseded` means that the target changed, or a hold began, first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<UpgradeOutcome>,
}

/// What an upgrade or rollback operation asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeRequest<'a> {
    /// A Talos version, with each machine's own installer.
    Talos(&'a str),
    /// One installer image.
    Image(&'a str),
    /// A Kubernetes version.
    Kubernetes(&'a str),
    /// Each machine's previous image.
    Rollback,
}

impl<'a> UpgradeRequest<'a> {
    /// The software that the request changes.
    pub fn component(self) -> Component {
        match self {
            Self::Kubernetes(_) => Component::Kubernetes,
            _ => Component::Talos,
        }
    }

    /// The requested version or image.
    pub fn to(self) -> Option<&'a str> {
        match self {
            Self::Talos(to) | Self::Image(to) | Self::Kubernetes(to) => Some(to),
            Self::Rollback => None,
        }
    }
}

impl TalosOperation {
    /// The request, if this is an upgrade or a rollback.
    pub fn upgrade_request(&self) -> Option<UpgradeRequest<'_>> {
        if self.spec.rollback.is_some() {
            return Some(UpgradeRequest::Rollback);
        }
        let upgrade = self.spec.upgrade.as_ref()?;
        Some(match (&upgrade.talos, &upgrade.kubernetes) {
            (Some(version), _) => UpgradeRequest::Talos(version),
            (None, Some(version)) => UpgradeRequest::Kubernetes(version),
            (None, None) => UpgradeRequest::Image(&upgrade.image),
        })
    }

    /// The Talos version that this rollback returns to, if it names one.
    pub fn return_to(&self) -> Option<&str> {
        self.spec.rollback.as_ref()?;
        self.annotation(names::RETURN_TO)
    }

    /// The name of the change that this upgrade or rollback undoes.
    pub fn undoes(&self) -> Option<&str> {
        self.upgrade_request()?;
        self.annotation(names::UNDOES)
    }

    /// The target for which the upgrade planner created this operation. See [`TalosCluster::target_id`].
    pub fn planned_for(&self) -> Option<(Component, &str)> {
        let id = self.annotation(names::AUTOMATIC)?;
        let (key, _) = id.split_once('-')?;
        Some((Component::ALL.into_iter().find(|c| c.key() == key)?, id))
    }

    /// Whether the target has changed, or a hold has begun, since the planner created this operation.
    /// It must then start no further machine.
    pub fn is_superseded(&self, cluster: &TalosCluster) -> bool {
        self.planned_for().is_some_and(|(component, id)| {
            // The next step continues without the machines that a hold is about.
            let is_held = cluster.upgrade_hold().is_some_and(|hold| {
                hold.machines.is_empty() || !hold.machines.iter().all(|name| self.skips(name))
            });
            id != cluster.target_id(component) || is_held
        })
    }
}

impl TalosCluster {
    /// The value of `spec.talos.version` or `spec.kubernetes.version`.
    pub fn target_version(&self, component: Component) -> Option<&str> {
        match component {
            Component::Talos => self.spec.talos.version.as_deref(),
            Component::Kubernetes => self.spec.kubernetes.as_ref()?.version.as_deref(),
        }
    }

    /// The component's entries of `spec.upgrades.via`.
    pub fn via(&self, component: Component) -> &[String] {
        let via = self.spec.upgrades.as_ref().and_then(|u| u.via.as_ref());
        via.map_or(&[], |via| match component {
            Component::Talos => &via.talos,
            Component::Kubernetes => &via.kubernetes,
        })
    }

    /// The value of `spec.upgrades.installers`.
    pub fn installers(&self) -> &[InstallerChoice] {
        self.spec.upgrades.as_ref().map_or(&[], |u| &u.installers)
    }

    /// The first entry of `spec.upgrades.installers` that selects `machine`.
    pub fn installer_entry(&self, machine: &TalosMachine) -> Option<&InstallerChoice> {
        self.installers()
            .iter()
            .find(|c| c.target.includes(machine))
    }

    /// The repository of [`installer_entry`](Self::installer_entry).
    pub fn installer_for(&self, machine: &TalosMachine) -> Option<&str> {
        Some(&self.installer_entry(machine)?.repository)
    }

    /// Whether an upgrade to a new minor version waits for a backup.
    pub fn requires_upgrade_backup(&self) -> bool {
        self.spec
            .upgrades
            .as_ref()
            .is_none_or(|u| u.backup == BackupPolicy::Required)
    }

    /// Whether the spec requests any version or installer. No default makes this true.
    pub fn manages_versions(&self) -> bool {
        Component::ALL.into_iter().any(|c| self.manages(c))
    }

    /// Whether the spec requests a version of `component`, or an installer for Talos.
    pub fn manages(&self, component: Component) -> bool {
        let has_entries = !self.installers().is_empty() || !self.spec.talos.pins.is_empty();
        self.target_version(component).is_some() || (component == Component::Talos && has_entries)
    }

    /// Identifies everything that the spec requests for `component`. Holds store this value, so it
    /// must not change between releases.
    pub fn target_id(&self, component: Component) -> String {
        let installers = if component == Component::Talos {
            self.installers()
        } else {
            &[]
        };
        // The list of extensions changes no image.
        let installers: Vec<_> = installers
            .iter()
            .map(|c| serde_json::json!({"target": c.target, "repository": c.repository}))
            .collect();
        let target = serde_json::json!([
            self.target_version(component),
            self.via(component),
            installers
        ]);
        let digest = |mut value: serde_json::Value| {
            value.sort_all_objects();
            format!("{:.8x}", Sha256::digest(value.to_string()))
        };
        let id = format!("{}-{}", component.key(), digest(target));
        match &self.spec.talos.pins[..] {
            pins @ [_, ..] if component == Component::Talos => {
                format!("{id}+{}", digest(serde_json::json!(pins)))
            }
            _ => id,
        }
    }

    /// The value of `status.upgrade`.
    pub fn upgrade_status(&self) -> Option<&UpgradeStatus> {
        self.status.as_ref()?.upgrade.as_ref()
    }

    /// The value of `status.upgrade.history`.
    pub fn upgrade_history(&self) -> &[UpgradeRecord] {
        self.upgrade_status().map_or(&[], |status| &status.history)
    }

    /// The hold on automatic upgrades.
    pub fn upgrade_hold(&self) -> Option<&UpgradeHold> {
        self.upgrade_status()?.hold.as_ref()
    }

    /// The `UpToDate` condition, unless it describes an older spec.
    pub fn up_to_date(&self) -> Option<&Condition> {
        find_condition(&self.status.as_ref()?.conditions, UP_TO_DATE)
            .filter(|condition| condition.observed_generation == self.metadata.generation)
    }

    /// Whether an upgrade is running or waits only for its turn. A target that the planner has not
    /// seen yet counts. A blocked or held one does not, because its fix may be a patch.
    pub fn upgrade_is_due(&self) -> bool {
        self.upgrade_status().is_some_and(|status| status.due)
            || (self.manages_versions() && self.up_to_date().is_none())
    }
}

impl TalosMachine {
    /// Whether the machine is healthy, including the pods of a control plane.
    pub fn is_serving(&self) -> bool {
        self.is(crate::conditions::READY) && self.unready_control_plane().is_none()
    }

    /// The value of `status.installer`.
    pub fn installer_facts(&self) -> Option<&InstallerFacts> {
        self.status.as_ref()?.installer.as_ref()
    }
}

impl TalosMachineStatus {
    /// Records the running Talos version, and the one before it.
    pub fn set_talos_version(&mut self, version: &str) {
        if self.talos_version.as_deref() != Some(version) {
            let previous = self.talos_version.replace(version.to_owned());
            // Before the machine had a Node, it reported the version of its boot medium.
            self.previous_talos_version = previous.filter(|_| self.kubernetes_version.is_some());
        }
    }
}
