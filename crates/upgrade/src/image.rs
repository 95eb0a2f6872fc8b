//! Chooses each machine's installer image.
//!
//! A `-secureboot` image is kept even if the firmware does not enforce Secure Boot, because only such an image can open
//! disks that are sealed to the TPM. A custom installer keeps a tag suffix, such as `-nvidia`, only if Ichor installed
//! it and no entry selects the machine. A machine that boots with GRUB uses its schematic's kernel arguments only with
//! `machine.install.grubUseUKICmdline: true`, or from Talos 1.14 if it has no `machine.install`.

use crate::blocker::unreported;
use ichor_api::conditions::UpgradeReason;
use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::InstallerFacts;
use ichor_api::{TalosCluster, TalosMachine};
use serde::Serialize;

use crate::running::{self, name};
use crate::{Minor, Version, obstacle};

const DEFAULT_FACTORY: &str = "factory.talos.dev";
const PRE_RELEASES: [&str; 3] = ["-alpha", "-beta", "-rc"];
/// The ID of the schematic without customizations, which replaces the generic installer.
pub const EMPTY_SCHEMATIC: &str =
    "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba";
/// The generic installer's repository, without its registry.
pub const GENERIC: &str = "/siderolabs/installer";
/// The last Talos version for which the generic installer is published.
const LAST_GENERIC: Minor = Minor(1, 13);
pub(crate) const METAL: &str = "metal";

/// An installer image, and what its name implies about the system that it installs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Installer {
    /// The complete reference.
    pub image: String,
    /// The reference without its tag and digest.
    pub repository: String,
    /// The tag, if it is a version.
    pub version: Option<Version>,
    /// The schematic, if this is an Image Factory reference.
    pub schematic: Option<String>,
}

/// The parts of `FACTORY/[PLATFORM-]installer[-secureboot]/SCHEMATIC`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FactoryRepository<'a> {
    /// The registry: an Image Factory, or a mirror of one.
    pub factory: &'a str,
    /// Absent in the older form, which is the image for `metal`.
    pub platform: Option<&'a str>,
    /// Whether the image is signed for Secure Boot.
    pub secure_boot: bool,
    /// The ID of the schematic.
    pub schematic: &'a str,
}

impl<'a> FactoryRepository<'a> {
    /// Reads a reference without a tag. `None` if it does not name a schematic.
    pub fn parse(repository: &'a str) -> Option<Self> {
        let (rest, schematic) = repository.rsplit_once('/')?;
        let (factory, kind) = rest.rsplit_once('/')?;
        let plain = kind.strip_suffix("-secureboot");
        let platform = match plain.unwrap_or(kind) {
            "installer" => None,
            other => Some(other.strip_suffix("-installer")?),
        };
        let is_id = schematic.len() == 64 && schematic.bytes().all(|b| b.is_ascii_hexdigit());
        is_id.then_some(Self {
            factory,
            platform,
            secure_boot: plain.is_some(),
            schematic,
        })
    }
}

impl std::fmt::Display for FactoryRepository<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let platform = self.platform.map(|p| format!("{p}-")).unwrap_or_default();
        let suffix = if self.secure_boot { "-secureboot" } else { "" };
        write!(
            f,
            "{}/{platform}installer{suffix}/{}",
            self.factory, self.schematic
        )
    }
}

impl Installer {
    /// Reads an image reference.
    pub fn parse(image: &str) -> Self {
        let (repository, tag) = split(image);
        Self {
            image: image.to_owned(),
            repository: repository.to_owned(),
            version: tag.and_then(|tag| tag.parse().ok()),
            schematic: FactoryRepository::parse(repository).map(|r| r.schematic.to_owned()),
        }
    }

    /// The suffix that marks a custom build in the tag, such as `-nvidia` in `v1.14.1-nvidia`.
    /// Empty for other tags, including Talos' own pre-releases.
    pub fn variant(&self) -> &str {
        let tag = split(&self.image).1.filter(|_| self.version.is_some());
        let suffix = tag.and_then(|tag| Some(&tag[tag.find('-')?..]));
        suffix
            .filter(|suffix| !PRE_RELEASES.iter().any(|name| suffix.starts_with(name)))
            .unwrap_or_default()
    }

