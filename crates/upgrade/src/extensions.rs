//! Compares the system extensions that an installer entry lists with those that a machine runs.
//!
//! An upgrade to a Talos version that has retired an extension is blocked, also from Git, until the user confirms the
//! successor with `kubectl ichor extensions add SUCCESSOR --replace RETIRED`.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::conditions::UpgradeReason;
use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::InstallerChoice;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_text::abridged;
use ichor_text::shell::Command;

use crate::image::{EMPTY_SCHEMATIC, runs};
use crate::running::{self, name};
use crate::{Minor, Version, obstacle};

/// Talos reports these as extensions, but its image builder generates them.
const GENERATED: [&str; 2] = ["modules.dep", "embedded-config"];

/// Former names, for which the Image Factory installs the extension with the second name.
const RENAMED: [(&str, &str); 11] = [
    ("amdgpu-firmware", "amdgpu"),
    ("gasket", "gasket-driver"),
    ("i915-ucode", "i915"),
    ("nonfree-kmod-nvidia", "nonfree-kmod-nvidia-lts"),
    ("nvidia-container-toolkit", "nvidia-container-toolkit-lts"),
    ("nvidia-fabricmanager", "nvidia-fabric-manager-lts"),
    (
        "nvidia-open-gpu-kernel-modules",
        "nvidia-open-gpu-kernel-modules-lts",
    ),
    ("talos-vmtoolsd", "vmtoolsd-guest-agent"),
    ("usb-modem", "usb-modem-drivers"),
    ("v4l-uvc", "v4l-uvc-drivers"),
    ("xe-guest-utilities", "xen-guest-agent"),
];

/// Extensions that a Talos version no longer has, each with its successor. The Image Factory installs
/// the successor instead, although that is another driver.
const RETIRED: [(Minor, &str, &str); 1] = [(
    Minor(1, 15),
    "nonfree-kmod-nvidia-lts",
    "nvidia-open-gpu-kernel-modules-lts",
)];

/// Whether Talos `version` has replaced `extension` by another.
pub fn is_retired(extension: &str, version: &Version) -> bool {
    let mut rows = RETIRED.iter();
    rows.any(|(since, name, _)| version.minor() >= *since && *name == current(extension))
}

/// Whether Talos `version` still has the extensions that the next image of `machine` is known to include.
pub(crate) fn check_retired(
    cluster: &TalosCluster,
    machine: &TalosMachine,
    version: &Version,
) -> Result<(), Obstacle> {
    let entry = cluster.installer_entry(machine);
    let kept = reported(machine).filter(|_| entry.is_none_or(|entry| has_booted(machine, entry)));
    let listed = entry.into_iter().flat_map(|entry| &entry.extensions);
    let next: Vec<_> = (listed.map(String::as_str))
        .chain(kept.unwrap_or_default())
        .collect();
    let mut rows = RETIRED.iter();
    let Some((since, retired, successor)) =
        rows.find(|(since, retired, _)| version.minor() >= *since && contains(&next, retired))
    else {
        return Ok(());
    };
    let swap = Command::new("kubectl ichor extensions add")
        .arg(successor)
        .flag("--replace", retired)
        .flag("--machine", name(machine))
        .flag("--of", cluster.metadata.name.as_deref().unwrap_or_default())
        .namespace(cluster.metadata.namespace.as_deref().unwrap_or_default());
    Err(obstacle(
        UpgradeReason::ExtensionMissing,
        format!(
            "Talos {since} no longer has {retired}, which the image of {} includes. If the hardware supports its successor, swap the two: {swap}",
            name(machine)
        ),
    ))
}

/// The name without its publisher, which is how Talos reports an extension.
pub fn short(extension: &str) -> &str {
    extension.rsplit('/').next().unwrap_or(extension)
}

/// The short name that the extension has today.
pub fn current(extension: &str) -> &str {
    let short = short(extension);
    let renamed = RENAMED.iter().find(|(former, _)| *former == short);
    renamed.map_or(short, |(_, current)| *current)
}

/// Whether `names` has `extension`, under any of its names. A name may omit the publisher.
pub fn contains(names: &[impl AsRef<str>], extension: &str) -> bool {
    let is_same = |name: &str| {
        let publishers = name.rsplit_once('/').zip(extension.rsplit_once('/'));
        current(name) == current(extension) && publishers.is_none_or(|(a, b)| a.0 == b.0)
    };
    names.iter().any(|name| is_same(name.as_ref()))
}

