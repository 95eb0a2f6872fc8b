//! Findings about one machine.

use std::time::Duration;

use ichor_api::cluster::RemovalOutcome;
use ichor_api::conditions::{
    CONFIG_APPLIED, ConfigurationReason, JOINING, MachineReadyReason, READY, REMOVAL,
};
use ichor_api::reason::Reason;
use ichor_api::upgrade::Component;
use ichor_api::{Condition, TalosMachine};
use ichor_rules::availability::is_off;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::objects::name_of;
use crate::{Finding, Group, Subject};

/// How long a machine may be unhealthy after a reboot that a paused operation no longer follows.
const RESTART: Duration = Duration::from_mins(15);

/// When the removal's current step started or, if the removal is blocked, when it became blocked.
pub fn since<'m>(machine: &'m TalosMachine, removal: &'m Condition) -> &'m Time {
    let status = machine.removal();
    let mut steps = status.iter().flat_map(|status| &status.steps);
    let step = steps.find(|step| step.name == removal.reason.as_str());
    step.map_or(&removal.last_transition_time, |step| &step.started_at)
}

/// The step of a deleted machine's removal.
pub(crate) fn removal(machine: &TalosMachine) -> Finding<'_> {
    let (subject, name) = (Subject::Machine(machine), name_of(&machine.metadata));
    let Some(step) = machine.condition(REMOVAL) else {
        let message = format!("the agent has not started the removal of {name}");
        let finding = subject.finding(name, Reason::Deleting, message);
        return finding.since(&machine.metadata.deletion_timestamp);
    };
    let mut finding = subject.reporting(name, step).since(since(machine, step));
    if let Some(operation) = machine.reset().map(|reset| &reset.operation) {
        finding.wait.message = format!("reset by TalosOperation {operation}: {}", step.message);
    }
    finding.moving(machine.is(REMOVAL))
}

/// A machine that was declared again after its removal, and has not been seen since the reset.
pub fn awaiting_power_on<'a>(machine: &'a TalosMachine, group: &Group<'_>) -> Option<Finding<'a>> {
    let name = name_of(&machine.metadata);
    let removals = group.cluster?.status.as_ref()?.removals.iter();
    let last = removals
        .filter(|r| r.machine == name)
        .max_by_key(|r| r.finished_at.0)?;
    let reason = MachineReadyReason::of(machine.condition(READY)?.reason)?;
    let is_unseen = matches!(
        reason,
        MachineReadyReason::NotApproved | MachineReadyReason::NodeUnreachable
    ) && machine.status.as_ref()?.maintenance.is_none()
        && machine.condition(JOINING).is_none()
        && machine.identity().node_id.is_none();
    let message = format!(
        "{name} has not appeared in maintenance mode at {} since its reset, and is probably powered off",
        machine.spec.address
    );
    let finding = Subject::PowerOn(machine).finding(name, Reason::AwaitingPowerOn, message);
    (is_unseen && last.outcome == RemovalOutcome::NotSeenAgain)
        .then(|| finding.since(&last.finished_at))
}

/// The step of a join, from the approval on.
pub fn join(machine: &TalosMachine) -> Option<Finding<'_>> {
    use MachineReadyReason::{Maintenance, NotApproved};
    let (subject, name) = (Subject::Machine(machine), name_of(&machine.metadata));
    if let Some(step) = machine.condition(JOINING) {
        return Some(subject.reporting(name, step).moving(machine.is(JOINING)));
    }
    let is_requested = machine.spec.approved && machine.spec.join.is_some();
    let message = "join requested; waiting for the agent";
    let ready = machine.condition(READY);
    let probe = ready.filter(|ready| ready.observed_generation == machine.metadata.generation);
    let since = probe.map(|ready| &ready.last_transition_time);
    (is_requested && matches!(machine.ready_reason()?, Maintenance | NotApproved))
        .then(|| subject.finding(name, Reason::Pending, message).since(since))
}

/// Whether the machine's join is neither blocked nor overdue, so that it need not be healthy yet.
pub fn is_joining(machine: &TalosMachine, group: &Group<'_>) -> bool {
    join(machine).is_some_and(|step| !step.needs_action(group))
}

