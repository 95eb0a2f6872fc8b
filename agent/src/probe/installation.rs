//! Reads which Talos system a machine runs, and updates its installation record after a boot.

use ichor_api::common::one_line;
use ichor_api::installation::Installation;
use ichor_api::installation::InstallationState::{Booted, Failed, FellBack};
use ichor_api::upgrade::InstallerFacts;
use ichor_api::volume::WipedVolume;
use ichor_api::{TalosCluster, TalosMachine, TalosMachineStatus};
use ichor_rules::etcd::database::MEMBER_KIND;
use ichor_talos::{CallError, TalosClient};
use ichor_upgrade::compatibility::UKI_COMMAND_LINE;
use ichor_upgrade::{Installer, Version, etcd, extensions};
use serde_json::Value;

use super::components::{ComponentError, documents};
use super::facts::Answer;

/// The kernel arguments that Talos copies from the running system to the installer.
const PRESERVED_ARGUMENTS: [&str; 9] = [
    "em.events_url",
    "module.sig_enforce",
    "net.ifnames",
    "siderolink.api",
    "talos.auditd.disabled",
    "talos.config",
    "talos.dashboard.disabled",
    "talos.events.sink",
    "talos.logging.kernel",
];

/// The most names in one list of the status.
const LIST_LIMIT: usize = 32;
/// More than an installer entry can list, so that no listed extension is cut off.
const EXTENSION_LIMIT: usize = 160;

