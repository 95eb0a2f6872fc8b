//! Findings about upgrades that no operation reports.

use ichor_api::conditions::UpgradeReason as Reason;
use ichor_api::installation::InstallReason;

use crate::objects::name_of;
use crate::operation::of_an_operation;
use crate::{Activity, Finding, Group, Subject};

/// An upgrade that is blocked, held or about to start. Operations and restore holds report themselves.
pub fn pending<'a>(group: &Group<'a>) -> Option<Finding<'a>> {
    let condition = group.cluster?.up_to_date()?;
    let operation = &group.cluster?.upgrade_status()?.operation;
    let reason = Reason::parse(&condition.reason);
    if matches!(reason, Some(Reason::VersionsMatch | Reason::Restored))
        || group
            .operations
            .iter()
            .any(|o| o.metadata.name == *operation)
    {
        return None;
    }
    Some(Finding {
        on: Activity {
            kind: "TalosCluster",
            name: group.name.to_owned(),
            reason: condition.reason.clone(),
            moving: reason.is_some_and(|reason| !reason.needs_action()),
            since: Some(condition.last_transition_time.clone()),
            message: condition.message.clone(),
        },
        subject: Subject::Cluster,
    })
}

/// Machines that were left with an installed image, which any reboot activates.
pub fn unbooted<'a>(group: &Group<'a>) -> impl Iterator<Item = Finding<'a>> {
    group.machines.iter().filter_map(|machine| {
        let installation = machine
            .pending_installation()
            .filter(|_| !machine.is_being_deleted() && of_an_operation(machine, group).is_none())?;
        let name = name_of(&machine.metadata);
        Some(Finding {
            on: Activity {
                kind: "TalosMachine",
                name: name.to_owned(),
                reason: InstallReason::UpgradePending.to_string(),
                moving: false,
                since: None,
                message: format!(
                    "an unfinished upgrade ran the installer, so the next boot of {name} may run {}",
                    installation.image
                ),
            },
            subject: Subject::Unbooted(machine),
        })
    })
}