/// Control plane pods that are not ready.
pub fn control_plane(machine: &TalosMachine) -> Option<Finding<'_>> {
    let condition = machine.unready_control_plane()?;
    Some(Subject::ControlPlane(machine).reporting(name_of(&machine.metadata), condition))
}

/// Reports a machine whose TalosConfigPatches are not fully applied.
pub fn configuration(machine: &TalosMachine) -> Option<Finding<'_>> {
    let condition = machine.condition(CONFIG_APPLIED)?;
    let reason = ConfigurationReason::of(condition.reason)?;
    let moving = matches!(
        reason,
        ConfigurationReason::Waiting | ConfigurationReason::Sending
    );
    let finding = Subject::Configuration(machine).reporting(name_of(&machine.metadata), condition);
    (reason != ConfigurationReason::Applied).then(|| finding.moving(moving))
}

/// A refused change of an unhealthy machine, which may need that change in order to recover.
pub(crate) fn refused_repair(machine: &TalosMachine) -> Option<Finding<'_>> {
    ichor_machine_config::repair::fault(machine)?;
    configuration(machine).filter(|found| found.wait.reason == ConfigurationReason::Refused)
}

/// A configuration change that waits at a gate, under the reason of that gate.
pub(crate) fn gated_configuration(machine: &TalosMachine) -> Option<Finding<'_>> {
    let obstacle = machine.configuration_obstacle()?;
    let Finding { name, subject, .. } = configuration(machine)?;
    Some(subject.waiting(&name, obstacle.clone()))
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
    let (since, losses) = (starts.into_iter().min()?, losses.join("; "));
    let context = format!("{name} has not recovered from its last change");
    let finding = Subject::Damaged(machine).finding(name, Reason::NotRecovered, losses);
    Some(finding.introduced(&context).since(since))
}

/// The fault of `machine` that the `step` of its operation neither reports nor may be repairing.
pub fn unreported_by<'a>(
    step: &Finding<'_>,
    machine: &'a TalosMachine,
    group: &Group<'_>,
) -> Option<Finding<'a>> {
    match step.wait.reason {
        // The step itself names the pods, which take a moment after every reboot.
        Reason::AwaitingDaemonSets => damage(machine)
            .filter(|loss| group.age(loss.wait.since.as_ref()) >= Duration::from_mins(1)),
        Reason::RolloutPaused if !super::has_moved(machine) => unready(machine)
            .or_else(|| control_plane(machine))
            .filter(|fault| group.age(fault.wait.since.as_ref()) >= RESTART)
            .or_else(|| damage(machine)),
        _ => None,
    }
}

/// Reports a machine that is not healthy. For an unapproved machine, that is not a problem.
pub fn unready(machine: &TalosMachine) -> Option<Finding<'_>> {
    let ready = machine.condition(READY)?;
    let is_healthy = ready.reason == MachineReadyReason::Healthy;
    let name = name_of(&machine.metadata);
    let mut finding = Subject::Machine(machine).reporting(name, ready);
    if is_off(machine) {
        finding.wait.reason = Reason::PoweredOff;
        finding.wait.message = format!("{name} is unreachable, and has the annotation may-be-off");
    }
    (!is_healthy).then_some(finding)
}

/// The version of a machine that is off, if that version is newer than the machine's target.
pub(crate) fn undone_release(machine: &TalosMachine, group: &Group<'_>) -> Option<String> {
    let cluster = group.cluster.filter(|_| is_off(machine))?;
    Component::ALL.into_iter().find_map(|component| {
        let target = match component {
            Component::Talos => cluster.talos_target(machine),
            Component::Kubernetes => cluster.target_version(component),
        };
        let running = ichor_upgrade::running::version(machine, component)?;
        (running > target?.parse().ok()?).then(|| format!("{component} {running}"))
    })
}

/// Adds to `finding` that its machine boots a release that the spec has given up.
pub(super) fn with_undone_release<'a>(
    mut finding: Finding<'a>,
    machine: &TalosMachine,
    group: &Group<'_>,
) -> Finding<'a> {
    if let Some(release) = undone_release(machine, group) {
        let name = &finding.name;
        finding.wait.message = format!(
            "{name} is powered off, and still has {release}, which is newer than its target"
        );
    }
    finding
}