    /// The image of `version` from `repository`. In its own repository, it keeps its variant.
    #[must_use]
    pub fn at(&self, repository: &str, version: &Version) -> Self {
        let version = version.to_string();
        let keeps_variant = repository == self.repository && !version.contains('-');
        let variant = if keeps_variant { self.variant() } else { "" };
        Self::parse(&format!("{repository}:{version}{variant}"))
    }

    /// The platform that the installed system runs on, if the name determines it.
    pub fn platform(&self) -> Option<&str> {
        FactoryRepository::parse(&self.repository).map(|r| r.platform.unwrap_or(METAL))
    }

    /// Whether this is the generic installer of a version for which it is not published.
    pub fn is_discontinued(&self) -> bool {
        let version = self.version.as_ref();
        self.repository.ends_with(GENERIC) && version.is_some_and(|v| v.minor() > LAST_GENERIC)
    }

    /// The Image Factory's equivalent of the generic installer.
    pub fn without_customizations(platform: &str, version: &Version) -> Self {
        let repository = FactoryRepository {
            factory: DEFAULT_FACTORY,
            platform: Some(platform),
            secure_boot: false,
            schematic: EMPTY_SCHEMATIC,
        };
        Self::parse(&format!("{repository}:{version}"))
    }

    /// Whether the tag names `version`, or a variant of it.
    pub fn installs(&self, version: &Version) -> bool {
        self.at(&self.repository, version).version == self.version
    }
}

/// The installer in a machine configuration, if an upgrade installs another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, derive_more::Display)]
#[display("another {} than the configured installer {repository}", differs.join(" and "))]
pub struct Difference {
    /// The configured reference, without its tag.
    pub repository: String,
    /// The parts that differ, such as `registry`.
    pub differs: Vec<&'static str>,
}

impl Installer {
    /// How this image differs from the installer in the configuration of `machine`, apart from its version.
    pub fn difference(&self, machine: &TalosMachine) -> Option<Difference> {
        let configured = split(machine.installer_facts()?.configured_image.as_ref()?).0;
        let both = [configured, &self.repository];
        let parts = if let [Some(old), Some(new)] = both.map(FactoryRepository::parse) {
            let platforms = [old, new].map(|r| r.platform.unwrap_or(METAL));
            vec![
                ("registry", old.factory != new.factory),
                ("platform", platforms[0] != platforms[1]),
                ("Secure Boot setting", old.secure_boot != new.secure_boot),
                ("schematic", old.schematic != new.schematic),
            ]
        } else {
            let [old, new] = both.map(|name| name.split_once('/').unwrap_or(("", name)));
            vec![("registry", old.0 != new.0), ("image name", old.1 != new.1)]
        };
        let differs: Vec<_> = parts.into_iter().filter(|p| p.1).map(|p| p.0).collect();
        let repository = configured.to_owned();
        (!differs.is_empty()).then_some(Difference {
            repository,
            differs,
        })
    }
}

/// The repository and the tag.
pub(crate) fn split(image: &str) -> (&str, Option<&str>) {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, Some(tag)),
        _ => (name, None),
    }
}

/// The image that installs `version` on `machine`: from its entry in `spec.upgrades.installers`, or
/// else with its running schematic, platform and Secure Boot setting.
pub fn installer(
    cluster: &TalosCluster,
    machine: &TalosMachine,
    version: &Version,
) -> Result<Installer, Obstacle> {
    match cluster.installer_for(machine) {
        Some(repository) => Ok(Installer::parse(&format!("{repository}:{version}"))),
        None => Installer::like_running(machine, version),
    }
}

