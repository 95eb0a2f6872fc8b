//! Asks the scheduler and the gates whether a machine of a rollout may start.

use ichor_api::conditions::{BlockedReason, NODE_READY};
use ichor_api::operation::OperationMachine;
use ichor_api::{TalosCluster, TalosOperation};
use kube::{Client, ResourceExt as _};

use super::gates;
use super::progress::{entries, is_active, skip_advice};
use super::schedule::{Health, Schedule, Start, Wait};
use super::stages::Stages;
use super::survey::{Reads, Survey, may_repair};
use super::waiver::{Waiver, is_undo};
use crate::engine::Blocked;
use crate::runtime::context::Context;
use crate::runtime::time;
use crate::runtime::waiters::{Priority, Ticket};
use crate::status::is_true;
use ichor_api::reason::Reason;

/// The live facts on which machines are started.
pub struct Admission<'a> {
    pub survey: Survey,
    /// The client of the managed cluster.
    pub managed: Client,
    reads: Reads,
    cluster: &'a TalosCluster,
}

impl<'a> Admission<'a> {
    pub async fn read(
        ctx: &Context,
        cluster: &'a TalosCluster,
        operation: &TalosOperation,
        reads: Reads,
    ) -> Result<Self, Blocked> {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let mut survey = Survey::watched(ctx, &namespace, &name);
        survey.expect_reboots(operation);
        let managed = survey.read_nodes(ctx, cluster, reads).await?;
        Ok(Self {
            survey,
            managed,
            reads,
            cluster,
        })
    }

    pub fn schedule(&self, operation: &TalosOperation) -> Schedule {
        self.survey.schedule(operation, Some(self.cluster))
    }

    /// Whether the machine at index `at` may start now.
    pub async fn check(
        &mut self,
        ctx: &Context,
        stages: &dyn Stages,
        operation: &TalosOperation,
        at: usize,
    ) -> Result<Start, Blocked> {
        let mut schedule = self.schedule(operation);
        let machine = schedule.machines[at].clone();
        let ticket = Ticket {
            operation: &super::operation::lock_operation(operation),
            cluster: &self.cluster.name_any(),
            priority: match machine.health {
                Health::Unavailable => Priority::Repair,
                _ => super::requests::priority(operation),
            },
            now: ctx.clock.now(),
        };
        let start = self.check_gates(ctx, operation, at).await;
        // A machine that waits only for the lock needs a place in the queue, so that a blocked
        // drain can yield to it. It keeps the place until it starts under the lock.
        let place = format!("start/{}", machine.name);
        {
            let mut waiters = ctx.waiters();
            schedule.rival = waiters.ahead(ticket);
            if start.is_err() || (schedule.rival.is_none() && self.reads == Reads::Direct) {
                waiters.leave(ticket.operation, &place);
            } else if schedule.rival.is_some() {
                waiters.join(ticket, &place);
            }
        }
        let start = start?;
        schedule
            .may_start(at)
            .map_err(|wait| refusal(operation, &wait))?;
        // A new minor version is irreversible on a broken control plane too.
        if start == Start::Gated || machine.control_plane {
            stages
                .before_machine(ctx, operation, self.cluster, &machine.name, self.reads)
                .await?;
        }
        Ok(start)
    }

    /// Checks the scheduler and the gates, regardless of the maintenance windows.
    pub async fn pass_gates(
        &mut self,
        ctx: &Context,
        operation: &TalosOperation,
        at: usize,
    ) -> Result<Start, Blocked> {
        let may_start = |this: &Self| {
            this.schedule(operation)
                .may_start(at)
                .map_err(|wait| refusal(operation, &wait))
        };
        may_start(self)?;
        let waiver = Waiver::of_operation(&self.survey, self.cluster, operation, at);
        self.survey
            .pass_gates(ctx, &self.managed, self.cluster, Some(operation), waiver)
            .await?;
        self.keep_last_node(ctx, operation, &entries(operation)[at].name)
            .await?;
        // Only now is it known which machines restart alone.
        may_start(self)
    }

