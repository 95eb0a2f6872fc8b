//! One finding, and whether it needs a person.

use ichor_api::cluster::{AbandonedRemoval, NotWiped};
use ichor_api::conditions::{READY, REMOVAL};
use ichor_api::machine::{BudgetStatus, DrainStatus};
use ichor_api::operation::OperationPhase;
use ichor_api::reason::Reason;
use ichor_api::recovery::LossKind;
use ichor_api::restore::HeldWorkKind;
use ichor_api::{Condition, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_rollout::{stored::is_slow_start, workloads};
use ichor_text::{count, printable};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;

use crate::Group;
use crate::age::Clock;
use crate::objects::name_of;
use crate::operation::progressing;

/// Work that is in progress, or that is blocked for a reported reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Activity {
    /// Kind of the object.
    pub kind: &'static str,
    /// The object's name.
    pub name: String,
    /// The condition's reason.
    pub reason: Reason,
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
    /// A machine that has not recovered from its last change.
    Damaged(&'a TalosMachine),
    /// A patch that cannot be read.
    Patch(&'a TalosConfigPatch),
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
pub struct Finding<'a> {
    /// The activity.
    pub on: Activity,
    /// The subject that the activity affects.
    pub subject: Subject<'a>,
    /// The message without its introduction, if the message has one.
    pub detail: Option<String>,
}

impl<'a> Subject<'a> {
    /// A finding that is listed under `name`, and that reports no progress.
    pub(crate) fn finding(
        self,
        name: &str,
        reason: impl Into<Reason>,
        message: impl Into<String>,
    ) -> Finding<'a> {
        let kind = match self {
            Self::Agent | Self::Cluster | Self::Rollouts => "TalosCluster",
            Self::Patch(_) => "TalosConfigPatch",
            Self::Operation(_) => "TalosOperation",
            _ => "TalosMachine",
        };
        let on = Activity {
            kind,
            name: name.to_owned(),
            reason: reason.into(),
            moving: false,
            since: None,
            message: message.into(),
        };
        Finding {
            on,
            subject: self,
            detail: None,
        }
    }

    /// The finding that `condition` reports.
    pub(crate) fn reporting(self, name: &str, condition: &Condition) -> Finding<'a> {
        self.finding(name, condition.reason, &condition.message)
            .since(&condition.last_transition_time)
    }
}

