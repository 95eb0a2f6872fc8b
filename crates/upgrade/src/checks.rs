//! The rules for one upgrade. They also apply to an operation that a user created.

use crate::blocker::unreported;
use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason, UpgradeReason as Reason};
use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_text::shell::Command;

use crate::compatibility::{self, OLDEST_UPGRADABLE, UKI_COMMAND_LINE};
use crate::image::{FactoryRepository, METAL};
use crate::running::{self, name};
use crate::{Installer, Minor, Version, etcd, extensions, obstacle};
use ichor_rules::membership::may_be_member;

/// Whether `installer` may be installed on `machine` now.
pub fn check_install(machine: &TalosMachine, installer: &Installer) -> Result<(), Obstacle> {
    check_machine(machine, installer)?;
    if running::has_own_staged(machine) {
        return Err(staged(machine));
    }
    let Some(to) = &installer.version else {
        return Ok(());
    };
    let from = running::talos(machine)?;
    if to.minor() > from.minor().next() {
        return Err(skips(Component::Talos, machine, &from, to));
    }
    etcd::check(machine, &from, to)?;
    check_minor(machine, &from, to)?;
    let storage = machine.installer_facts();
    let storage = storage.and_then(|facts| facts.etcd_storage_version.as_deref()?.parse().ok());
    check_storage(machine, &from, to, storage.as_ref())
}

/// Whether the machine's Talos and Kubernetes allow the minor version of `to`. No downgrade of etcd fixes this.
pub(crate) fn check_minor(
    machine: &TalosMachine,
    from: &Version,
    to: &Version,
) -> Result<(), Obstacle> {
    // A repair within a minor version must not depend on the Node.
    if to.minor() == from.minor() {
        return Ok(());
    }
    // An unknown etcd may be unable to read the data of a newer one.
    let has_unknown_etcd = machine.is_control_plane() && compatibility::etcd(to.minor()).is_none();
    if to.minor() < from.minor()
        && (has_unknown_etcd || !compatibility::installs_over(to.minor()).contains(from.minor()))
    {
        return Err(obstacle(
            Reason::Downgrade,
            format!(
                "Talos {to} is not known to install over {from}, which {} runs. Choose a newer version",
                name(machine)
            ),
        ));
    }
    let (lowest, highest) = running::kubernetes(machine)?;
    check_pair(to.minor(), lowest.minor())?;
    check_pair(to.minor(), highest.minor())
}

/// The part of [`check_install`] that earlier steps of a plan do not change.
pub(crate) fn check_machine(machine: &TalosMachine, installer: &Installer) -> Result<(), Obstacle> {
    let name = name(machine);
    let platform = machine.status.as_ref().and_then(|s| s.platform.as_deref());
    if platform == Some("container") {
        return Err(obstacle(
            Reason::NotUpgradable,
            format!(
                "{name} runs in a container, where Talos cannot be upgraded. Replace the container"
            ),
        ));
    }
    check_talos_api(machine)?;
    let facts = machine
        .installer_facts()
        .ok_or_else(|| unreported(machine, "its schematic and platform"))?;
    if let Some(given) = FactoryRepository::parse(&installer.repository) {
        let fitting = FactoryRepository {
            platform: platform.filter(|name| given.platform.is_some() || *name != METAL),
            secure_boot: facts.needs_signed_image(),
            ..given
        };
        if fitting.to_string() != installer.repository {
            return Err(obstacle(
                Reason::InstallerMismatch,
                format!(
                    "{} does not fit {name}, which runs on the platform {} {} a Secure Boot image. Use {fitting}",
                    installer.repository,
                    platform.unwrap_or("unknown"),
                    if facts.needs_signed_image() {
                        "with"
                    } else {
                        "without"
                    },
                ),
            ));
        }
    }
    check_kernel_args(name, &facts.endangered_kernel_args)?;
    if facts.staged_configuration && !running::has_own_staged(machine) {
        return Err(staged(machine));
    }
    Ok(())
}

