//! Collects what `status` and `why` report: work in progress, blocked work, unhealthy objects and
//! machines that were left unwiped.

use ichor_api::cluster::{AbandonedRemoval, NotWiped, RemovalOutcome};
use ichor_api::common::find_condition;
use ichor_api::conditions::{
    BlockedReason as Reason, CONFIG_APPLIED, ClusterReason, ConfigurationReason, HEALTHY, JOINING,
    MachineReadyReason, READY, REMOVAL, RESTORED, RolloutReason, TRANSITIONING,
};
use ichor_api::machine::DrainStatus;
use ichor_api::operation::OperationPhase;
use ichor_api::restore::HeldWorkKind;
use ichor_api::{Condition, ConditionStatus, TalosCluster, TalosMachine, TalosOperation};
use ichor_text::{count, printable};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;

use crate::age::Clock;
use crate::format::{Format, abridged};
use crate::resources::name_of;
use crate::view::drain;
use crate::view::operation::{self, of_an_operation, running_operation};
use crate::view::status::Group;
use ichor_api::reason;

/// Work that is in progress, or that is blocked for a reported reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Activity {
    /// Kind of the object.
    pub kind: &'static str,
    /// The object's name.
    pub name: String,
    /// The condition's reason.
    pub reason: String,
    /// Whether the work is progressing. Otherwise it is waiting or needs attention.
    pub moving: bool,
    /// When this state began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The cause, or the current step.
    pub message: String,
}

