//! Gives a TalosMachine the status that it would have if it ran the earlier revision, so that the
//! planners need no cluster.

use ichor_api::machine::{MachineIdentity, TalosMachineStatus};
use ichor_api::upgrade::InstallerFacts;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_upgrade::{FactoryRepository, Version, compatibility, extensions, overlay};

use super::forecast::Cluster;

/// `new` as a member of its cluster that runs the version `talos`.
pub fn member(new: &TalosMachine, talos: Option<&Version>) -> TalosMachine {
    let identity = MachineIdentity {
        node_id: new.metadata.name.clone(),
        ..MachineIdentity::default()
    };
    let status = TalosMachineStatus {
        identity: Some(identity),
        talos_version: talos.map(Version::to_string),
        ..TalosMachineStatus::default()
    };
    TalosMachine {
        status: Some(status),
        ..new.clone()
    }
}

/// The version to which the machine is pinned before the merge. A new machine joins with its pin.
pub fn earlier_pin(
    cluster: &Cluster<'_>,
    (old, new): (Option<&TalosMachine>, &TalosMachine),
) -> Option<Version> {
    let (cluster, machine) = cluster.old.zip(old).unwrap_or((cluster.new, new));
    cluster.pinned_version(machine)?.parse().ok()
}

/// Like [`member`], with the Kubernetes version and the installer that the earlier revision gives it.
pub fn installed(
    cluster: &Cluster<'_>,
    (old, new): (Option<&TalosMachine>, &TalosMachine),
    [talos, kubernetes]: &[Version; 2],
) -> TalosMachine {
    let pin = earlier_pin(cluster, (old, new));
    let talos = pin.as_ref().unwrap_or(talos);
    // A pinned worker keeps the last kubelet that its Talos supports.
    let limit = pin
        .as_ref()
        .map(|pin| compatibility::kubernetes(pin.minor()).1);
    let kept = limit.filter(|limit| *limit < kubernetes.minor());
    let kept: Option<Version> = kept.and_then(|limit| format!("{limit}.0").parse().ok());
    let kubernetes = kept.as_ref().unwrap_or(kubernetes);
    let wanted = cluster.new.installer_entry(new);
    let running = cluster
        .old
        .zip(old)
        .and_then(|(own, old)| TalosCluster::installer_entry(own, old));
    // An unknown machine is assumed to fit its new installer.
    let platform = [running, wanted]
        .into_iter()
        .flatten()
        .find_map(|entry| FactoryRepository::parse(&entry.repository));
    let mut facts = InstallerFacts {
        secure_boot: platform.is_some_and(|own| own.secure_boot),
        ..InstallerFacts::default()
    };
    if let Some(running) = running {
        // Only the Image Factory knows whether a schematic has the extensions of its list.
        let listed = wanted
            .filter(|own| own.repository == running.repository)
            .unwrap_or(running);
        facts.extensions = listed
            .extensions
            .iter()
            .map(|name| extensions::short(name).to_owned())
            .collect();
        facts.signed_image = Some(facts.secure_boot);
        facts.schematic =
            FactoryRepository::parse(&running.repository).map(|own| own.schematic.to_owned());
        facts.installed_image = Some(format!("{}:{talos}", running.repository));
        facts.overlay = running.overlay.clone().filter(|own| own != overlay::NONE);
    }
    let mut machine = member(new, Some(talos));
    let status = machine.status.get_or_insert_default();
    status.kubernetes_version = Some(kubernetes.to_string());
    status.platform = Some(
        platform
            .and_then(|own| own.platform)
            .unwrap_or("metal")
            .to_owned(),
    );
    status.installer = Some(facts);
    machine
}