#[derive(Debug, thiserror::Error)]
pub enum SystemError {
    #[error(transparent)]
    Talos(#[from] CallError),
    #[error(transparent)]
    Configuration(#[from] ComponentError),
}

/// What a machine runs in one boot.
#[derive(Clone, Debug)]
pub struct System {
    pub version: String,
    pub platform: String,
    pub facts: InstallerFacts,
    wiped: Vec<WipedVolume>,
}

impl System {
    /// Returns the system and its active configuration.
    pub async fn read(talos: &TalosClient, boot_id: &str) -> Result<(Self, String), SystemError> {
        let (version, image, (active, persistent)) = tokio::try_join!(
            Box::pin(talos.version()),
            Box::pin(talos.booted_image()),
            Box::pin(talos.configurations())
        )?;
        let documents = documents(&active)?;
        let install = documents
            .iter()
            .find_map(|d| d.pointer("/machine/install"))
            .unwrap_or(&Value::Null);
        let unattended = documents
            .iter()
            .find(|d| d["kind"] == "UnattendedInstallConfig");
        let configured = unattended.map_or(&install["image"], |d| &d["installer"]["image"]);
        let extensions = image.extensions.iter().take(EXTENSION_LIMIT);
        let may_ignore_image =
            !image.uki && unattended.is_none() && install["grubUseUKICmdline"] != true;
        let has_legacy_command_line = may_ignore_image && install.is_object();
        // Without `machine.install`, only a newer installer takes the command line from the image.
        let is_before_default = version
            .tag
            .parse::<Version>()
            .is_ok_and(|v| v.minor() < UKI_COMMAND_LINE);
        let etcd_arguments = documents
            .iter()
            .find_map(|d| d.pointer("/cluster/etcd/extraArgs")?.as_object());
        let etcd_arguments = etcd_arguments
            .into_iter()
            .flatten()
            .map(|(name, _)| name.as_str());
        let endangered_if = |applies: bool| {
            let names = applies.then(|| endangered(install, &image.schematic_text));
            names.unwrap_or_default()
        };
        let facts = InstallerFacts {
            boot_id: one_line(boot_id, 128),
            extensions: extensions.map(|name| one_line(name, 128)).collect(),
            schematic: image.schematic.map(|id| one_line(&id, 128)),
            factory: image.factory.map(|host| one_line(&host, 256)),
            secure_boot: image.secure_boot,
            configured_image: configured
                .as_str()
                .filter(|image| !image.is_empty())
                .map(|image| one_line(image, 512)),
            signed_image: Some(image.signed),
            endangered_kernel_args: endangered_if(has_legacy_command_line),
            legacy_endangered_kernel_args: endangered_if(
                may_ignore_image && !install.is_object() && is_before_default,
            ),
            overlay: overlay(&image.schematic_text),
            ignores_schematic_kernel_args: has_legacy_command_line,
            outdated_etcd_args: bounded(
                etcd_arguments.filter(|name| etcd::is_outdated_argument(name)),
            ),
            has_etcd_document: documents.iter().any(|d| d["kind"] == MEMBER_KIND),
            staged_configuration: persistent.is_some_and(|persistent| persistent != active),
            ..InstallerFacts::default()
        };
        let (version, platform) = (one_line(&version.tag, 64), one_line(&version.platform, 64));
        let system = Self {
            version,
            platform,
            facts,
            wiped: super::volumes::wiped(&documents),
        };
        Ok((system, active))
    }

    /// Reads the system only if the machine has booted, or its status has a fact that is expected to change.
    pub async fn refresh(
        talos: &TalosClient,
        cluster: &TalosCluster,
        machine: &TalosMachine,
        answer: &Answer,
    ) -> Option<Self> {
        // An upgrade of the last member raises this version, and a downgrade of etcd lowers it, without a boot.
        let storage = match answer.member_id {
            Some(_) => storage_version(talos).await,
            None => None,
        };
        let is_current = machine.installer_facts().is_some_and(|facts| {
            facts.boot_id == answer.boot_id
                && !facts.staged_configuration
                // Earlier releases recorded fewer facts.
                && facts.signed_image.is_some()
                && machine.wiped_volumes().is_some()
                && facts.endangered_kernel_args.is_empty()
                && facts.legacy_endangered_kernel_args.is_empty()
                && facts.outdated_etcd_args.is_empty()
                && extensions::missing(cluster, machine).is_empty()
                && !(facts.ignores_schematic_kernel_args && cluster.installer_for(machine).is_some())
                && (storage.is_none() || storage == facts.etcd_storage_version)
        });
        if is_current {
            return None;
        }
        let read = Self::read(talos, &answer.boot_id).await;
        let (mut system, _) = read.inspect_err(|error| tracing::debug!(machine = machine.metadata.name, %error, "cannot read the machine's image")).ok()?;
        system.facts.etcd_storage_version = storage;
        Some(system)
    }

    /// Whether the version, the schematic and the platform are those that `image` names.
    pub fn runs(&self, image: &str) -> bool {
        let installer = Installer::parse(image);
        let tag = installer
            .version
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default();
        tag.strip_prefix(&self.version)
            .is_some_and(|suffix| suffix.is_empty() || suffix == installer.variant())
            && (installer.schematic.is_none() || installer.schematic == self.facts.schematic)
            && installer
                .platform()
                .is_none_or(|platform| platform == self.platform)
    }

    /// `talosctl rollback` can undo an installation without changing the version. That counts as a
    /// fallback, or the planner would install the same image again.
    fn undoes_schematic_change(&self, record: &Installation) -> bool {
        record.previous_image.as_deref().is_some_and(|previous| {
            self.runs(previous)
                && Installer::parse(previous).version == Installer::parse(&record.image).version
        })
    }

    pub fn store(&self, status: &mut TalosMachineStatus) {
        let mut installed = status
            .installer
            .take()
            .and_then(|facts| facts.installed_image);
        if let Some(record) = &mut status.installation
            && record.boot_id != self.facts.boot_id
            && record.state != Failed
        {
            if self.runs(&record.image) {
                record.state = Booted;
                installed = Some(record.image.clone());
            } else if record.state == Booted && !self.undoes_schematic_change(record) {
                // Something else has replaced the image, so the record describes no way back.
                status.installation = None;
            } else if record.state != FellBack {
                (record.state, record.reported) = (FellBack, false);
            }
        }
        status.wiped_volumes = Some(self.wiped.clone());
        status.set_talos_version(&self.version);
        status.platform = Some(self.platform.clone());
        status.installer = Some(InstallerFacts {
            installed_image: installed.filter(|image| self.runs(image)),
            ..self.facts.clone()
        });
    }
}

/// The storage version of the machine's etcd member, if that responds.
pub async fn storage_version(talos: &TalosClient) -> Option<String> {
    let status = talos.etcd_status().await.ok()?;
    Some(one_line(&status.storage_version, 32))
}

/// The names of the arguments that the installer would drop from GRUB's command line. Values may be secret.
fn endangered(install: &Value, schematic: &str) -> Vec<String> {
    let schematic = documents(schematic).unwrap_or_default();
    let sources = schematic
        .iter()
        .map(|d| &d["customization"])
        .chain([install]);
    let arguments = sources.filter_map(|source| source["extraKernelArgs"].as_array());
    let names = arguments
        .flatten()
        .filter_map(|argument| argument.as_str()?.split('=').next());
    bounded(names.filter(|name| !PRESERVED_ARGUMENTS.contains(name)))
}

fn overlay(schematic: &str) -> Option<String> {
    let documents = documents(schematic).ok()?;
    let name = documents.first()?["overlay"]["name"].as_str();
    name.filter(|name| !name.is_empty())
        .map(|name| one_line(name, 128))
}

pub fn bounded<'n>(names: impl Iterator<Item = &'n str>) -> Vec<String> {
    names
        .take(LIST_LIMIT)
        .map(|name| one_line(name, 128))
        .collect()
}

#[cfg(test)]
mod tests {
    use ichor_api::installation::InstallationState::{Installed, Unconfirmed};
    use serde_json::json;