/// The subject of an issue.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// The agent, which has stopped updating the cluster's status.
    Agent,
    /// A machine that has not booted since its removal reset it.
    PowerOn(&'a TalosMachine),
    /// The cluster.
    Cluster,
    /// A machine.
    Machine(&'a TalosMachine),
    /// A machine whose running configuration does not match its TalosConfigPatches.
    Configuration(&'a TalosMachine),
    /// A control plane whose static pods are not ready.
    ControlPlane(&'a TalosMachine),
    /// A machine that an unfinished upgrade installed, and that has not booted since.
    Unbooted(&'a TalosMachine),
    /// Rollouts that a user has paused or canceled.
    Rollouts,
    /// An operation, or one of its machines.
    Operation(&'a TalosOperation),
    /// A machine that was removed without being wiped.
    NotWiped(&'a NotWiped),
    /// A machine whose removal was abandoned by force.
    Abandoned(&'a AbandonedRemoval),
}

/// An activity and its subject.
#[derive(Clone, Debug)]
pub struct Trouble<'a> {
    /// The activity.
    pub on: Activity,
    /// The subject that the activity affects.
    pub subject: Subject<'a>,
}

impl Trouble<'_> {
    /// Whether this is the hold after an etcd restore, or work that it holds.
    pub fn is_held(&self, group: &Group<'_>) -> bool {
        let holds = |kind, machine: &TalosMachine| {
            let mut held = group.held().iter();
            held.any(|work| work.kind == kind && work.name == name_of(&machine.metadata))
        };
        match self.subject {
            _ if self.on.reason == Reason::Restored.as_str() => true,
            Subject::Configuration(machine) => {
                self.on.moving && holds(HeldWorkKind::Configuration, machine)
            }
            Subject::Machine(machine) => {
                holds(HeldWorkKind::Join, machine) || holds(HeldWorkKind::Removal, machine)
            }
            _ => false,
        }
    }

    /// Whether a user needs to act.
    pub fn needs_action(&self, group: &Group<'_>) -> bool {
        let needs_action = reason::needs_action(&self.on.reason, group.age(self.on.since.as_ref()));
        let Subject::Operation(operation) = self.subject else {
            return !self.on.moving && needs_action;
        };
        let is_reason = |reason: RolloutReason| self.on.reason == reason.as_str();
        !self.on.moving
            && match operation.phase() {
                // A single request that expired leaves nothing to repair.
                OperationPhase::Failed => operation.is_rollout() || operation.is_automatic(),
                OperationPhase::Paused => !is_reason(RolloutReason::RolloutPaused),
                // A machine in flight will free a slot.
                OperationPhase::Running if is_reason(RolloutReason::MaxUnavailable) => false,
                _ => needs_action,
            }
    }

    /// The cause in brief. For a blocked drain, counts replace the agent's full list of pods.
    pub fn cause(&self) -> String {
        let blocked = self.on.reason == Reason::DrainFailed.as_str();
        let drain = match self.subject {
            Subject::Machine(machine) if blocked => machine.drain_under_way(),
            _ => None,
        };
        let held = |drain: &DrainStatus| {
            let budget = drain.pods.iter().find_map(|pod| pod.budget.as_ref())?;
            let (budget, left) = (drain::budget(budget), drain.remaining);
            Some(format!(
                "PodDisruptionBudget {budget} blocks the drain, with {left} of {} left",
                count(drain.total, "pod")
            ))
        };
        printable(drain.and_then(held).as_ref().unwrap_or(&self.on.message)).into_owned()
    }

    /// Whether the machine lacks a change only because another machine failed to boot with it.
    fn is_withheld(&self) -> bool {
        self.on.reason == ConfigurationReason::Reverted.as_str()
            && matches!(self.subject, Subject::Configuration(m) if m.boot_failure().is_none())
    }

    /// Describes the activity and its duration, without the cause.
    pub fn headline(&self, format: &Format) -> String {
        let lasting = format.clock.lasting(self.on.since.as_ref());
        let is_paused =
            matches!(self.subject, Subject::Operation(o) if o.phase() == OperationPhase::Paused);
        let state = if is_paused
            && !self.on.moving
            && self.on.reason != RolloutReason::RolloutPaused.as_str()
        {
            " (paused)"
        } else if self.on.reason == Reason::DrainFailed.as_str() {
            " (retrying)"
        } else {
            ""
        };
        let reason = if self.is_withheld() {
            "change withheld"
        } else if is_paused && self.on.reason == OperationPhase::Complete.as_str() {
            "recovered"
        } else {
            &self.on.reason
        };
        printable(&format!("{}: {reason}{lasting}{state}", self.on.name)).into_owned()
    }
}

/// When the removal's current step started or, if the removal is blocked, when it became blocked.
pub fn since<'m>(machine: &'m TalosMachine, removal: &'m Condition) -> &'m Time {
    let status = machine.status.as_ref().and_then(|s| s.removal.as_ref());
    let mut steps = status.iter().flat_map(|status| &status.steps);
    let step = steps.find(|step| step.name == removal.reason);
    step.map_or(&removal.last_transition_time, |step| &step.started_at)
}

fn from_condition(kind: &'static str, name: &str, condition: &Condition, moving: bool) -> Activity {
    Activity {
        kind,
        name: name.to_owned(),
        reason: condition.reason.clone(),
        moving,
        since: Some(condition.last_transition_time.clone()),
        message: condition.message.clone(),
    }
}

/// Returns a group's current activities, starting with those of the cluster itself.
pub fn activities<'a>(group: &Group<'a>) -> Vec<Trouble<'a>> {
    let mut found = clusters_own(group);
    // Unusable credentials cause other findings, such as the hold for a possible restore.
    found.sort_by_key(|trouble| trouble.on.reason != Reason::CredentialsInvalid.as_str());
    found.extend(operation::matters(group));
    found.extend(super::upgrade::unbooted(group));
    for machine in &group.machines {
        let name = name_of(&machine.metadata);
        let on = if let Some(finalizers) = machine.kept_by_others() {
            Activity {
                kind: "TalosMachine",
                name: name.to_owned(),
                reason: "ForeignFinalizer".to_owned(),
                moving: false,
                since: machine.metadata.deletion_timestamp.clone(),
                message: format!(
                    "Ichor has finished with this machine, but another controller's finalizer blocks the deletion of the TalosMachine: {}",
                    finalizers.join(", ")
                ),
            }
        } else if machine.is_being_deleted() {
            match machine.condition(REMOVAL) {
                Some(removal) => {
                    let moving = removal.status == ConditionStatus::True;
                    let since = Some(since(machine, removal).clone());
                    Activity {
                        since,
                        message: match machine.reset() {
                            Some(reset) => format!(
                                "reset by TalosOperation {}: {}",
                                reset.operation, removal.message
                            ),
                            None => removal.message.clone(),
                        },
                        ..from_condition("TalosMachine", name, removal, moving)
                    }
                }
                None => Activity {
                    kind: "TalosMachine",
                    name: name.to_owned(),
                    reason: "Deleting".to_owned(),
                    moving: false,
                    since: machine.metadata.deletion_timestamp.clone(),
                    message: format!("the agent has not started the removal of {name}"),
                },
            }
        } else if group.is_orphaned() && !machine.spec.approved && !machine.spec.rejected {
            // The agent reports this only after the approval.
            Activity {
                kind: "TalosMachine",
                name: name.to_owned(),
                reason: MachineReadyReason::ClusterMissing.as_str().to_owned(),
                moving: false,
                since: None,
                message: format!(
                    "TalosCluster {} does not exist in namespace {}",
                    group.name, group.namespace
                ),
            }
        } else if let Some(matter) =
            of_an_operation(machine, group).or_else(|| awaiting_power_on(machine, group))
        {
            found.push(matter);
            continue;
        } else if let Some(trouble) = unready(machine)
            && machine.spec.approved
            && machine
                .condition(READY)
                .is_some_and(|c| c.status != ConditionStatus::True)
        {
            trouble.on
        } else {
            found.extend(control_plane(machine));
            found.extend(configuration(machine));
            continue;
        };
        let subject = Subject::Machine(machine);
        found.push(Trouble { on, subject });
    }
    found
}

/// Whether etcd's only fault is one member whose machine Ichor is rebooting or shutting down.
fn is_planned_outage(group: &Group<'_>) -> bool {
    let etcd = group.cluster.and_then(|c| c.status.as_ref()?.etcd.as_ref());
    let Some(etcd) = etcd.filter(|etcd| etcd.leader.is_some() && etcd.alarms.is_empty()) else {
        return false;
    };
    let mut unhealthy = etcd.members.iter().filter(|member| !member.healthy);
    let (Some(member), None) = (unhealthy.next(), unhealthy.next()) else {
        return false;
    };
    let mut machines = group.machines.iter();
    machines.any(|m| m.metadata.name == member.machine && running_operation(m, group).is_some())
}

/// The hold on all work after a possible etcd restore.
pub fn restore_hold<'a>(group: &Group<'a>) -> Option<Trouble<'a>> {
    let cluster = group.cluster.filter(|c| c.restore_hold().is_some())?;
    let condition = find_condition(&cluster.status.as_ref()?.conditions, RESTORED);
    let message = condition.map_or(
        "all work is held because etcd may have been restored",
        |c| &c.message,
    );
    let on = Activity {
        kind: "TalosCluster",
        name: group.name.to_owned(),
        reason: Reason::Restored.to_string(),
        moving: false,
        since: condition.map(|c| c.last_transition_time.clone()),
        message: message.to_owned(),
    };
    Some(Trouble {
        on,
        subject: Subject::Cluster,
    })
}

/// An agent that has stopped updating the cluster's status.
pub fn agent<'a>(group: &Group<'a>, clock: Clock) -> Option<Trouble<'a>> {
    let lasting = group.agents_silence(clock)?;
    let on = Activity {
        kind: "TalosCluster",
        name: group.name.to_owned(),
        reason: "AgentNotReporting".to_owned(),
        moving: false,
        since: None,
        message: format!(
            "the agent has not updated the cluster's status{lasting}, so this report may be stale"
        ),
    };
    Some(Trouble {
        on,
        subject: Subject::Agent,
    })
}

