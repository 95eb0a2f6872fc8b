//! One finding, and whether it needs a person.

use ichor_api::cluster::{AbandonedRemoval, NotWiped};
use ichor_api::conditions::{READY, REMOVAL};
use ichor_api::machine::DrainStatus;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase;
use ichor_api::reason::Reason;
use ichor_api::recovery::LossKind;
use ichor_api::restore::HeldWorkKind;
use ichor_api::{Condition, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_rollout::{stored::is_slow_start, workloads};
use ichor_rules::drain::describe_budget;
use ichor_text::{count, printable};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::ser::{Serialize, SerializeMap as _, Serializer};

use crate::Group;
use crate::age::Clock;
use crate::objects::name_of;
use crate::operation::progressing;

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

/// Work that is in progress or blocked, or a fault, with the object that reports it.
#[derive(Clone, Debug)]
pub struct Finding<'a> {
    /// What the finding affects.
    pub subject: Subject<'a>,
    /// The name under which the finding is listed.
    pub name: String,
    /// Whether the work is progressing. Otherwise it is waiting or needs attention.
    pub moving: bool,
    /// The cause, or the step that the work waits to finish.
    pub wait: Obstacle,
    /// The message without its introduction, if the message has one.
    pub detail: Option<String>,
}

/// An item of `why -o json` and `status -o json`.
impl Serialize for Finding<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut item = serializer.serialize_map(None)?;
        item.serialize_entry("kind", self.subject.kind())?;
        item.serialize_entry("name", &self.name)?;
        item.serialize_entry("reason", &self.wait.reason)?;
        item.serialize_entry("moving", &self.moving)?;
        if let Some(since) = &self.wait.since {
            item.serialize_entry("since", since)?;
        }
        item.serialize_entry("message", &self.wait.message)?;
        item.end()
    }
}

impl<'a> Subject<'a> {
    /// The kind of the object that reports the subject.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Agent | Self::Cluster | Self::Rollouts => "TalosCluster",
            Self::Patch(_) => "TalosConfigPatch",
            Self::Operation(_) => "TalosOperation",
            _ => "TalosMachine",
        }
    }

    /// A finding that is listed under `name`, and that reports no progress.
    pub(crate) fn waiting(self, name: &str, wait: Obstacle) -> Finding<'a> {
        Finding {
            subject: self,
            name: name.to_owned(),
            moving: false,
            wait,
            detail: None,
        }
    }

    /// Like [`Self::waiting`], for a cause that no object stores as an obstacle.
    pub(crate) fn finding(
        self,
        name: &str,
        reason: impl Into<Reason>,
        message: impl Into<String>,
    ) -> Finding<'a> {
        self.waiting(name, Obstacle::new(reason, message))
    }

    /// The finding that `condition` reports.
    pub(crate) fn reporting(self, name: &str, condition: &Condition) -> Finding<'a> {
        self.finding(name, condition.reason, &condition.message)
            .since(&condition.last_transition_time)
    }
}

