//! Asks the scheduler and the gates whether a machine of a rollout may start.

use ichor_api::conditions::{BlockedReason, RolloutReason};
use ichor_api::{TalosCluster, TalosOperation};
use kube::{Client, ResourceExt as _};

use super::gates::{self, Closed};
use super::progress::skip_advice;
use super::schedule::{Schedule, Start, Wait};
use super::survey::Reads;
use super::survey::Survey;
use crate::procedures::reboot::Refusal;
use crate::runtime::context::Context;
use crate::runtime::time;
use crate::runtime::waiters::Ticket;

/// The reason of a machine that waits for another machine of its rollout.
const QUEUED: &str = "Queued";

impl From<Closed> for Refusal {
    fn from(closed: Closed) -> Self {
        Self {
            reason: closed.reason.as_str(),
            message: closed.message,
        }
    }
}

/// The live facts on which machines are started.
pub struct Admission<'a> {
    pub survey: Survey,
    /// The client of the managed cluster.
    pub managed: Client,
    rival: Option<String>,
    reads: Reads,
    cluster: &'a TalosCluster,
}

impl<'a> Admission<'a> {
    pub async fn read(
        ctx: &Context,
        cluster: &'a TalosCluster,
        operation: &TalosOperation,
        reads: Reads,
    ) -> Result<Self, Refusal> {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let mut survey = Survey::watched(ctx, &namespace, &name);
        let managed = survey.read_nodes(ctx, cluster, reads).await?;
        let rival = ctx.waiters().ahead(Ticket {
            operation: &super::operation::lock_operation(operation),
            cluster: &name,
            priority: super::requests::priority(operation),
            now: ctx.clock.now(),
        });
        Ok(Self {
            survey,
            managed,
            reads,
            rival,
            cluster,
        })
    }

    pub fn schedule(&self, operation: &TalosOperation) -> Schedule {
        Schedule {
            rival: self.rival.clone(),
            ..self.survey.schedule(operation, Some(self.cluster))
        }
    }

    /// Whether the machine at index `at` may start now.
    pub async fn check(
        &mut self,
        ctx: &Context,
        operation: &TalosOperation,
        at: usize,
    ) -> Result<Start, Refusal> {
        let start = self.schedule(operation).may_start(at);
        if start == Ok(Start::Repair) {
            // A new minor version is irreversible on a broken control plane too.
            let machine = self.schedule(operation).machines.swap_remove(at);
            if machine.control_plane {
                let gate = super::planned::backup_gate(
                    ctx,
                    self.cluster,
                    operation,
                    &machine.name,
                    self.reads == Reads::Direct,
                );
                Box::pin(gate).await?;
            }
            return Ok(Start::Repair);
        }
        if super::requests::obeys_schedule(operation) {
            gates::schedule(self.cluster, time::now())
                .map_err(|closed| missed_windows(operation, closed))?;
        }
        start.map_err(|wait| refusal(operation, &wait))?;
        self.survey
            .pass_gates(ctx, &self.managed, self.cluster, Some(operation))
            .await?;
        // Only now is it known which machines restart alone.
        let schedule = self.schedule(operation);
        let start = schedule
            .may_start(at)
            .map_err(|wait| refusal(operation, &wait))?;
        Box::pin(super::planned::backup_gate(
            ctx,
            self.cluster,
            operation,
            &schedule.machines[at].name,
            self.reads == Reads::Direct,
        ))
        .await?;
        Ok(start)
    }
}

fn refusal(operation: &TalosOperation, wait: &Wait) -> Refusal {
    let reason = match wait {
        Wait::Held(_) => RolloutReason::RolloutPaused.as_str(),
        Wait::Yielded(_) => BlockedReason::Yielded.as_str(),
        Wait::Delay(_) => RolloutReason::Delay.as_str(),
        Wait::Full(_)
            if !super::progress::entries(operation)
                .iter()
                .any(super::progress::is_active) =>
        {
            QUEUED
        }
        Wait::ZeroLimit | Wait::Full(_) | Wait::Unavailable(_) => {
            RolloutReason::MaxUnavailable.as_str()
        }
        _ => QUEUED,
    };
    let message = match wait {
        Wait::Unavailable(names) if let Some(first) = names.first() => {
            format!("{wait}. {}", skip_advice(operation, first))
        }
        _ => wait.to_string(),
    };
    Refusal { reason, message }
}

/// A drain that was still blocked at the end of two windows needs a person.
fn missed_windows(operation: &TalosOperation, closed: Closed) -> Refusal {
    let mut entries = super::progress::entries(operation).iter();
    match entries.find(|m| !m.phase.is_over() && m.missed_windows >= Some(2)) {
        Some(machine) if closed.reason == RolloutReason::WindowClosed => Refusal {
            reason: BlockedReason::DrainFailed.as_str(),
            message: format!(
                "the drain of {} was blocked when the last maintenance windows closed; {}",
                machine.name, closed.message
            ),
        },
        _ => closed.into(),
    }
}
