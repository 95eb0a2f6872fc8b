//! Waits until the workloads that a drain disrupted have as many Ready pods as before.
//!
//! The counts and the start of the wait are in the operation's status, so a restart loses neither.

use ichor_api::TalosOperation;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase::Complete;
use ichor_api::reason::Reason::WorkloadsNotReady;
use ichor_api::recovery::ExpectedWorkload;
use ichor_api::rollout::EvictedWorkload;
use ichor_fleet::requests::WORKLOAD_WAIT;
use ichor_k8s::reader::ReadError;
use ichor_rollout::workloads::{Census, Controller, Owner, Phase, Tally};
use ichor_text::count;

use crate::probe::workloads::Pods;
use crate::runtime::context::Context;
use crate::runtime::time;
use crate::status::events;

/// Controllers that are known to replace their pods. Others are awaited only while they have a pod
/// that is not Ready.
const REPLACING: [&str; 3] = ["ReplicaSet", "StatefulSet", "ReplicationController"];

/// The form of `workload` in the operation's status.
pub fn evicted(workload: &ExpectedWorkload) -> EvictedWorkload {
    EvictedWorkload {
        namespace: workload.namespace.clone(),
        kind: workload.kind.clone(),
        name: workload.name.clone(),
        ready: workload.ready,
    }
}

fn owner(workload: &EvictedWorkload) -> Owner {
    Owner {
        namespace: workload.namespace.clone(),
        kind: workload.kind.clone(),
        name: workload.name.clone(),
    }
}

/// Checks the workloads that finished machines have evicted, and adds those machines to `recovered`.
pub async fn await_workloads(
    ctx: &Context,
    managed: &kube::Client,
    operation: &TalosOperation,
    recovered: &mut Vec<String>,
) -> Result<(), Obstacle> {
    for machine in operation.entries() {
        if machine.phase != Complete || machine.workloads.is_empty() {
            continue;
        }
        let (name, minutes, now) = (&machine.name, WORKLOAD_WAIT.as_mins(), time::now());
        let found = first_shortfall(&Pods::new(ctx, managed), &machine.workloads).await;
        if let Some(cause) = found.unwrap_or_else(|error| Some(error.to_string())) {
            let wait = format!(
                "{minutes} minutes for the pods evicted from {name} to have Ready replacements: {cause}"
            );
            let finished = machine.finished_at.as_ref();
            if finished.is_some_and(|at| now.duration_since(at.0) < WORKLOAD_WAIT) {
                let message = format!("waiting up to {wait}");
                return Err(Obstacle::new(WorkloadsNotReady, message));
            }
            let note = format!("the rollout continues after waiting {wait}");
            events::rollout_warning(ctx, operation, name, WorkloadsNotReady, &note).await;
        }
        recovered.push(name.clone());
    }
    Ok(())
}

async fn first_shortfall(
    pods: &Pods,
    workloads: &[EvictedWorkload],
) -> Result<Option<String>, ReadError> {
    let before: Vec<_> = workloads.iter().map(|w| (owner(w), w.ready)).collect();
    let census = Census::of(workloads.iter().map(owner));
    let mut census = pods.count(census).await?;
    pods.add_controllers(&mut census, before).await?;
    let mut all = workloads.iter();
    Ok(all.find_map(|w| shortfall(w, &census.owners[&owner(w)])))
}

fn shortfall(workload: &EvictedWorkload, current: &Tally) -> Option<String> {
    let mut phases = current.unready.keys().map(|pod| pod.phase);
    let is_replaced = REPLACING.contains(&workload.kind.as_str())
        || phases.clone().any(|phase| phase <= Phase::Broken);
    if current.ready >= workload.ready || !is_replaced || current.is_complete() {
        return None;
    }
    let (name, is_missing) = (owner(workload), current.unready.is_empty());
    let cause = match current.refusal() {
        Some(refusal) => format!(", because {refusal}"),
        None if is_missing && current.controller == Controller::Forbidden => {
            ". The agent cannot tell whether its new pods are refused, because it has no permission to get ReplicaSets and StatefulSets".to_owned()
        }
        None if !is_missing && phases.all(|phase| phase == Phase::Restarted) => {
            return Some(format!("a pod of {name} restarted recently"));
        }
        None => String::new(),
    };
    let (ready, before) = (current.ready, count(workload.ready, "pod"));
    Some(format!("{name} has {ready} of {before} Ready{cause}"))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::probe::workloads;

    #[test]
    fn a_workload_is_awaited_until_it_has_as_many_ready_pods_as_before() {
        for (kind, states, waits) in [
            ("ReplicaSet", &["ready", "ready"][..], false),
            ("ReplicaSet", &["ready", "ready", "starting"], false),
            ("ReplicaSet", &["ready", "starting"], true),
            ("ReplicaSet", &["ready", "terminating"], true),
            ("StatefulSet", &[], true),
            ("Database", &["ready", "starting"], true),
            ("Workflow", &[], false),
            ("Job", &["starting"], false),
        ] {
            let pod = |state: &&str| {
                let owner = json!({"apiVersion": "v1", "kind": kind, "name": "web", "uid": "1", "controller": true});
                let deleted = (*state == "terminating").then_some(Timestamp::UNIX_EPOCH);
                let ready = if *state == "starting" {
                    "False"
                } else {
                    "True"
                };
                serde_json::from_value(json!({
                    "metadata": {"namespace": "shop", "ownerReferences": [owner], "deletionTimestamp": deleted},
                    "status": {"conditions": [{"type": "Ready", "status": ready}]},
                }))
                .unwrap()
            };
            let mut tally = Tally::default();
            for pod in states
                .iter()
                .map(pod)
                .filter(|pod| workloads::owner(pod).is_some())
            {
                workloads::add(&mut tally, &pod, std::time::Duration::ZERO);
            }
            let before = EvictedWorkload {
                namespace: "shop".into(),
                kind: kind.into(),
                name: "web".into(),
                ready: 2,
            };
            assert_eq!(
                shortfall(&before, &tally).is_some(),
                waits,
                "{kind} {states:?}"
            );
        }
    }
}