/// The checks that apply to an upgrade to a version, but neither to a rollback nor to an explicit image.
pub fn check_planned(
    cluster: &TalosCluster,
    machine: &TalosMachine,
    installer: &Installer,
) -> Result<(), Obstacle> {
    if let Some(facts) = machine.installer_facts()
        && installer
            .version
            .as_ref()
            .is_none_or(|v| v.minor() < UKI_COMMAND_LINE)
    {
        check_kernel_args(name(machine), &facts.legacy_endangered_kernel_args)?;
    }
    if let Some(version) = &installer.version {
        extensions::check_retired(cluster, machine, version)?;
    }
    crate::overlay::check(cluster, machine, None)
}

fn check_kernel_args(name: &str, endangered: &[String]) -> Result<(), Obstacle> {
    if !endangered.is_empty() {
        return Err(obstacle(
            Reason::KernelArgsEndangered,
            format!(
                "an upgrade would drop these kernel arguments of {name}: {}. Add any that its schematic lacks to one in spec.upgrades.installers. Then remove machine.install.extraKernelArgs, and set machine.install.grubUseUKICmdline to true",
                endangered.join(", ")
            ),
        ));
    }
    Ok(())
}

/// Older versions cannot pull an image or run an installer on request.
fn check_talos_api(machine: &TalosMachine) -> Result<(), Obstacle> {
    let version = running::talos(machine)?;
    if version.minor() >= OLDEST_UPGRADABLE {
        return Ok(());
    }
    Err(obstacle(
        Reason::NotUpgradable,
        format!(
            "{} runs Talos {version}, and Ichor requires {OLDEST_UPGRADABLE} or later. Upgrade it with talosctl first",
            name(machine)
        ),
    ))
}

fn staged(machine: &TalosMachine) -> Obstacle {
    let name = name(machine);
    // During a trial, the stored configuration differs from the active one too.
    if machine
        .condition(CONFIG_APPLIED)
        .is_some_and(|c| c.reason == ConfigurationReason::Sending)
    {
        let message = format!("{name} is still receiving a configuration change");
        return obstacle(Reason::UpgradeWaiting, message);
    }
    let reboot = Command::new("kubectl ichor reboot")
        .arg(name)
        .namespace(machine.metadata.namespace.as_deref().unwrap_or_default());
    obstacle(
        Reason::ConfigurationStaged,
        format!(
            "{name} has a staged configuration, which the installer would not validate. To apply it first: {reboot}"
        ),
    )
}

fn skips(component: Component, machine: &TalosMachine, from: &Version, to: &Version) -> Obstacle {
    obstacle(
        Reason::MinorSkipped,
        format!(
            "{} runs {component} {from}, so {to} would skip a minor version. Upgrade to {} first",
            name(machine),
            from.minor().next()
        ),
    )
}

/// The etcd of Talos `to`, if it is older than that of Talos `from`.
pub(crate) fn older_etcd(from: &Version, to: &Version) -> Option<Minor> {
    let older = compatibility::etcd(to.minor()).filter(|_| to.minor() < from.minor())?;
    (compatibility::etcd(from.minor()) != Some(older)).then_some(older)
}

/// Whether the etcd of Talos `to` can read data with the version `storage`.
pub(crate) fn check_storage(
    machine: &TalosMachine,
    from: &Version,
    to: &Version,
    storage: Option<&Version>,
) -> Result<(), Obstacle> {
    let Some(etcd) = older_etcd(from, to).filter(|_| machine.is_control_plane()) else {
        return Ok(());
    };
    let storage = storage.ok_or_else(|| unreported(machine, "its etcd storage version"))?;
    if storage.minor() <= etcd {
        return Ok(());
    }
    let downgrade = downgrade_command(machine, etcd);
    Err(obstacle(
        Reason::EtcdDowngrade,
        format!(
            "{} cannot return to Talos {to}, whose etcd {etcd} cannot read the storage version {}. Take a backup, then downgrade etcd first: {downgrade}",
            name(machine),
            storage.minor()
        ),
    ))
}