impl Finding<'_> {
    pub(crate) fn since<'t>(mut self, at: impl Into<Option<&'t Time>>) -> Self {
        self.on.since = at.into().cloned();
        self
    }

    /// Begins the message with its context, such as the type of the operation.
    pub(crate) fn introduced(mut self, context: &str) -> Self {
        let message = format!("{context}: {}", self.on.message);
        self.detail = Some(std::mem::replace(&mut self.on.message, message));
        self
    }

    /// The [cause](Self::cause), for a line that already names the change and the machine.
    pub fn bare_cause(&self) -> String {
        let detail = self.detail.as_deref();
        detail.map_or_else(|| self.cause(), |detail| printable(detail).into_owned())
    }

    pub(crate) fn moving(mut self, moving: bool) -> Self {
        self.on.moving = moving;
        self
    }

    pub(crate) fn is_restore_hold(&self) -> bool {
        use Reason::{AllControlPlanesRebooted, ControlPlanesUnreachable, Restored};
        matches!(
            self.on.reason,
            Restored | AllControlPlanesRebooted | ControlPlanesUnreachable
        )
    }

    /// Whether this is the hold after an etcd restore, or work that it holds.
    pub fn is_held(&self, group: &Group<'_>) -> bool {
        let holds = |kind, machine: &TalosMachine| {
            let mut held = group.held().iter();
            held.any(|work| work.kind == kind && work.name == name_of(&machine.metadata))
        };
        match self.subject {
            _ if self.is_restore_hold() => true,
            Subject::Configuration(machine) => {
                self.on.moving && holds(HeldWorkKind::Configuration, machine)
            }
            Subject::Machine(machine) => {
                holds(HeldWorkKind::Join, machine) || holds(HeldWorkKind::Removal, machine)
            }
            _ => false,
        }
    }

    /// Whether a step that reports progress has outlasted its bound.
    pub(crate) fn is_overdue(&self, group: &Group<'_>) -> bool {
        let Some(bound) = self.on.reason.bound() else {
            return false;
        };
        // `since` can include the earlier steps.
        let began = match self.subject {
            Subject::Operation(o) if let Some(entry) = o.entry(&self.on.name) => {
                entry.reason_since.as_ref()
            }
            Subject::Operation(o) => progressing(o).map(|c| &c.last_transition_time),
            Subject::Machine(m) => m.condition(REMOVAL).map(|c| &c.last_transition_time),
            _ => None,
        };
        group.age(began.max(self.on.since.as_ref())) >= bound
    }

    /// Whether a user needs to act.
    pub fn needs_action(&self, group: &Group<'_>) -> bool {
        if self.is_overdue(group) {
            return true;
        }
        let age = |since: &Time| group.age(Some(since));
        if let Subject::Damaged(machine) = self.subject {
            let mut own = machine
                .damage()
                .into_iter()
                .flat_map(|record| &record.losses);
            // Waiting does not bring a Node name back.
            return own.any(|loss| {
                loss.kind == LossKind::NodeName || self.on.reason.needs_action(age(&loss.since))
            }) || machine
                .workload_losses()
                .iter()
                .any(|loss| workloads::needs_action(loss, age(&loss.since)));
        }
        let needs_action = self
            .on
            .reason
            .needs_action(group.age(self.on.since.as_ref()))
            && !is_slow_start(self.on.reason, group.machines.iter().copied(), age);
        let Subject::Operation(operation) = self.subject else {
            return !self.on.moving && needs_action;
        };
        !self.on.moving
            && match operation.phase() {
                // A single request that expired leaves nothing to repair.
                OperationPhase::Failed => operation.is_rollout() || operation.is_automatic(),
                OperationPhase::Paused => self.on.reason != Reason::RolloutPaused,
                // A machine in flight will free a slot.
                OperationPhase::Running if self.on.reason == Reason::MaxUnavailable => false,
                _ => needs_action,
            }
    }

    /// Whether a summary shows the advice: the finding needs action, or is a loss that soon will.
    pub fn is_urgent(&self, group: &Group<'_>) -> bool {
        matches!(self.subject, Subject::Damaged(_)) || self.needs_action(group)
    }

    /// The cause in brief. For a blocked drain, counts replace the agent's full list of pods.
    pub fn cause(&self) -> String {
        let blocked = self.on.reason == Reason::DrainFailed;
        let drain = match self.subject {
            Subject::Machine(machine) if blocked => machine.drain_under_way(),
            _ => None,
        };
        let held = |drain: &DrainStatus| {
            let budget = drain.pods.iter().find_map(|pod| pod.budget.as_ref())?;
            let (budget, left) = (describe_budget(budget), drain.remaining);
            Some(format!(
                "PodDisruptionBudget {budget} blocks the drain, with {left} of {} left",
                count(drain.total, "pod")
            ))
        };
        printable(drain.and_then(held).as_ref().unwrap_or(&self.on.message)).into_owned()
    }

    /// Whether this is a machine's own fault, which other findings quote.
    pub fn is_root(&self) -> bool {
        !self.on.moving
            && matches!(
                self.subject,
                Subject::Machine(_) | Subject::ControlPlane(_) | Subject::Damaged(_)
            )
    }

    /// Whether the fault `root` is the cause of this finding.
    pub fn follows_from(&self, root: &Self) -> bool {
        use Reason::{
            AwaitingDaemonSets, DaemonSetNotReady, EtcdUnhealthy, MaxUnavailable, NotRecovered,
        };
        !self.is_root()
            && match (self.on.reason, root.subject) {
                (NotRecovered, Subject::Damaged(_)) => true,
                (AwaitingDaemonSets | DaemonSetNotReady, _) => self.on.name == root.on.name,
                (EtcdUnhealthy, Subject::Machine(m)) => m.is_control_plane() && !m.is(READY),
                (MaxUnavailable, Subject::Machine(m)) => !m.is_control_plane() && !m.is(READY),
                _ => false,
            }
    }

    /// Whether the machine lacks a change only because another machine failed to boot with it.
    pub(crate) fn is_withheld(&self) -> bool {
        self.on.reason == Reason::Reverted
            && matches!(self.subject, Subject::Configuration(m) if m.boot_failure().is_none())
    }

    /// Whether the finding is about an operation that has paused.
    pub fn is_paused(&self) -> bool {
        matches!(self.subject, Subject::Operation(o) if o.phase() == OperationPhase::Paused)
    }

    /// The object, the reason and its duration.
    pub fn title(&self, clock: Clock) -> String {
        let reason = if self.is_withheld() {
            "change withheld"
        } else if self.is_paused() && self.on.reason == Reason::Complete {
            "recovered"
        } else {
            self.on.reason.as_str()
        };
        let lasting = clock.lasting(self.on.since.as_ref());
        printable(&format!("{}: {reason}{lasting}", self.on.name)).into_owned()
    }

    /// The [title](Self::title), and whether the work has paused or is being retried.
    pub fn headline(&self, clock: Clock) -> String {
        let state =
            if self.is_paused() && !self.on.moving && self.on.reason != Reason::RolloutPaused {
                " (paused)"
            } else if self.on.reason == Reason::DrainFailed {
                " (retrying)"
            } else {
                ""
            };
        self.title(clock) + state
    }
}

/// Formats a PodDisruptionBudget with its counts.
pub fn describe_budget(budget: &BudgetStatus) -> String {
    format!(
        "{} ({} allowed; {} healthy, {} required)",
        budget.name,
        count(budget.allowed, "disruption"),
        budget.current,
        budget.desired
    )
}
