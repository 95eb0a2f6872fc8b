//! Talos versions for single workers.

use std::fmt;

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::target::MachineTarget;
use crate::upgrade::{Component, VERSION_PATTERN};
use crate::{TalosCluster, TalosMachine};

/// The Talos version of a set of workers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = ("!has(self.target.role) || self.target.role == 'worker'", "only workers can be pinned"))]
pub struct Pin {
    /// The workers that run this version. A selected control plane keeps the cluster's version. A label change that alters a worker's pin requires permission to update the TalosCluster.
    pub target: MachineTarget,
    /// The Talos version, such as `v1.14.1`.
    #[schemars(length(max = 64), regex(pattern = VERSION_PATTERN))]
    pub version: String,
}

impl Pin {
    /// Whether the pin selects `machine`. An earlier pin may select the machine too.
    pub fn selects(&self, machine: &TalosMachine) -> bool {
        !machine.is_control_plane() && self.target.includes(machine)
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let machines = match (&self.target.machines, &self.target.selector) {
            (Some(names), _) => names.join(", "),
            (_, Some(selector)) => serde_json::json!(selector).to_string(),
            _ => "all workers".to_owned(),
        };
        write!(f, "{} for {machines}", self.version)
    }
}

/// Takes the worker `name` out of the entries that name it. Entries without machines are removed.
pub fn unpin(pins: &mut Vec<Pin>, name: &str) {
    pins.retain_mut(|pin| {
        let names = pin.target.machines.as_mut();
        names.is_none_or(|names| {
            names.retain(|other| other != name);
            !names.is_empty()
        })
    });
}

/// Pins the worker `name` to `version`. The first match wins, so no entry that selects by role or label may come first.
pub fn pin(pins: &mut Vec<Pin>, name: &str, version: &str) {
    unpin(pins, name);
    let mut leading = pins
        .iter_mut()
        .map_while(|pin| Some((pin.target.machines.as_mut()?, &pin.version)));
    if let Some((names, _)) = leading.find(|(_, pinned)| *pinned == version) {
        names.push(name.to_owned());
        names.sort();
    } else {
        let target = MachineTarget {
            machines: Some(vec![name.to_owned()]),
            ..MachineTarget::default()
        };
        pins.insert(
            0,
            Pin {
                target,
                version: version.to_owned(),
            },
        );
    }
}

/// A [target ID](TalosCluster::target_id) without the part for the pins.
pub fn without_pins(target_id: &str) -> &str {
    target_id.split_once('+').map_or(target_id, |(id, _)| id)
}

impl TalosCluster {
    /// Identifies the release that an upgrade to the version `to` installs for `target_id`. A loss
    /// blocks a release until this ID changes, so pinning another worker must not change the ID.
    pub fn release_id(&self, target_id: &str, to: Option<&str>) -> String {
        let (id, talos) = (without_pins(target_id), &self.spec.talos);
        let is_pinned = |to: &&str| {
            let is_same =
                |version: &String| version.trim_start_matches('v') == to.trim_start_matches('v');
            let mut shared = talos.version.iter().chain(self.via(Component::Talos));
            talos.pins.iter().any(|pin| is_same(&pin.version)) && !shared.any(is_same)
        };
        to.filter(is_pinned)
            .map_or(id.to_owned(), |to| format!("{id}+{to}"))
    }

    /// The version in the first entry of `spec.talos.pins` that selects `machine`.
    pub fn pinned_version(&self, machine: &TalosMachine) -> Option<&str> {
        let pin = self.spec.talos.pins.iter().find(|pin| pin.selects(machine));
        pin.map(|pin| pin.version.as_str())
    }

    /// The Talos version that the spec requests for `machine`.
    pub fn talos_target(&self, machine: &TalosMachine) -> Option<&str> {
        self.pinned_version(machine)
            .or(self.spec.talos.version.as_deref())
    }

    /// The text with which the audit log records a change of `spec.talos.pins`.
    pub fn describe_pins(&self) -> String {
        let each = self.spec.talos.pins.iter().map(Pin::to_string);
        let all = each.reduce(|first, next| format!("{first}; {next}"));
        format!("Talos pins: {}", all.as_deref().unwrap_or("none"))
    }
}
