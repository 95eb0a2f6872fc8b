//! Asks the scheduler and the gates whether a machine of a rollout may start.

use ichor_api::common::find_condition;
use ichor_api::conditions::{
    BlockedReason, CONFIG_APPLIED, JOINING, JoiningReason, PROGRESSING, RolloutReason,
};
use ichor_api::machine::ConfigurationEntry;
use ichor_api::operation::NodeAction;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_machine_config::{boot, on_record};
use kube::{Client, ResourceExt as _};

use super::gates::{self, Closed};
use super::progress::skip_advice;
use super::schedule::{Schedule, Start, Wait};
use super::survey::{Survey, unreadable};
use crate::cluster::activity::{operations, waits_for_lock};
use crate::procedures::reboot::Refusal;
use crate::runtime::context::Context;
use crate::runtime::time;

/// The reason of a machine that waits for another machine of its rollout.
const QUEUED: &str = "Queued";

/// How the message of every wait for the lock begins.
pub const WAITS_FOR_LOCK: &str = "waiting for the cluster lock";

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
    pub rival: Option<String>,
    cluster: &'a TalosCluster,
}

impl<'a> Admission<'a> {
    pub async fn read(ctx: &Context, cluster: &'a TalosCluster) -> Result<Self, Refusal> {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let mut survey = Survey::watched(ctx, &namespace, &name);
        let (managed, operations) = tokio::join!(
            survey.read_nodes(ctx, cluster),
            operations(ctx, &namespace, &name)
        );
        let operations = operations.map_err(|error| unreadable(&error))?;
        survey.note_recovering(&operations);
        let rival = survey
            .machines()
            .filter_map(|m| rival(m, &operations))
            .min();
        Ok(Self {
            survey,
            managed: managed?,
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
                let gate = super::planned::backup_gate(ctx, self.cluster, operation, &machine.name);
                Box::pin(gate).await?;
            }
            return Ok(Start::Repair);
        }
        if super::requests::obeys_schedule(operation) {
            gates::schedule(self.cluster, time::now())?;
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

/// The work on `machine` that has priority and waits only for the lock. Work that is blocked by
/// anything else must not hold up the rollout.
fn rival(machine: &TalosMachine, operations: &[TalosOperation]) -> Option<String> {
    let name = machine.name_any();
    let is_reverting = boot::is_reverting(machine);
    let is_waiting_reboot = |operation: &TalosOperation| {
        let progressing = operation
            .status
            .as_ref()
            .and_then(|s| find_condition(&s.conditions, PROGRESSING));
        let node = operation.spec.node.as_ref();
        node.is_some_and(|n| n.action == NodeAction::Reboot && n.machine_ref.name == name)
            && progressing.is_some_and(|c| c.reason == BlockedReason::ClusterLockHeld.as_str())
    };
    // `ConfigApplied` has a single reason for every kind of wait.
    let configuration_waits = machine
        .condition(CONFIG_APPLIED)
        .is_some_and(|c| c.message.starts_with(WAITS_FOR_LOCK));
    let work = if waits_for_lock(machine) {
        "removal"
    } else if machine.is_being_deleted() {
        return None;
    } else if machine
        .condition(JOINING)
        .is_some_and(|c| c.reason == JoiningReason::ClusterLockHeld.as_str())
    {
        "join"
    } else if configuration_waits
        && (is_reverting || on_record(machine).iter().any(ConfigurationEntry::is_open))
    {
        "configuration"
    } else if (is_reverting || !boot::is_ready(machine)) && operations.iter().any(is_waiting_reboot)
    {
        "repair"
    } else {
        return None;
    };
    Some(format!("the {work} of {name}"))
}
