//! Findings about upgrades that no operation reports.

use std::time::Duration;

use ichor_api::conditions::UpgradeReason as Reason;
use ichor_api::installation::InstallReason;
use ichor_upgrade::running;

use crate::objects::name_of;
use crate::operation::of_an_operation;
use crate::{Finding, Group, Subject};

/// An upgrade that is blocked, held or about to start. Operations, and the holds after a restore
/// or a migration, report themselves.
pub fn pending<'a>(group: &Group<'a>) -> Option<Finding<'a>> {
    let condition = group.cluster?.up_to_date()?;
    let operation = &group.cluster?.upgrade_status()?.operation;
    let reason = Reason::of(condition.reason);
    if matches!(
        reason,
        Some(Reason::VersionsMatch | Reason::Restored | Reason::IchorUpgraded)
    ) || super::expected::of_cluster(condition.reason, group)
        || group
            .operations
            .iter()
            .any(|o| o.metadata.name == *operation)
    {
        return None;
    }
    let finding = Subject::Cluster.reporting(group.name, condition);
    Some(finding.moving(!condition.reason.needs_action(Duration::MAX)))
}

/// Machines that were left with an installed image, which any reboot activates.
pub fn unbooted<'a>(group: &Group<'a>) -> impl Iterator<Item = Finding<'a>> {
    group.machines.iter().filter_map(|machine| {
        let installation = machine
            .pending_installation()
            .filter(|_| !machine.is_being_deleted() && of_an_operation(machine, group).is_none())?;
        let name = name_of(&machine.metadata);
        let message = format!(
            "an unfinished upgrade ran the installer, so the next boot of {name} may run {}",
            installation.image
        );
        Some(Subject::Unbooted(machine).finding(name, InstallReason::UpgradePending, message))
    })
}

/// The pending upgrade, without the machines that report their versions only after their join.
pub fn upgrade_plan(group: &Group<'_>) -> ichor_upgrade::Plan {
    let is_starting = |machine| {
        super::is_joining(machine, group)
            || (super::expected::is_new(machine, group) && running::kubernetes(machine).is_err())
    };
    let joined = group.machines.iter().copied().filter(|m| !is_starting(m));
    let plan = group.cluster.map(|c| ichor_upgrade::plan(c, joined));
    plan.unwrap_or_default()
}
