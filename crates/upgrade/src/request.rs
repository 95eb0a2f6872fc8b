//! The operation for the first step of a plan, and the work that goes before that operation.

use ichor_api::operation::{RebootOperation, UpgradeOperation};
use ichor_api::target::MachineTarget;
use ichor_api::upgrade::Component;
use ichor_api::{TalosMachine, TalosOperation, TalosOperationSpec};
use ichor_rules::membership::may_be_member;

use crate::running::name;
use crate::{Hop, Plan};

/// The most machines that one TalosOperation can name. The next operation takes the rest.
const MACHINE_LIMIT: usize = 256;

impl Plan {
    /// Adds the first step to `spec`: the staged reboots, or else `hop`.
    pub fn request(&self, hop: &Hop, machines: &[TalosMachine], spec: &mut TalosOperationSpec) {
        if !self.staged_reboots.is_empty() {
            let target = named(self.staged_reboots.iter().cloned());
            spec.reboot = Some(RebootOperation { target, mode: None });
            return;
        }
        let approved = machines.iter().filter(|m| m.spec.approved).count();
        let upgrade = spec.upgrade.insert(UpgradeOperation::default());
        match hop.component {
            Component::Talos => {
                upgrade.talos = Some(hop.to.to_string());
                upgrade.target = (hop.machines.len() < approved)
                    .then(|| named(hop.machines.iter().map(|m| m.name.clone())));
            }
            Component::Kubernetes => upgrade.kubernetes = Some(hop.to.to_string()),
        }
    }
}

/// The work that has to end before the agent creates the operation. It follows the word "waits".
pub fn predecessor(machines: &[TalosMachine], operations: &[TalosOperation]) -> Option<String> {
    let mut members = machines.iter().filter(|m| may_be_member(m));
    let is_reboot = |o: &&TalosOperation| o.spec.reboot.is_some() && !o.phase().is_over();
    // A reboot does not boot an installed image, so it may be waiting for the upgrade.
    if let Some(reboot) = operations.iter().find(is_reboot)
        && members.clone().all(|m| m.pending_installation().is_none())
    {
        let name = reboot.metadata.name.as_deref().unwrap_or_default();
        return Some(format!("for TalosOperation {name}"));
    }
    let failed = name(members.find(|m| m.boot_failure().is_some_and(|boot| !boot.reverted))?);
    Some(format!("until the configuration of {failed} is reverted"))
}

/// A target with as many of `names` as one operation can take.
pub fn named(names: impl IntoIterator<Item = String>) -> MachineTarget {
    MachineTarget {
        machines: Some(names.into_iter().take(MACHINE_LIMIT).collect()),
        ..MachineTarget::default()
    }
}