impl Finding<'_> {
    pub(crate) fn since<'t>(mut self, at: impl Into<Option<&'t Time>>) -> Self {
        self.wait.since = at.into().cloned();
        self
    }

    /// Begins the message with its context, such as the type of the operation.
    pub(crate) fn introduced(mut self, context: &str) -> Self {
        let message = format!("{context}: {}", self.wait.message);
        self.detail = Some(std::mem::replace(&mut self.wait.message, message));
        self
    }

    /// The [cause](Self::cause), for a line that already names the change and the machine.
    pub fn bare_cause(&self) -> String {
        let detail = self.detail.as_deref();
        detail.map_or_else(|| self.cause(), |detail| printable(detail).into_owned())
    }

    pub(crate) fn moving(mut self, moving: bool) -> Self {
        self.moving = moving;
        self
    }

    pub(crate) fn is_restore_hold(&self) -> bool {
        use Reason::{AllControlPlanesRebooted, ControlPlanesUnreachable, Restored};
        matches!(
            self.wait.reason,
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
                self.moving && holds(HeldWorkKind::Configuration, machine)
            }
            Subject::Machine(machine) => {
                holds(HeldWorkKind::Join, machine) || holds(HeldWorkKind::Removal, machine)
            }
            _ => false,
        }
    }

    /// Whether a step that reports progress has outlasted its bound.
    pub(crate) fn is_overdue(&self, group: &Group<'_>) -> bool {
        let Some(bound) = self.wait.reason.bound() else {
            return false;
        };
        // `since` can include the earlier steps.
        let began = match self.subject {
            Subject::Operation(o) if let Some(entry) = o.entry(&self.name) => {
                entry.reason_since.as_ref()
            }
            Subject::Operation(o) => progressing(o).map(|c| &c.last_transition_time),
            Subject::Machine(m) => m.condition(REMOVAL).map(|c| &c.last_transition_time),
            _ => None,
        };
        group.age(began.max(self.wait.since.as_ref())) >= bound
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
                loss.kind == LossKind::NodeName || self.wait.reason.needs_action(age(&loss.since))
            }) || machine
                .workload_losses()
                .iter()
                .any(|loss| workloads::needs_action(loss, age(&loss.since)));
        }
        let needs_action = self
            .wait
            .reason
            .needs_action(group.age(self.wait.since.as_ref()))
            && !is_slow_start(self.wait.reason, group.machines.iter().copied(), age);
        let Subject::Operation(operation) = self.subject else {
            return !self.moving && needs_action;
        };
        !self.moving
            && match operation.phase() {
                // A single request that expired leaves nothing to repair.
                OperationPhase::Failed => operation.is_rollout() || operation.is_automatic(),
                OperationPhase::Paused => self.wait.reason != Reason::RolloutPaused,
                // A machine in flight will free a slot.
                OperationPhase::Running if self.wait.reason == Reason::MaxUnavailable => false,
                _ => needs_action,
            }
    }

    /// Whether a summary shows the advice: the finding needs action, or is a loss that soon will.
    pub fn is_urgent(&self, group: &Group<'_>) -> bool {
        matches!(self.subject, Subject::Damaged(_)) || self.needs_action(group)
    }

    /// The cause in brief. For a blocked drain, counts replace the agent's full list of pods.
    pub fn cause(&self) -> String {
        let blocked = self.wait.reason == Reason::DrainFailed;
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
        printable(drain.and_then(held).as_ref().unwrap_or(&self.wait.message)).into_owned()
    }

    /// Whether this is a machine's own fault, which other findings quote.
    pub fn is_root(&self) -> bool {
        !self.moving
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
            && match (self.wait.reason, root.subject) {
                (NotRecovered, Subject::Damaged(_)) => true,
                (AwaitingDaemonSets | DaemonSetNotReady, _) => self.name == root.name,
                (EtcdUnhealthy, Subject::Machine(m)) => m.is_control_plane() && !m.is(READY),
                (MaxUnavailable, Subject::Machine(m)) => !m.is_control_plane() && !m.is(READY),
                _ => false,
            }
    }

    /// Whether the machine lacks a change only because another machine failed to boot with it.
    pub(crate) fn is_withheld(&self) -> bool {
        self.wait.reason == Reason::Reverted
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
        } else if self.is_paused() && self.wait.reason == Reason::Complete {
            "recovered"
        } else {
            self.wait.reason.as_str()
        };
        let lasting = clock.lasting(self.wait.since.as_ref());
        printable(&format!("{}: {reason}{lasting}", self.name)).into_owned()
    }

    /// The [title](Self::title), and whether the work has paused or is being retried.
    pub fn headline(&self, clock: Clock) -> String {
        let state = if self.is_paused() && !self.moving && self.wait.reason != Reason::RolloutPaused
        {
            " (paused)"
        } else if self.wait.reason == Reason::DrainFailed {
            " (retrying)"
        } else {
            ""
        };
        self.title(clock) + state
    }
}
