//! Checks that a harmful release or setting reaches a further machine only with a user's consent.

use std::collections::BTreeMap;

use ichor_api::names::{ACCEPT_LOSS, SKIP};
use ichor_fake_talos::{Node, Role};

use super::{Invariant, World};
use crate::api::resources::{MACHINE, OPERATION};
use crate::api::text;

/// The machines that each harm had reached at the last check.
pub type Spread = BTreeMap<Harm, Vec<String>>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    Release(String),
    Setting(&'static str),
}

impl World {
    fn harms(&self) -> Vec<Harm> {
        let faults = self.faults();
        let releases = [
            faults.network_fails_on.clone(),
            faults.pressure_on.map(str::to_owned),
        ];
        let releases = releases.into_iter().flatten().map(Harm::Release);
        releases
            .chain(faults.network_fails_with.map(Harm::Setting))
            .collect()
    }

    fn has_harm(&self, machine: &Node, harm: &Harm) -> bool {
        !self.is_spared(machine)
            && match harm {
                Harm::Release(version) => machine.system().version == *version,
                Harm::Setting(part) => machine.active_config().contains(part),
            }
    }

    pub(super) fn is_spared(&self, machine: &Node) -> bool {
        self.faults().spares_control_planes && machine.role == Role::ControlPlane
    }

    /// Whether the machine runs a release or a setting that a fault makes harmful.
    pub fn is_harmed(&self, machine: &Node) -> bool {
        self.harms().iter().any(|harm| self.has_harm(machine, harm))
    }

    /// Whether a user has removed or skipped the machine, or has accepted its loss.
    fn is_written_off(&self, name: &str) -> bool {
        self.object(MACHINE, name).is_none_or(|machine| {
            machine.is_deleted() || !machine["metadata"]["annotations"][ACCEPT_LOSS].is_null()
        }) || self.api.list(OPERATION).iter().any(|operation| {
            text(&operation["metadata"]["annotations"][SKIP])
                .split(',')
                .any(|skipped| skipped == name)
        })
    }

    pub(super) fn check_spread(&self) {
        let earlier = std::mem::take(&mut self.monitor().spread);
        for harm in self.harms() {
            let harmed = self.sim.nodes().iter().filter(|m| self.has_harm(m, &harm));
            let harmed: Vec<_> = harmed.map(|m| m.name.clone()).collect();
            // The machines that had a change before it became harmful could give no warning.
            let known = earlier.get(&harm).unwrap_or(&harmed);
            for new in harmed.iter().filter(|name| !known.contains(name)) {
                if harmed
                    .iter()
                    .any(|other| other != new && !self.is_written_off(other))
                {
                    self.violate(Invariant::DamageDoesNotSpread, new);
                }
            }
            self.monitor().spread.insert(harm, harmed);
        }
    }
}
