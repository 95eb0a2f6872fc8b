//! Finds the versions through which a machine reaches its target.

use std::collections::{BTreeSet, VecDeque};

use ichor_api::conditions::UpgradeReason as Reason;
use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_text::shell::Command;

use crate::checks::check_pair;
use crate::running::{self, name};
use crate::{Minor, Version, compatibility, needs_install, obstacle, undo};

/// The versions that follow the running one, in order.
pub(crate) type Route = VecDeque<Version>;

/// The Talos versions that `machine` has to install. Without a target, a new installer keeps the version.
pub(crate) fn talos(cluster: &TalosCluster, machine: &TalosMachine) -> Result<Route, Obstacle> {
    let running = running::talos(machine)?;
    let target = cluster.talos_target(machine).map(str::parse).transpose()?;
    let target: Version = target.unwrap_or_else(|| running.clone());
    let is_pinned = cluster.pinned_version(machine).is_some();
    if running > target {
        return Err(if is_pinned {
            ahead_of_pin(cluster, machine, &running, &target)
        } else {
            ahead(cluster, Component::Talos, (machine, &running), &target)
        });
    }
    if !needs_install(cluster, machine, &target) {
        return Ok(Route::new());
    }
    if is_pinned && running.minor() < target.minor() {
        let wanted = cluster.target_version(Component::Kubernetes);
        let wanted = wanted.and_then(|version| version.parse().ok());
        let kubelet = running::kubernetes(machine)?.0;
        let kubelet = wanted.into_iter().fold(kubelet, Version::max).minor();
        if kubelet < compatibility::kubernetes(target.minor()).0 {
            check_pair(target.minor(), kubelet)?;
        }
    }
    stops(cluster, Component::Talos, &running, &target)
}

/// The entries of `via` after `from`, then `target`.
pub(crate) fn stops(
    cluster: &TalosCluster,
    component: Component,
    from: &Version,
    target: &Version,
) -> Result<Route, Obstacle> {
    if from.minor().0 != target.minor().0 {
        return Err(obstacle(
            Reason::UnknownVersion,
            format!(
                "this release of Ichor cannot upgrade {component} to the major version of {target}. Check the version, or upgrade Ichor"
            ),
        ));
    }
    let via = cluster.via(component).iter().map(|text| text.parse());
    let mut stops = via.collect::<Result<BTreeSet<Version>, _>>()?;
    stops.retain(|stop| from < stop && stop < target);
    stops.insert(target.clone());
    let missing: Vec<String> = (from.minor().next().1..target.minor().1)
        .map(|number| Minor(target.minor().0, number))
        .filter(|minor| stops.iter().all(|stop| stop.minor() != *minor))
        .map(|minor| format!("v{minor}.PATCH"))
        .collect();
    if missing.is_empty() {
        return Ok(stops.into_iter().collect());
    }
    Err(obstacle(
        Reason::MinorSkipped,
        format!(
            "{component} cannot skip a minor version between {from} and {target}. Add the latest patch release of each to spec.upgrades.via.{}: [{}]",
            component.key(),
            missing.join(", ")
        ),
    ))
}

/// The blocker for a machine that runs a `newer` version than the cluster's `target`.
pub(crate) fn ahead(
    cluster: &TalosCluster,
    component: Component,
    (machine, newer): (&TalosMachine, &Version),
    target: &Version,
) -> Obstacle {
    let undo = undo::command(cluster, component, (machine, newer), target)
        .map(|command| format!(", or undo that upgrade: {command}"))
        .unwrap_or_default();
    obstacle(
        Reason::Downgrade,
        format!(
            "{} runs {component} {newer}, which is newer than {target}, and Ichor never downgrades automatically. Request {newer} or later (spec.{}.version){undo}",
            name(machine),
            component.key()
        ),
    )
}

fn ahead_of_pin(
    cluster: &TalosCluster,
    machine: &TalosMachine,
    newer: &Version,
    pin: &Version,
) -> Obstacle {
    let undo = Command::new("kubectl ichor undo")
        .arg(format_args!(
            "tcl/{}",
            cluster.metadata.name.as_deref().unwrap_or_default()
        ))
        .namespace(cluster.metadata.namespace.as_deref().unwrap_or_default());
    obstacle(
        Reason::Downgrade,
        format!(
            "{} runs Talos {newer}, which is newer than its pin {pin}, and a pin downgrades no machine. Raise the pin, or return the machine: {undo}",
            name(machine)
        ),
    )
}

/// Whether an upgrade to the Kubernetes version `to` leaves out `machine`, because that worker stays
/// on a Talos that is too old.
pub fn keeps_kubelet(cluster: &TalosCluster, machine: &TalosMachine, to: &Version) -> bool {
    let stays_on = || match talos(cluster, machine) {
        Ok(_) => cluster.pinned_version(machine)?.parse().ok(),
        Err(blocker) if blocker.reason == Reason::MinorSkipped => running::talos(machine).ok(),
        Err(_) => cluster
            .pinned_version(machine)
            .and(running::talos(machine).ok()),
    };
    !machine.is_control_plane()
        && stays_on().is_some_and(|talos| compatibility::kubernetes(talos.minor()).1 < to.minor())
}

/// Lists the pins. Marks those that are older than the cluster's version, or have no effect on `machines`.
pub fn list_pins(cluster: &TalosCluster, machines: &[&TalosMachine]) -> Option<String> {
    let parse = |text: &str| text.parse::<Version>().ok();
    let target = cluster.target_version(Component::Talos).and_then(parse);
    let each = cluster.spec.talos.pins.iter().map(|pin| {
        let selected = || machines.iter().filter(|m| pin.selects(m));
        let mut names = pin.target.machines.iter().flatten();
        match names.find(|named| selected().all(|m| name(m) != *named)) {
            Some(named) => format!("{pin} (no effect on {named}, which is not a worker)"),
            None if selected().next().is_none() => format!("{pin} (selects no worker)"),
            None if parse(&pin.version) < target => format!("{pin} (older than the cluster)"),
            None => pin.to_string(),
        }
    });
    each.reduce(|first, next| format!("{first}; {next}"))
}
