//! Warns when tuppr upgrades the machines that Ichor manages.

use ichor_api::TalosCluster;

use super::{Check, Found, wrong};
use crate::format::abridged;

pub(super) fn conflict(found: &Found) -> Option<Check> {
    let objects = &found.evidence.tuppr;
    let is_shared = found
        .clusters
        .iter()
        .flatten()
        .flatten()
        .any(TalosCluster::is_local);
    (is_shared && !objects.is_empty()).then(|| {
        wrong(
            "tuppr",
            format!(
                "tuppr also manages these machines ({}). It ignores Ichor's lock, so both could take a control plane down at once. \
                 Move its versions to spec.talos.version and spec.kubernetes.version, and delete its objects. To list them:",
                abridged(objects, 3)
            ),
            found.kubectl("get talosupgrades.tuppr.home-operations.com,kubernetesupgrades.tuppr.home-operations.com"),
        )
    })
}
