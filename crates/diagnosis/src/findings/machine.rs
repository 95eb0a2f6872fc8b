//! Findings about one machine.

use std::time::Duration;

use ichor_api::cluster::RemovalOutcome;
use ichor_api::conditions::{
    CONFIG_APPLIED, ConfigurationReason, JOINING, MachineReadyReason, READY,
};
use ichor_api::reason::Reason;
use ichor_api::{Condition, TalosMachine};
use ichor_rules::availability::is_off;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::from_condition;
use crate::objects::name_of;
use crate::{Activity, Finding, Group, Subject};

/// How long a machine may be unhealthy after a reboot that a paused operation no longer follows.
const RESTART: Duration = Duration::from_mins(15);

/// When the removal's current step started or, if the removal is blocked, when it became blocked.
pub fn since<'m>(machine: &'m TalosMachine, removal: &'m Condition) -> &'m Time {
    let status = machine.removal();
    let mut steps = status.iter().flat_map(|status| &status.steps);
    let step = steps.find(|step| step.name == removal.reason);
    step.map_or(&removal.last_transition_time, |step| &step.started_at)
}

/// A machine that was declared again after its removal, and has not been seen since the reset.
pub fn awaiting_power_on<'a>(machine: &'a TalosMachine, group: &Group<'_>) -> Option<Finding<'a>> {
    let name = name_of(&machine.metadata);
    let removals = group.cluster?.status.as_ref()?.removals.iter();
    let last = removals
        .filter(|r| r.machine == name)
        .max_by_key(|r| r.finished_at.0)?;
    let reason = MachineReadyReason::parse(&machine.condition(READY)?.reason)?;
    let is_unseen = matches!(
        reason,
        MachineReadyReason::NotApproved | MachineReadyReason::NodeUnreachable
    ) && machine.status.as_ref()?.maintenance.is_none()
        && machine.condition(JOINING).is_none()
        && machine.identity().node_id.is_none();
    (is_unseen && last.outcome == RemovalOutcome::NotSeenAgain).then(|| Finding {
        on: Activity {
            kind: "TalosMachine",
            name: name.to_owned(),
            reason: "AwaitingPowerOn".to_owned(),
            moving: false,
            since: Some(last.finished_at.clone()),
            message: format!(
                "{name} has not appeared in maintenance mode at {} since its reset, and is probably powered off",
                machine.spec.address
            ),
        },
        subject: Subject::PowerOn(machine),
    })
}

/// Control plane pods that are not ready. That is expected while the machine joins.
pub fn control_plane(machine: &TalosMachine) -> Option<Finding<'_>> {
    let condition = machine.unready_control_plane()?;
    let joins = machine.is(JOINING);
    Some(Finding {
        on: from_condition("TalosMachine", name_of(&machine.metadata), condition, joins),
        subject: Subject::ControlPlane(machine),
    })
}

/// Reports a machine whose TalosConfigPatches are not fully applied.
pub fn configuration(machine: &TalosMachine) -> Option<Finding<'_>> {
    let condition = machine.condition(CONFIG_APPLIED)?;
    let reason = ConfigurationReason::parse(&condition.reason)?;
    let moving = matches!(
        reason,
        ConfigurationReason::Waiting | ConfigurationReason::Sending
    );
    let name = name_of(&machine.metadata);
    (reason != ConfigurationReason::Applied).then(|| Finding {
        on: from_condition("TalosMachine", name, condition, moving),
        subject: Subject::Configuration(machine),
    })
}

/// A configuration change whose wait needs action.
pub(super) fn blocked_configuration<'a>(
    machine: &'a TalosMachine,
    group: &Group<'_>,
) -> Option<Finding<'a>> {
    let obstacle = machine.configuration_obstacle()?;
    let mut finding = configuration(machine)?;
    finding.on = Activity {
        reason: obstacle.reason.clone(),
        moving: false,
        since: Some(obstacle.since.clone()),
        message: obstacle.message.clone(),
        ..finding.on
    };
    finding.needs_action(group).then_some(finding)
}

/// The recorded losses of a machine. They need action only after those of an ordinary restart would have ended.
pub fn damage(machine: &TalosMachine) -> Option<Finding<'_>> {
    let name = name_of(&machine.metadata);
    let own = machine
        .damage()
        .into_iter()
        .flat_map(|record| &record.losses);
    let workloads = machine
        .workload_losses()
        .iter()
        .map(|loss| (loss.message.as_str(), &loss.since));
    let (losses, starts): (Vec<_>, Vec<_>) = own
        .map(|loss| (loss.message.as_str(), &loss.since))
        .chain(workloads)
        .unzip();
    let finding = Finding {
        on: Activity {
            kind: "TalosMachine",
            name: name.to_owned(),
            reason: Reason::NotRecovered.to_string(),
            moving: false,
            since: Some(starts.into_iter().min()?.clone()),
            message: format!(
                "{name} has not recovered from its last change: {}",
                losses.join("; ")
            ),
        },
        subject: Subject::Damaged(machine),
    };
    Some(finding)
}

/// The fault of `machine` that the `step` of its operation neither reports nor may be repairing.
pub fn unreported_by<'a>(
    step: &Finding<'_>,
    machine: &'a TalosMachine,
    group: &Group<'_>,
) -> Option<Finding<'a>> {
    match Reason::parse(&step.on.reason)? {
        // The step itself names the pods, which take a moment after every reboot.
        Reason::AwaitingDaemonSets => damage(machine)
            .filter(|loss| group.age(loss.on.since.as_ref()) >= Duration::from_mins(1)),
        Reason::RolloutPaused if !super::has_moved(machine) => unready(machine)
            .or_else(|| control_plane(machine))
            .filter(|fault| group.age(fault.on.since.as_ref()) >= RESTART)
            .or_else(|| damage(machine)),
        _ => None,
    }
}

/// Reports a machine that is not healthy. For an unapproved machine, that is not a problem.
pub fn unready(machine: &TalosMachine) -> Option<Finding<'_>> {
    let ready = machine.condition(READY)?;
    let is_healthy = ready.reason == MachineReadyReason::Healthy.as_str();
    let mut on = from_condition("TalosMachine", name_of(&machine.metadata), ready, false);
    if is_off(machine) {
        on.reason = Reason::PoweredOff.to_string();
        on.message = format!(
            "{} is unreachable, and has the annotation may-be-off",
            on.name
        );
    }
    (!is_healthy).then_some(Finding {
        on,
        subject: Subject::Machine(machine),
    })
}
