//! What the machines run, according to their status.

use crate::blocker::unreported;
use ichor_api::TalosMachine;
use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::Component;
pub(crate) use ichor_rollout::stored::name_of as name;

use crate::Version;

/// The machine's Talos version.
pub fn talos(machine: &TalosMachine) -> Result<Version, Obstacle> {
    let reported = parse(machine.talos_version());
    reported.ok_or_else(|| unreported(machine, "its Talos version"))
}

/// The lower and the higher of the versions of the machine's kubelet and API server.
pub fn kubernetes(machine: &TalosMachine) -> Result<(Version, Version), Obstacle> {
    let status = machine.status.as_ref();
    let kubelet = status
        .and_then(|s| parse(s.kubernetes_version.as_deref()))
        .ok_or_else(|| unreported(machine, "its Kubernetes version"))?;
    Ok(
        match status.and_then(|s| parse(s.api_server_version.as_deref())) {
            Some(server) if server < kubelet => (server, kubelet),
            Some(server) => (kubelet, server),
            None => (kubelet.clone(), kubelet),
        },
    )
}

/// The lowest version of `component` that the machine is known to run.
pub fn version(machine: &TalosMachine, component: Component) -> Option<Version> {
    match component {
        Component::Talos => talos(machine).ok(),
        Component::Kubernetes => kubernetes(machine).ok().map(|(lowest, _)| lowest),
    }
}

/// Whether the machine's last change of Talos version was to an older one.
pub fn has_reverted(machine: &TalosMachine) -> bool {
    let previous = machine
        .status
        .as_ref()
        .and_then(|s| parse(s.previous_talos_version.as_deref()));
    previous.is_some_and(|previous| talos(machine).is_ok_and(|now| now < previous))
}

/// Whether Ichor has staged configuration that the machine has not booted yet.
pub fn has_own_staged(machine: &TalosMachine) -> bool {
    let mut entries = machine.status.iter().flat_map(|s| &s.configuration);
    entries.any(|entry| entry.boot_id.is_some()) && machine.waits_for_boot()
}

pub(crate) fn parse(text: Option<&str>) -> Option<Version> {
    text?.parse().ok()
}