    use super::*;

    fn system(boot_id: &str, version: &str, schematic: &str) -> System {
        let facts = InstallerFacts {
            boot_id: boot_id.to_owned(),
            schematic: Some(schematic.repeat(64)),
            ..InstallerFacts::default()
        };
        System {
            wiped: Vec::new(),
            version: version.to_owned(),
            platform: "metal".to_owned(),
            facts,
        }
    }

    #[test]
    fn a_boot_succeeds_only_with_the_installed_version_and_schematic() {
        for (state, system, expected) in [
            (Installed, system("old", "v1.14.1", "a"), Some(Installed)),
            (Installed, system("new", "v1.14.10", "a"), Some(Booted)),
            (Installed, system("new", "v1.14.1", "a"), Some(FellBack)),
            (Installed, system("new", "v1.14.10", "b"), Some(FellBack)),
            (Unconfirmed, system("new", "v1.14.10", "a"), Some(Booted)),
            (FellBack, system("new", "v1.14.10", "a"), Some(Booted)),
            (Failed, system("new", "v1.14.1", "a"), Some(Failed)),
            (Booted, system("new", "v1.15.0", "a"), None),
            (Booted, system("new", "v1.14.10", "b"), Some(FellBack)),
            (Booted, system("new", "v1.14.10", "c"), None),
        ] {
            let image = format!("factory.test/metal-installer/{}:v1.14.10", "a".repeat(64));
            let installation = Some(Installation {
                previous_image: Some(image.replace(&"a".repeat(64), &"b".repeat(64))),
                image,
                state,
                boot_id: "old".to_owned(),
                ..Installation::default()
            });
            let mut status = TalosMachineStatus {
                installation,
                ..TalosMachineStatus::default()
            };
            system.store(&mut status);
            assert_eq!(
                status.installation.map(|record| record.state),
                expected,
                "{state:?} {system:?}"
            );
            assert_eq!(
                status.installer.unwrap().installed_image.is_some(),
                expected == Some(Booted)
            );
        }
        let running = system("new", "v1.14.1", "a");
        assert!(running.runs("registry.test/installer:v1.14.1-nvidia"));
        assert!(!running.runs("registry.test/installer:v1.14.1-rc.1"));
        for (kind, expected) in [("installer", true), ("nocloud-installer", false)] {
            let image = format!("factory.test/{kind}/{}:v1.14.1", "a".repeat(64));
            assert_eq!(running.runs(&image), expected);
        }
    }

    #[test]
    fn endangered_arguments_omit_values_and_what_talos_preserves() {
        let install = json!({"extraKernelArgs": ["net.ifnames=0", "token=secret", "nosmt"]});
        assert_eq!(endangered(&install, ""), ["token", "nosmt"]);
        let schematic = "customization:\n  extraKernelArgs: [net.ifnames=0, iommu=pt]\n";
        assert_eq!(endangered(&json!({}), schematic), ["iommu"]);
    }
}