/// A machine that was declared again after its removal, and has not been seen since the reset.
pub fn awaiting_power_on<'a>(machine: &'a TalosMachine, group: &Group<'_>) -> Option<Trouble<'a>> {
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
    (is_unseen && last.outcome == RemovalOutcome::NotSeenAgain).then(|| Trouble {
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
pub fn control_plane(machine: &TalosMachine) -> Option<Trouble<'_>> {
    let condition = machine.unready_control_plane()?;
    let joins = machine
        .condition(JOINING)
        .is_some_and(|c| c.status == ConditionStatus::True);
    Some(Trouble {
        on: from_condition("TalosMachine", name_of(&machine.metadata), condition, joins),
        subject: Subject::ControlPlane(machine),
    })
}

/// Reports a machine whose TalosConfigPatches are not fully applied.
pub fn configuration(machine: &TalosMachine) -> Option<Trouble<'_>> {
    let condition = machine.condition(CONFIG_APPLIED)?;
    let reason = ConfigurationReason::parse(&condition.reason)?;
    let moving = matches!(
        reason,
        ConfigurationReason::Waiting | ConfigurationReason::Sending
    );
    let name = name_of(&machine.metadata);
    (reason != ConfigurationReason::Applied).then(|| Trouble {
        on: from_condition("TalosMachine", name, condition, moving),
        subject: Subject::Configuration(machine),
    })
}

/// Reports a machine that is not healthy. For an unapproved machine, that is not a problem.
pub fn unready(machine: &TalosMachine) -> Option<Trouble<'_>> {
    let ready = machine.condition(READY)?;
    let is_healthy = ready.reason == MachineReadyReason::Healthy.as_str();
    (!is_healthy).then(|| Trouble {
        on: from_condition("TalosMachine", name_of(&machine.metadata), ready, false),
        subject: Subject::Machine(machine),
    })
}