    /// Keeps automatic work from draining the last control plane that accepts pods. The procedure
    /// itself protects the last worker and a sole control plane.
    async fn keep_last_node(
        &mut self,
        ctx: &Context,
        operation: &TalosOperation,
        name: &str,
    ) -> Result<(), Blocked> {
        let is_protected = operation.is_automatic()
            && operation.kubernetes_target().is_none()
            && !self.cluster.rollout().allow_downtime
            && self.cluster.spec.control_plane.count > 1
            && self
                .survey
                .machine(name)
                .is_some_and(|m| m.is_control_plane() && !is_undo(operation, m));
        if is_protected && self.reads == Reads::Cached && self.survey.is_last_node(name) {
            self.survey
                .read_nodes(ctx, self.cluster, Reads::Direct)
                .await?;
        }
        if is_protected && self.survey.is_last_node(name) {
            let message = format!(
                "waiting to drain {name}, because no other Node accepts pods. To list the Nodes: kubectl get nodes"
            );
            return Err(Blocked::new(Reason::LastWorker, message));
        }
        Ok(())
    }

    /// Checks everything except the queue for the lock and the backup.
    async fn check_gates(
        &mut self,
        ctx: &Context,
        operation: &TalosOperation,
        at: usize,
    ) -> Result<Start, Blocked> {
        let start = self.schedule(operation).may_start(at);
        if start == Ok(Start::Repair) {
            return Ok(Start::Repair);
        }
        let name = &entries(operation)[at].name;
        let is_undo = self
            .survey
            .machine(name)
            .is_some_and(|m| is_undo(operation, m));
        if super::requests::obeys_schedule(operation) && !is_undo {
            gates::schedule(self.cluster, time::now())
                .map_err(|closed| missed_windows(operation, closed))?;
        }
        self.pass_gates(ctx, operation, at).await
    }
}

/// Refuses without any request while the schedule blocks all machines of the rollout.
pub fn check_schedule(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: &TalosCluster,
    survey: &Survey,
) -> Result<(), Blocked> {
    let may_proceed = |entry: &OperationMachine| {
        let machine = survey.machine(&entry.name);
        let is_ready = machine.is_some_and(|machine| is_true(machine, NODE_READY));
        let is_repair =
            (!is_ready && may_repair(operation)) || machine.is_some_and(|m| is_undo(operation, m));
        is_active(entry) || (!entry.phase.is_over() && is_repair)
    };
    if !super::requests::obeys_schedule(operation) || entries(operation).iter().any(may_proceed) {
        return Ok(());
    }
    gates::schedule(cluster, time::now()).map_err(|closed| {
        ctx.waiters().forget(&operation.uid().unwrap_or_default());
        missed_windows(operation, closed)
    })
}

fn refusal(operation: &TalosOperation, wait: &Wait) -> Blocked {
    let reason = match wait {
        Wait::Held(_) => Reason::RolloutPaused,
        Wait::Yielded(_) => Reason::Yielded,
        Wait::Delay(_) => Reason::Delay,
        Wait::Full(_) if !entries(operation).iter().any(is_active) => Reason::Queued,
        Wait::ZeroLimit | Wait::Full(_) | Wait::Unavailable(_) => Reason::MaxUnavailable,
        _ => Reason::Queued,
    };
    let message = match wait {
        Wait::Unavailable(names) if let Some(first) = names.first() => {
            format!("{wait}. {}", skip_advice(operation, first))
        }
        _ => wait.to_string(),
    };
    Blocked::new(reason, message)
}

/// A drain that was still blocked at the end of two windows needs a person.
fn missed_windows(operation: &TalosOperation, closed: Blocked) -> Blocked {
    let mut entries = entries(operation).iter();
    match entries.find(|m| !m.phase.is_over() && m.missed_windows >= Some(2)) {
        Some(machine) if closed.reason == Reason::WindowClosed => Blocked::new(
            BlockedReason::DrainFailed,
            format!(
                "the drain of {} was blocked when the last maintenance windows closed; {}",
                machine.name, closed.message
            ),
        ),
        _ => closed,
    }
}
