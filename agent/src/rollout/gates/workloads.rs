//! Waits until the workloads that a drain disrupted have as many Ready pods as before.
//!
//! The counts and the start of the wait are in the operation's status, so a restart loses neither.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::conditions::RolloutReason::WorkloadsNotReady;
use ichor_api::operation::OperationMachine;
use ichor_api::rollout::EvictedWorkload;
use ichor_k8s::DirectReader;
use ichor_k8s::reader::ReadError;
use ichor_rules::drain::{controller, is_ready};
use ichor_text::shell::Command;
use ichor_text::{count, printable};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use crate::engine::Blocked;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
pub const WORKLOAD_WAIT: SignedDuration = SignedDuration::from_mins(5);

/// A field selector for pods.
pub(super) const NOT_TERMINATED: &str = "status.phase!=Succeeded,status.phase!=Failed";

/// Controllers whose pods are not evicted, or run to completion.
const IGNORED: [&str; 3] = ["DaemonSet", "Node", "Job"];
/// Controllers that are known to replace their pods. Others are awaited only while they have a pod
/// that is not Ready.
const REPLACING: [&str; 3] = ["ReplicaSet", "StatefulSet", "ReplicationController"];

#[derive(Debug, PartialEq, Eq)]
pub enum Replacements {
    Ready,
    Waiting(Blocked),
    /// The rollout continues, with this note in a Warning Event.
    TimedOut(String),
}

/// The namespace, kind and name of a controller.
type Owner = (String, String, String);

#[derive(Clone, Copy, Default)]
struct Pods {
    ready: i32,
    total: i32,
}

/// The workloads that have Ready pods on `node`. Call this before the drain.
pub async fn workloads_on(managed: &Client, node: &str) -> Result<Vec<EvictedWorkload>, ReadError> {
    let api: Api<Pod> = Api::all(managed.clone());
    let params = ListParams::default().fields(&format!("spec.nodeName={node},{NOT_TERMINATED}"));
    let what = format!("the pods on Node {node}");
    let mut local = match tokio::time::timeout(TIMEOUT, api.list(&params)).await {
        Ok(Ok(pods)) => tally(&pods.items),
        Ok(Err(error)) => {
            return Err(ReadError::Api {
                what,
                source: Box::new(error),
            });
        }
        Err(_) => {
            return Err(ReadError::Timeout {
                what,
                deadline: TIMEOUT,
            });
        }
    };
    local.retain(|_, pods| pods.ready > 0);
    let namespaces = local.keys().map(|owner| owner.0.clone()).collect();
    let all = read(managed, namespaces).await?;
    Ok(all
        .into_iter()
        .filter(|(owner, _)| local.contains_key(owner))
        .map(|((namespace, kind, name), pods)| EvictedWorkload {
            namespace,
            kind,
            name,
            ready: pods.ready,
        })
        .collect())
}

/// Whether the workloads of a finished machine have recovered.
pub async fn replacements(
    managed: &Client,
    machine: &OperationMachine,
    now: Timestamp,
) -> Replacements {
    let namespaces = machine
        .workloads
        .iter()
        .map(|w| w.namespace.clone())
        .collect();
    let cause = match read(managed, namespaces).await {
        Ok(current) => machine
            .workloads
            .iter()
            .find_map(|w| shortfall(w, &current)),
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
        Replacements::Waiting(Blocked::new(WorkloadsNotReady, message))
    } else {
        Replacements::TimedOut(format!(
            "the rollout continues after waiting {minutes} minutes for the pods evicted from {name} to have Ready replacements: {cause}"
        ))
    }
}

fn shortfall(workload: &EvictedWorkload, current: &BTreeMap<Owner, Pods>) -> Option<String> {
    let EvictedWorkload {
        namespace,
        kind,
        name,
        ready: before,
    } = workload;
    let owner = (namespace.clone(), kind.clone(), name.clone());
    let Pods { ready, total } = current.get(&owner).copied().unwrap_or_default();
    (ready < *before && (ready < total || REPLACING.contains(&kind.as_str()))).then(|| {
        format!(
            "{} {namespace}/{} has {ready} of {} Ready. To inspect them: {}",
            printable(kind),
            printable(name),
            count(before, "pod"),
            Command::new("kubectl get pods").namespace(namespace),
        )
    })
}

async fn read(
    managed: &Client,
    namespaces: BTreeSet<String>,
) -> Result<BTreeMap<Owner, Pods>, ReadError> {
    let reader = DirectReader::new(managed.clone());
    let mut owners = BTreeMap::new();
    for namespace in namespaces {
        let pods: Vec<Pod> = reader.list(&namespace, Some(NOT_TERMINATED)).await?;
        owners.extend(tally(&pods));
    }
    Ok(owners)
}

fn tally(pods: &[Pod]) -> BTreeMap<Owner, Pods> {
    let mut owners = BTreeMap::<Owner, Pods>::new();
    for pod in pods
        .iter()
        .filter(|pod| pod.metadata.deletion_timestamp.is_none())
    {
        if let Some(owner) = controller(pod).filter(|owner| !IGNORED.contains(&owner.kind.as_str()))
        {
            // Kubernetes does not limit the length of these fields, and they are stored in status.
            let [kind, name] =
                [&owner.kind, &owner.name].map(|text| text.chars().take(253).collect());
            let pods = owners
                .entry((pod.namespace().unwrap_or_default(), kind, name))
                .or_default();
            pods.total += 1;
            pods.ready += i32::from(is_ready(pod));
        }
    }
    owners
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
            let pods: Vec<Pod> = states.iter().map(pod).collect();
            let before = EvictedWorkload {
                namespace: "shop".into(),
                kind: kind.into(),
                name: "web".into(),
                ready: 2,
            };
            assert_eq!(
                shortfall(&before, &tally(&pods)).is_some(),
                waits,
                "{kind} {states:?}"
            );
        }
    }
}