impl Installer {
    /// The image that differs from the machine's running system only in its version. What one
    /// machine reports is never used for another.
    pub fn like_running(machine: &TalosMachine, version: &Version) -> Result<Self, Obstacle> {
        let platform = machine.status.as_ref().and_then(|s| s.platform.as_deref());
        let (Some(facts), Some(platform)) = (machine.installer_facts(), platform) else {
            return Err(unreported(machine, "its schematic and platform"));
        };
        let repository = derive(facts, platform).map_err(|cause| {
            obstacle(
                UpgradeReason::InstallerUnknown,
                format!("the installer for {} cannot be derived, because {cause}. Add an entry for the machine to spec.upgrades.installers", name(machine)),
            )
        })?;
        let installed = Self::parse(facts.installed_image.as_deref().unwrap_or_default());
        Ok(installed.at(&repository, version))
    }
}

#[derive(Debug, thiserror::Error)]
enum Underivable {
    #[error("it has the extensions {0} but no schematic")]
    Extensions(String),
    #[error(
        "it runs a Secure Boot image but has no schematic, so the image may be privately signed"
    )]
    PrivatelySigned,
    #[error("it has no schematic and is configured with the custom installer {0}")]
    Custom(String),
    #[error("it reports an invalid factory, platform or schematic")]
    Invalid,
}

fn derive(facts: &InstallerFacts, platform: &str) -> Result<String, Underivable> {
    let is_custom = |repository: &&str| {
        FactoryRepository::parse(repository).is_none() && !repository.ends_with(GENERIC)
    };
    let [installed, configured] = [&facts.installed_image, &facts.configured_image]
        .map(|image| Some(split(image.as_deref()?).0));
    if let Some(repository) = installed.filter(is_custom) {
        return Ok(repository.to_owned());
    }
    let schematic = match (&facts.schematic, configured.filter(is_custom)) {
        (Some(schematic), _) => schematic.as_str(),
        _ if !facts.extensions.is_empty() => {
            return Err(Underivable::Extensions(facts.extensions.join(", ")));
        }
        _ if facts.needs_signed_image() => return Err(Underivable::PrivatelySigned),
        (None, Some(custom)) => return Err(Underivable::Custom(custom.to_owned())),
        (None, None) => EMPTY_SCHEMATIC,
    };
    // A mirror serves images that still name the factory that built them.
    let sources = [installed, configured].into_iter().flatten();
    let source = sources
        .filter_map(FactoryRepository::parse)
        .find_map(|r| (r.schematic == schematic).then_some(r.factory));
    let reported = facts.factory.as_deref().map(|url| {
        url.split_once("://")
            .map_or(url, |(_, rest)| rest)
            .trim_end_matches('/')
    });
    let repository = FactoryRepository {
        factory: source.or(reported).unwrap_or(DEFAULT_FACTORY),
        platform: Some(platform),
        secure_boot: facts.needs_signed_image(),
        schematic,
    }
    .to_string();
    let is_valid = FactoryRepository::parse(&repository).is_some_and(|r| !r.factory.is_empty())
        && repository
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"._:/-".contains(&b));
    is_valid.then_some(repository).ok_or(Underivable::Invalid)
}

/// Whether an automatic upgrade to `version` has work on `machine`: it runs an older version, or
/// that version from another installer than its entry names. Never true for a newer version.
pub fn needs_install(cluster: &TalosCluster, machine: &TalosMachine, version: &Version) -> bool {
    match running::talos(machine) {
        Ok(running) if running == *version => cluster
            .installer_for(machine)
            .is_some_and(|repository| !runs(machine, repository, version)),
        Ok(running) => running < *version,
        Err(_) => true,
    }
}

pub(crate) fn runs(machine: &TalosMachine, repository: &str, version: &Version) -> bool {
    let Some(facts) = machine.installer_facts() else {
        return false;
    };
    match (FactoryRepository::parse(repository), &facts.installed_image) {
        (Some(wanted), _) => facts.schematic.as_deref() == Some(wanted.schematic),
        (None, Some(installed)) => split(installed).0 == repository,
        (None, None) => facts.configured_image == Some(format!("{repository}:{version}")),
    }
}