/// The reason for missing control planes. The plugin detects this, not the agent.
pub const MISSING: &str = "ControlPlaneMissing";

/// Reports too few control planes (but at least one), as after a dead one was removed.
fn missing(group: &Group<'_>) -> Option<Activity> {
    let cluster = group.cluster?;
    let declared = usize::try_from(cluster.spec.control_plane.count).ok()?;
    let approved = |m: &&&TalosMachine| m.is_control_plane() && m.spec.approved;
    let there = group.machines.iter().filter(approved).count();
    (1..declared).contains(&there).then(|| Activity {
        kind: "TalosCluster",
        name: group.name.to_owned(),
        reason: MISSING.to_owned(),
        moving: false,
        since: None,
        message: format!("the cluster has only {there} of its {declared} declared control planes"),
    })
}

/// Warnings for a prompt, about the state of a cluster that can block the work to be confirmed.
pub fn obstacles(cluster: &TalosCluster, clock: Clock) -> Vec<String> {
    use ClusterReason::{AbandonedRemoval, NoMachines, NotWipedSeenAgain};
    let blocks = |matter: &Trouble<'_>| match ClusterReason::parse(&matter.on.reason) {
        Some(reason) => !matches!(reason, AbandonedRemoval | NoMachines | NotWipedSeenAgain),
        None => matches!(
            Reason::parse(&matter.on.reason),
            Some(Reason::Restored | Reason::ObserveMode)
        ),
    };
    let groups = super::status::group([cluster], [], None);
    let found = groups.iter().flat_map(|group| {
        let own = clusters_own(group).into_iter().filter(blocks);
        agent(group, clock).into_iter().chain(own)
    });
    found
        .map(|matter| format!("Warning: this may be blocked: {}", matter.cause()))
        .collect()
}

fn clusters_own<'a>(group: &Group<'a>) -> Vec<Trouble<'a>> {
    let Some(status) = group.cluster.and_then(|cluster| cluster.status.as_ref()) else {
        return Vec::new();
    };
    let mut found: Vec<Activity> = Vec::new();
    found.extend(restore_hold(group).map(|hold| hold.on));
    found.extend(missing(group));
    for type_ in [READY, HEALTHY] {
        if let Some(condition) = find_condition(&status.conditions, type_)
            && condition.status == ConditionStatus::False
            // The teardown is reported separately.
            && condition.reason != ClusterReason::TearingDown.as_str()
            && !(condition.reason == ClusterReason::EtcdUnhealthy.as_str() && is_planned_outage(group))
&& found.iter().all(|on| on.message != condition.message)
        {
            found.push(from_condition("TalosCluster", group.name, condition, false));
        }
    }
    if let Some(between) = find_condition(&status.conditions, TRANSITIONING)
        && between.status == ConditionStatus::True
        && found.is_empty()
    {
        found.push(from_condition("TalosCluster", group.name, between, true));
    }
    found.extend(super::mode::activity(group));
    let backup = group.cluster.and_then(super::backup::problem);
    found.extend(backup.map(|problem| from_condition("TalosCluster", group.name, problem, false)));
    if let Some(teardown) = &status.teardown {
        found.push(Activity {
            kind: "TalosCluster",
            name: group.name.to_owned(),
            reason: "Teardown".to_owned(),
            moving: true,
            since: teardown.since.clone(),
            message: teardown.message.clone(),
        });
    }
    let matter = |on| Trouble {
        on,
        subject: Subject::Cluster,
    };
    found.into_iter().map(matter).collect()
}

