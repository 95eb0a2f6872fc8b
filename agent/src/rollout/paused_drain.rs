//! Decides when an automatic drain that stayed blocked is tried again.

use ichor_api::common::find_condition;
use ichor_api::conditions::PROGRESSING;
use ichor_api::machine::DrainPodStatus;
use ichor_api::operation::OperationPhase::{Failed, Paused};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_fleet::requests;
use ichor_rollout::Machine;
use jiff::SignedDuration;
use sha2::{Digest as _, Sha256};

use super::gates;
use super::survey::Survey;
use crate::drain::{self, lasting_blocker};
use crate::probe::node::own_namespace;
use crate::runtime::context::Context;
use crate::runtime::time;

/// The value of `pausedDrain` in the machine's entry.
pub fn digest(cluster: &TalosCluster, machine: &TalosMachine) -> String {
    let options = serde_json::json!(cluster.drain_options(machine));
    format!("{:.16x}", Sha256::digest(options.to_string()))
}

/// Whether the pod has kept the drain from starting.
pub fn is_forecast(pod: &DrainPodStatus) -> bool {
    pod.since.is_none()
}

/// Whether only such drains have paused the operation, and each of them may succeed now.
pub async fn is_due(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: &TalosCluster,
    survey: &Survey,
) -> bool {
    let entries = operation.entries().iter();
    let stopped: Vec<_> = entries
        .filter(|m| matches!(m.phase, Paused | Failed))
        .collect();
    if requests::hold(operation).is_none() || operation.is_being_deleted() || stopped.is_empty() {
        return false;
    }
    for entry in stopped {
        let (Some(options), Some(machine)) = (&entry.paused_drain, survey.machine(&entry.name))
        else {
            return false;
        };
        let may_succeed = *options != digest(cluster, machine)
            || is_in_later_window(operation, cluster)
            || is_released(
                ctx,
                operation,
                cluster,
                machine,
                entry.blocking_pod.as_ref(),
            )
            .await
                == Some(true);
        if !may_succeed {
            return false;
        }
    }
    true
}

fn is_in_later_window(operation: &TalosOperation, cluster: &TalosCluster) -> bool {
    let paused = operation
        .status
        .as_ref()
        .and_then(|s| find_condition(&s.conditions, PROGRESSING));
    let windows = cluster.rollout().windows.iter();
    let longest = windows
        .filter_map(|w| w.duration.parse::<SignedDuration>().ok())
        .max();
    paused.zip(longest).is_some_and(|(paused, longest)| {
        time::elapsed(&paused.last_transition_time) >= longest.unsigned_abs()
            && gates::schedule(cluster, time::now()).is_ok()
    })
}

/// Whether the pod no longer blocks the drain. `None` if unknown.
async fn is_released(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    pod: Option<&DrainPodStatus>,
) -> Option<bool> {
    let (pod, node) = (pod?, machine.identity().node_name?);
    let managed = ctx.credentials.kubernetes(cluster).await.ok()?;
    if is_forecast(pod) {
        let options = cluster.drain_options(machine);
        let facts = Machine::reported(machine);
        let blocker = lasting_blocker(
            &managed,
            &node,
            &options,
            own_namespace(ctx, Some(cluster)),
            requests::undoes(operation, machine),
            facts.node_ready,
        );
        return Some(
            Box::pin(blocker)
                .await
                .ok()?
                .is_none_or(|now| cause(&now) != cause(pod)),
        );
    }
    let released = drain::is_released(&managed, &node, pod);
    Box::pin(released).await.ok()
}

fn cause(pod: &DrainPodStatus) -> (&str, &str, Option<&String>) {
    let budget = pod.budget.as_ref().map(|budget| &budget.name);
    (&pod.namespace, &pod.name, budget)
}
