//! Plans `rollback --revert`: the machines and the target versions that undo the last Talos upgrade.

use ichor_api::upgrade::{Component, UpgradeOutcome};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::availability::is_off;
use ichor_rules::membership::may_be_member;

use crate::rollback::{blocker, image, is_selectable};
use crate::{Blocker, Installer, Version, running};

/// After these steps, no machine runs the upgrade, and the spec does not request it.
#[derive(Debug)]
pub struct Revert<'m> {
    /// The Talos version before the upgrade.
    pub version: Version,
    /// The machines to roll back.
    pub machines: Vec<&'m TalosMachine>,
    /// The target versions that change.
    pub targets: Vec<(Component, Version)>,
}

/// Why a revert would leave a machine or the spec behind. The strings name the machine.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// No version is known to return to.
    #[error("{0} has not reported its Talos version")]
    Unknown(String),
    /// A second installation could erase the working boot entry.
    #[error("{0} has not booted since its last installation began")]
    Unbooted(String),
    /// A rollback would pass over the machine.
    #[error("{0} runs the upgrade, and is powered off")]
    Off(String),
    /// The machine was installed with the newer version, or came from another one.
    #[error("{0} has no recorded image of Talos {1} to return to")]
    NoImage(String, Version),
    /// Only Git has the earlier entry.
    #[error(
        "the upgrade changed the entry of {0} in spec.upgrades.installers, and the earlier entry is not recorded"
    )]
    Installer(String),
    /// Nothing records such a revert, so repeating it would undo the upgrade before.
    #[error("the requested upgrade has not begun, and the machines run Talos {0}")]
    NotBegun(Version),
    /// Kubernetes cannot be downgraded.
    #[error("the Kubernetes upgrade that followed is unfinished")]
    Kubernetes,
    /// The machine cannot install its previous image.
    #[error("{0}")]
    Blocked(Blocker),
}

/// Plans the revert. `machines` are those of `cluster`, and keep their order.
pub fn plan<'m>(
    cluster: &TalosCluster,
    machines: impl IntoIterator<Item = &'m TalosMachine>,
) -> Result<Revert<'m>, Refusal> {
    if let Some(reached) = before_untried_target(cluster) {
        return Err(Refusal::NotBegun(reached));
    }
    let members: Vec<_> = machines.into_iter().filter(|m| may_be_member(m)).collect();
    let is_upgraded = |m: &TalosMachine| is_selectable(cluster, m);
    let returning = members
        .iter()
        .filter(|m| is_upgraded(m) || m.pending_installation().is_some_and(|own| own.rollback));
    let previous = returning
        .filter_map(|m| Installer::parse(image(m)?).version)
        .min();
    let version = previous.or_else(|| lowest(&members, Component::Talos));
    let version = version.ok_or_else(|| Refusal::Unknown("the cluster".to_owned()))?;
    let mut machines = Vec::new();
    for &machine in &members {
        let name = machine.metadata.name.clone().unwrap_or_default();
        let pending = machine.pending_installation();
        if pending.is_some_and(|own| !own.rollback) {
            return Err(Refusal::Unbooted(name));
        }
        match running::version(machine, Component::Talos) {
            None => return Err(Refusal::Unknown(name)),
            Some(own) if own <= version && !is_upgraded(machine) => continue,
            Some(_) if is_off(machine) => return Err(Refusal::Off(name)),
            Some(_) => {}
        }
        let Some(old) = image(machine)
            .map(Installer::parse)
            .filter(|old| old.installs(&version))
        else {
            return Err(Refusal::NoImage(name, version));
        };
        if cluster
            .installer_for(machine)
            .is_some_and(|new| Installer::parse(new).schematic != old.schematic)
        {
            return Err(Refusal::Installer(name));
        }
        if let Some(blocker) = blocker(machine).filter(|_| pending.is_none()) {
            return Err(Refusal::Blocked(blocker));
        }
        machines.push(machine);
    }
    let mut targets = Vec::new();
    if target(cluster, Component::Talos).is_some_and(|target| target > version) {
        targets.push((Component::Talos, version.clone()));
        targets.extend(
            unstarted_kubernetes(cluster, &members)?.map(|old| (Component::Kubernetes, old)),
        );
    }
    Ok(Revert {
        version,
        machines,
        targets,
    })
}

fn target(cluster: &TalosCluster, component: Component) -> Option<Version> {
    cluster.target_version(component)?.parse().ok()
}

fn lowest(members: &[&TalosMachine], component: Component) -> Option<Version> {
    members
        .iter()
        .filter(|m| !is_off(m))
        .filter_map(|m| running::version(m, component))
        .min()
}

/// The version of the last upgrade, if it is complete and only the spec has changed since.
fn before_untried_target(cluster: &TalosCluster) -> Option<Version> {
    let mut history = cluster
        .upgrade_status()
        .into_iter()
        .flat_map(|s| &s.history);
    let last = history.rfind(|record| record.component == Component::Talos);
    let complete = last.filter(|record| record.outcome == Some(UpgradeOutcome::Complete));
    complete
        .and_then(|record| record.to.as_ref()?.parse::<Version>().ok())
        .filter(|reached| {
            cluster
                .via(Component::Talos)
                .iter()
                .all(|step| step.parse().as_ref() != Ok(reached))
                && target(cluster, Component::Talos).as_ref() > Some(reached)
        })
}

/// The running Kubernetes version, if its upgrade was to follow. The revert must not start that upgrade.
fn unstarted_kubernetes(
    cluster: &TalosCluster,
    members: &[&TalosMachine],
) -> Result<Option<Version>, Refusal> {
    let old = lowest(members, Component::Kubernetes)
        .filter(|old| target(cluster, Component::Kubernetes).as_ref() > Some(old));
    let mut versions = members.iter().filter_map(|m| running::kubernetes(m).ok());
    match old {
        Some(old) if versions.any(|(_, highest)| highest > old) => Err(Refusal::Kubernetes),
        old => Ok(old),
    }
}