/// The extensions that the machine runs, if it has reported them.
pub fn reported(machine: &TalosMachine) -> Option<Vec<&str>> {
    let facts = machine.installer_facts().filter(|f| f.lists_extensions())?;
    let names = facts.extensions.iter().map(String::as_str);
    Some(names.filter(|name| !GENERATED.contains(name)).collect())
}

/// Whether the machine runs the installer of `entry`, in any version.
pub fn has_booted(machine: &TalosMachine, entry: &InstallerChoice) -> bool {
    running::talos(machine).is_ok_and(|version| runs(machine, &entry.repository, &version))
}

/// Describes how the installer entries change the extensions of `machines`, such as `add iscsi-tools`.
pub fn request<'m>(
    cluster: &TalosCluster,
    machines: impl IntoIterator<Item = &'m TalosMachine>,
) -> Option<String> {
    let mut changes = BTreeMap::<_, BTreeSet<_>>::new();
    for machine in machines {
        if let Some((entry, running)) = cluster.installer_entry(machine).zip(reported(machine))
            && !has_booted(machine, entry)
            // An entry without a list can have any extensions.
            && (!entry.extensions.is_empty() || entry.repository.ends_with(EMPTY_SCHEMATIC))
        {
            for added in entry.extensions.iter().filter(|e| !contains(&running, e)) {
                changes.entry("add").or_default().insert(short(added));
            }
            for removed in running.iter().filter(|e| !contains(&entry.extensions, e)) {
                changes.entry("remove").or_default().insert(short(removed));
            }
        }
    }
    changes
        .into_iter()
        .map(|(verb, names)| format!("{verb} {}", abridged(&Vec::from_iter(names), 3)))
        .reduce(|added, removed| format!("{added}, {removed}"))
}

/// The listed extensions that the machine lacks although it runs its entry's installer.
pub fn missing<'c>(cluster: &'c TalosCluster, machine: &TalosMachine) -> Vec<&'c str> {
    let entry = cluster.installer_entry(machine);
    let entry = entry.filter(|entry| has_booted(machine, entry));
    let (Some(entry), Some(reported)) = (entry, reported(machine)) else {
        return Vec::new();
    };
    let listed = entry.extensions.iter().map(String::as_str);
    listed.filter(|name| !contains(&reported, name)).collect()
}

/// Whether `machine` has the extensions that its entry lists. `machines` are all of the cluster's.
pub fn check(
    cluster: &TalosCluster,
    machine: &TalosMachine,
    machines: &[&TalosMachine],
) -> Result<(), Obstacle> {
    let missing = missing(cluster, machine);
    if missing.is_empty() {
        return Ok(());
    }
    check_retired(cluster, machine, &running::talos(machine)?)?;
    let entry = cluster.installer_entry(machine);
    let mut peers = machines.to_vec();
    peers.retain(|m| cluster.installer_entry(m) == entry);
    let add = Command::new("kubectl ichor extensions add").args(&missing);
    Err(obstacle(
        UpgradeReason::ExtensionMissing,
        format!(
            "{} runs its installer from spec.upgrades.installers, but without the listed extensions {}. Correct the list, or add them to the schematic: {}",
            name(machine),
            missing.join(", "),
            selecting(add, &peers, machines)
                .flag("--of", cluster.metadata.name.as_deref().unwrap_or_default())
                .namespace(cluster.metadata.namespace.as_deref().unwrap_or_default())
        ),
    ))
}

/// Appends the flags of `kubectl ichor extensions` that select exactly `chosen` among `machines`.
pub fn selecting(
    command: Command,
    chosen: &[&TalosMachine],
    machines: &[&TalosMachine],
) -> Command {
    let role = chosen.first().map(|m| m.spec.role).filter(|role| {
        let with_role = machines.iter().filter(|m| m.spec.role == *role);
        chosen.iter().all(|m| m.spec.role == *role) && with_role.count() == chosen.len()
    });
    match role {
        _ if chosen.len() == machines.len() => command,
        Some(role) => command.flag("--role", role.as_str()),
        None => {
            let names: Vec<_> = chosen.iter().map(|m| name(m)).collect();
            command.flag("--machine", names.join(","))
        }
    }
}