/// Lists each cause once, starting with those that need attention. A cause that the cluster
/// reports is not repeated, and machines with the same configuration state share one entry.
pub fn merged<'a>(matters: &[Trouble<'a>], group: &Group<'_>) -> Vec<Trouble<'a>> {
    let mut causes: Vec<(&Trouble<'a>, Vec<&str>)> = Vec::new();
    for matter in matters {
        let same = causes.iter_mut().find(|(first, _)| {
            first.on.message == matter.on.message
                && !first.on.message.is_empty()
                && first.is_withheld() == matter.is_withheld()
        });
        match same {
            Some((first, _)) if matches!(first.subject, Subject::Cluster) => {}
            // Any other subject has its own command.
            Some((first, names)) if matches!(first.subject, Subject::Configuration(_)) => {
                names.push(&matter.on.name);
            }
            _ => causes.push((matter, vec![&matter.on.name])),
        }
    }
    causes.sort_by_key(|(matter, _)| !matter.needs_action(group));
    let named = causes.into_iter().map(|(matter, names)| {
        let mut matter = matter.clone();
        matter.on.name = abridged(&names, 5);
        matter
    });
    named.collect()
}

/// Returns a group's current activities, and the leftovers of earlier removals.
pub fn matters<'a>(group: &Group<'a>) -> Vec<Trouble<'a>> {
    let mut found = activities(group);
    // Drop these summary conditions, because each entry is reported individually below.
    let summed_up = [
        ClusterReason::AbandonedRemoval,
        ClusterReason::NotWipedSeenAgain,
    ];
    found.retain(|matter| {
        let reason = ClusterReason::parse(&matter.on.reason);
        !matches!(matter.subject, Subject::Cluster)
            || reason.is_none_or(|reason| !summed_up.contains(&reason))
    });
    let Some(status) = group.cluster.and_then(|cluster| cluster.status.as_ref()) else {
        return found;
    };
    let on = |name: &str, reason: &str, since: &Option<Time>, message| Activity {
        kind: "TalosMachine",
        name: name.to_owned(),
        reason: reason.to_owned(),
        moving: false,
        since: since.clone(),
        message,
    };
    for entry in &status.abandoned {
        let node = entry.node.as_deref();
        let node = node.map_or_else(String::new, |n| format!("; Node {n} is still cordoned"));
        let at = match entry.step.as_str() {
            "" => String::new(),
            step => format!(" at step {step}"),
        };
        let message =
            format!("the removal was abandoned{at} because its finalizer was removed{node}");
        found.push(Trouble {
            on: on(&entry.machine, "Abandoned", &entry.since, message),
            subject: Subject::Abandoned(entry),
        });
    }
    for entry in &status.not_wiped {
        let (reason, since, message) = match &entry.seen_again_at {
            Some(_) => (
                "SeenAgain",
                &entry.seen_again_at,
                format!(
                    "the machine was removed without being wiped, and is running again at {}",
                    entry.address
                ),
            ),
            None => (
                "NotWiped",
                &entry.since,
                "the machine was removed without being wiped, so its disk still has cluster data and credentials".to_owned(),
            ),
        };
        found.push(Trouble {
            on: on(&entry.machine, reason, since, message),
            subject: Subject::NotWiped(entry),
        });
    }
    found
}
