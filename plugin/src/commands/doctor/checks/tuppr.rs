//! Warns when tuppr upgrades the machines that Ichor manages.

use ichor_text::abridged;

use super::{Check, Found, State, check};

pub(super) fn conflict(found: &Found) -> Option<Check> {
    let objects = &found.evidence.tuppr;
    let local: Vec<_> = found.clusters().filter(|c| c.is_local()).collect();
    if local.is_empty() || objects.is_empty() {
        return None;
    }
    let (state, when) = if local.iter().all(|cluster| cluster.is_observed()) {
        (State::Warning, "Before you switch to Manage mode, set")
    } else {
        (State::Wrong, "Set")
    };
    let message = format!(
        "tuppr also manages these machines ({}). It ignores Ichor's lock, so both could take a control plane down at once. \
         {when} spec.talos.version and spec.kubernetes.version to the running versions, and delete tuppr's objects. To list them:",
        abridged(objects, 3)
    );
    let list = found.kubectl(
        "get talosupgrades.tuppr.home-operations.com,kubernetesupgrades.tuppr.home-operations.com",
    );
    Some(check("tuppr", state, message).with_commands([list]))
}