pub(crate) fn downgrade_command(member: &TalosMachine, etcd: Minor) -> Command {
    let talosctl = Command::new("talosctl").flag("--nodes", &member.spec.address);
    talosctl.words("etcd downgrade enable").arg(etcd)
}

/// Whether a machine that runs the first pair of Talos and Kubernetes may change to the second.
pub(crate) fn check_change(running: (Minor, Minor), next: (Minor, Minor)) -> Result<(), Obstacle> {
    // An untested Talos that runs the pair has disproved the formula.
    if running == next && compatibility::is_untested(Component::Talos, next.0) {
        return Ok(());
    }
    check_pair(next.0, next.1)
}

/// Whether `talos` supports `kubernetes`.
pub fn check_pair(talos: Minor, kubernetes: Minor) -> Result<(), Obstacle> {
    let range = compatibility::kubernetes(talos);
    if range.contains(kubernetes) {
        return Ok(());
    }
    let fix = if kubernetes < range.0 {
        let oldest = range.0;
        format!("Set spec.kubernetes.version to a release of {oldest} or later")
    } else {
        let needed = compatibility::talos_for(kubernetes);
        format!("Kubernetes {kubernetes} needs Talos {needed}, so set spec.talos.version too")
    };
    Err(obstacle(
        Reason::UnsupportedPair,
        format!("Talos {talos} supports Kubernetes {range}, not {kubernetes}. {fix}"),
    ))
}

/// Whether the cluster of `machines` may change to the Kubernetes version `to` now.
pub fn check_kubernetes<'m>(
    machines: impl IntoIterator<Item = &'m TalosMachine>,
    to: &Version,
) -> Result<(), Obstacle> {
    let mut versions = Vec::new();
    for machine in machines.into_iter().filter(|m| may_be_member(m)) {
        check_talos_api(machine)?;
        let talos = running::talos(machine)?.minor();
        let (lowest, highest) = running::kubernetes(machine)?;
        check_change((talos, lowest.minor()), (talos, to.minor()))?;
        if highest.minor() > to.minor() {
            return Err(obstacle(
                Reason::Downgrade,
                format!(
                    "{} runs Kubernetes {highest}, which cannot return to {to}. Choose a release of {} or later",
                    name(machine),
                    highest.minor()
                ),
            ));
        }
        versions.push((machine, lowest, highest));
    }
    // A kubelet may catch up with its API server in one step.
    let catches_up = versions
        .iter()
        .all(|(m, _, highest)| !m.is_control_plane() || highest.minor() == to.minor());
    for (machine, lowest, _) in &versions {
        if to.minor() > lowest.minor().next() && (machine.is_control_plane() || !catches_up) {
            return Err(skips(Component::Kubernetes, machine, lowest, to));
        }
    }
    Ok(())
}

/// Whether Kubernetes supports `kubelet` beside `api_server`: at most three minor versions older.
pub fn is_within_skew(kubelet: &Version, api_server: &Version) -> bool {
    kubelet.minor().1.saturating_add(3) >= api_server.minor().1
}

/// Whether the API servers may go `from` one version `to` another while `node` keeps its `kubelet`.
pub fn check_kubelet(
    node: &str,
    kubelet: &Version,
    from: &Version,
    to: &Version,
) -> Result<(), Obstacle> {
    if from.minor() >= to.minor() || is_within_skew(kubelet, to) {
        return Ok(());
    }
    Err(obstacle(
        Reason::UnsupportedPair,
        format!(
            "Kubernetes {to} does not support the kubelet {kubelet} of Node {node}, which this upgrade does not include. Upgrade or remove that Node first"
        ),
    ))
}

/// Whether the backup that a new minor version requires can be taken.
pub fn check_backup(cluster: &TalosCluster) -> Result<(), Obstacle> {
    if cluster.spec.backup.is_some() || !cluster.requires_upgrade_backup() {
        return Ok(());
    }
    Err(obstacle(
        Reason::BackupRequired,
        "an upgrade to a new minor version requires an etcd backup, and none is configured. Set spec.backup, or set spec.upgrades.backup to Skip",
    ))
}
