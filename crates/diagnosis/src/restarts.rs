//! Decides which machines are expected to be unavailable, so that their alerts can stay quiet.

use ichor_api::TalosMachine;
use ichor_api::conditions::ConfigurationReason::Sending;
use ichor_api::installation::InstallReason::PullingInstaller;
use ichor_api::operation::NodeAction;
use ichor_machine_config::disruption::is_restarting;

use crate::objects::name_of;
use crate::operation::running_operation;
use crate::{Finding, Group, findings};

/// The machines that Ichor is draining, rebooting or restarting a service on. A machine is left
/// out as soon as a finding about it needs action.
pub fn expected<'a>(group: &Group<'a>) -> Vec<&'a TalosMachine> {
    let mut urgent = findings::activities(group);
    urgent.retain(|finding| finding.needs_action(group));
    let is_expected = |machine: &&TalosMachine| {
        let is_rebooting = running_operation(machine, group).is_some_and(|operation| {
            let mut request = operation.spec.node.iter();
            // The machine still runs all of its pods.
            let is_pulling = operation
                .entry(name_of(&machine.metadata))
                .is_some_and(|entry| entry.reason == PullingInstaller);
            !is_pulling && request.all(|node| node.action == NodeAction::Reboot)
        });
        let is_sending = |change: Finding<'_>| change.wait.reason == Sending;
        let is_configured =
            is_restarting(machine) && findings::configuration(machine).is_some_and(is_sending);
        (is_rebooting || is_configured)
            && urgent
                .iter()
                .all(|finding| finding.name != name_of(&machine.metadata))
    };
    group.machines.iter().copied().filter(is_expected).collect()
}
