//! Waits until the workloads that a drain disrupted have as many Ready pods as before.
//!
//! The counts and the start of the wait are in the operation's status, so a restart loses neither.

use ichor_api::conditions::RolloutReason::WorkloadsNotReady;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationMachine;
use ichor_api::recovery::ExpectedWorkload;
use ichor_api::rollout::EvictedWorkload;
use ichor_fleet::requests::WORKLOAD_WAIT;
use ichor_k8s::reader::ReadError;
use ichor_rollout::workloads::{Census, Controller, Owner, Phase, Tally};
use ichor_text::count;
use jiff::Timestamp;

use crate::probe::workloads::Pods;

/// Controllers that are known to replace their pods. Others are awaited only while they have a pod
/// that is not Ready.
const REPLACING: [&str; 3] = ["ReplicaSet", "StatefulSet", "ReplicationController"];

#[derive(Debug, PartialEq, Eq)]
pub enum Replacements {
    Ready,
    Waiting(Obstacle),
    /// The rollout continues, with this note in a Warning Event.
    TimedOut(String),
}

/// The form of `workload` in the operation's status.
pub fn evicted(workload: &ExpectedWorkload) -> EvictedWorkload {
    let Owner {
        namespace,
        kind,
        name,
    } = workload.into();
    EvictedWorkload {
        namespace,
        kind,
        name,
        ready: workload.ready,
    }
}

fn owner(workload: &EvictedWorkload) -> Owner {
    let EvictedWorkload {
        namespace,
        kind,
        name,
        ..
    } = workload.clone();
    Owner {
        namespace,
        kind,
        name,
    }
}

/// Whether the workloads of a finished machine have recovered.
pub async fn replacements(pods: &Pods, machine: &OperationMachine, now: Timestamp) -> Replacements {
    let read = async {
        let before: Vec<_> = (machine.workloads.iter().map(|w| (owner(w), w.ready))).collect();
        let census = Census::of(before.iter().map(|(owner, _)| owner.clone()));
        let mut census = pods.count(census).await?;
        pods.add_controllers(&mut census, before).await?;
        Ok::<_, ReadError>(census)
    };
    let cause = match read.await {
        Ok(current) => machine
            .workloads
            .iter()
            .find_map(|w| shortfall(w, &current.owners[&owner(w)])),
        Err(error) => Some(error.to_string()),
    };
    let Some(cause) = cause else {
        return Replacements::Ready;
    };
    let (name, minutes) = (&machine.name, WORKLOAD_WAIT.as_mins());
    if machine
        .finished_at
        .as_ref()
        .is_some_and(|at| now.duration_since(at.0) < WORKLOAD_WAIT)
    {
        let message = format!(
            "waiting up to {minutes} minutes for the pods evicted from {name} to have Ready replacements: {cause}"
        );
        Replacements::Waiting(Obstacle::new(WorkloadsNotReady, message))
    } else {
        Replacements::TimedOut(format!(
            "the rollout continues after waiting {minutes} minutes for the pods evicted from {name} to have Ready replacements: {cause}"
        ))
    }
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
