//! Follows the cause of a paused drain, and decides when an automatic drain is tried again.
//!
//! A drain is retried when its pod has left, its disruption budget or the drain options are relaxed, an API error has
//! ended, or the next window opens. More healthy pods cause no retry, because the uncordon itself can start them. A
//! drain that reached an explicit `spec.drain.timeout` waits for a resume.

use ichor_api::common::find_condition;
use ichor_api::conditions::PROGRESSING;
use ichor_api::machine::DrainPodStatus;
use ichor_api::operation::OperationMachine;
use ichor_api::operation::OperationPhase::{Failed, Paused};
use ichor_api::reason::Reason;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, TalosOperationStatus};
use ichor_fleet::requests;
use ichor_rollout::Machine;
use jiff::SignedDuration;
use sha2::{Digest as _, Sha256};

use super::survey::Survey;
use super::{gates, progress, skips};
use crate::drain::{self, Blocker, lasting_blocker};
use crate::probe::node::own_namespace;
use crate::runtime::context::Context;
use crate::runtime::time;
use crate::status::write;

/// The value of `pausedDrain` in the machine's entry.
pub fn digest(cluster: &TalosCluster, machine: &TalosMachine) -> String {
    let options = serde_json::json!(cluster.drain_options(machine));
    format!("{:.16x}", Sha256::digest(options.to_string()))
}

/// Whether the pod has kept the drain from starting.
pub fn is_forecast(pod: &DrainPodStatus) -> bool {
    pod.since.is_none()
}

/// Resumes the operation if only such drains have paused the operation, and each of them may succeed
/// now. Otherwise, records which paused drains are no longer blocked. Returns whether the status changed.
pub async fn review(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: &TalosCluster,
    survey: &Survey,
) -> kube::Result<bool> {
    let entries = operation.entries().iter();
    let stopped: Vec<_> = entries
        .filter(|m| matches!(m.phase, Paused | Failed))
        .collect();
    if requests::hold(operation).is_none() || operation.is_being_deleted() || stopped.is_empty() {
        return Ok(false);
    }
    let (mut is_due, mut outdated) = (true, Vec::new());
    for entry in stopped {
        let Some(machine) = survey.machine(&entry.name) else {
            is_due = false;
            continue;
        };
        let pod = entry.blocking_pod.as_ref();
        let now = blocker_now(ctx, operation, cluster, machine, pod).await;
        is_due &= entry.paused_drain.as_ref().is_some_and(|options| {
            *options != digest(cluster, machine)
                || is_in_later_window(operation, cluster)
                || now == Some(Blocker::Released)
        });
        if now.is_some_and(|now| (now != Blocker::Remains) != entry.unblocked) {
            outdated.push(entry);
        }
    }
    if is_due {
        write(&ctx.client, operation, |s| skips::resume(s, operation)).await?;
        return Ok(true);
    }
    let written = write(&ctx.client, operation, |status| {
        for entry in &outdated {
            correct(status, operation, entry);
        }
    });
    // An outdated CRD drops the field.
    Ok(!outdated.is_empty() && written.await?.entries() != operation.entries())
}

/// Reports that the cause of the paused drain `outdated` has ended, or has returned.
fn correct(
    status: &mut TalosOperationStatus,
    operation: &TalosOperation,
    outdated: &OperationMachine,
) {
    let entry = status.machines.iter_mut().find(|entry| *entry == outdated);
    let (Some(entry), Some(pod)) = (entry, &outdated.blocking_pod) else {
        return;
    };
    entry.unblocked = !outdated.unblocked;
    entry.message = if entry.unblocked {
        format!(
            "the drain has paused, but nothing blocks the eviction of pod {}/{} now",
            pod.namespace, pod.name
        )
    } else {
        format!("the drain has paused: {}", pod.message)
    };
    let message = match operation.spec.node {
        Some(_) => entry.message.clone(),
        None => format!("{}: {}", entry.name, entry.message),
    };
    let progressing = find_condition(&status.conditions, PROGRESSING);
    if progressing.is_some_and(|condition| condition.reason == Reason::DrainFailed) {
        // The pause stays the same, so its token does too.
        let hold = status.hold.take();
        progress::describe(status, operation, Paused, Reason::DrainFailed, &message);
        status.hold = hold;
    }
}

fn is_in_later_window(operation: &TalosOperation, cluster: &TalosCluster) -> bool {
    let status = operation.status.as_ref();
    let paused = status.and_then(|s| find_condition(&s.conditions, PROGRESSING));
    let windows = cluster.rollout().windows.iter();
    let longest = windows
        .filter_map(|w| w.duration.parse::<SignedDuration>().ok())
        .max();
    paused.zip(longest).is_some_and(|(paused, longest)| {
        time::elapsed(&paused.last_transition_time) >= longest.unsigned_abs()
            && gates::schedule(cluster, time::now()).is_ok()
    })
}

/// `None` if the state of the pod is unknown.
async fn blocker_now(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    pod: Option<&DrainPodStatus>,
) -> Option<Blocker> {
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
        return Some(match Box::pin(blocker).await.ok()? {
            Some(now) if cause(&now) == cause(pod) => Blocker::Remains,
            _ => Blocker::Released,
        });
    }
    Box::pin(drain::blocker_now(&managed, &node, pod))
        .await
        .ok()
}

fn cause(pod: &DrainPodStatus) -> (&str, &str, Option<&String>) {
    let budget = pod.budget.as_ref().map(|budget| &budget.name);
    (&pod.namespace, &pod.name, budget)
}
