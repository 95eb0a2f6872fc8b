//! Counts the pods of workloads, without keeping the pods.

use std::collections::BTreeSet;
use std::time::Duration;

use ichor_api::recovery::ExpectedWorkload;
use ichor_k8s::DirectReader;
use ichor_k8s::conditions::pod_condition;
use ichor_k8s::reader::{ReadError, is_object_name};
use ichor_rollout::Machine;
use ichor_rollout::workloads::{
    Census, Controller, Owner, Phase, Place, Tally, Unready, expected, watched,
};
use ichor_rules::drain::workloads::node_of;
use ichor_rules::drain::{controller, is_ready};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{ContainerStatus, Node, Pod};
use kube::api::ListParams;
use kube::{Client, ResourceExt as _};

use crate::runtime::context::Context;
use crate::runtime::time::elapsed;

/// Controllers whose pods are not evicted, or run to completion.
const IGNORED: [&str; 3] = ["DaemonSet", "Node", "Job"];

const NOT_SUCCEEDED: &str = "status.phase!=Succeeded";

/// A container that ran longer is not in a crash loop, and an older failed pod is only a leftover.
const RECENT: Duration = Duration::from_mins(5);

/// Reads the pods of one cluster.
pub struct Pods {
    reader: DirectReader,
    /// How long a pod that has restarted must be Ready to count as Ready.
    steady: Duration,
}

impl Pods {
    pub fn new(ctx: &Context, managed: &Client) -> Self {
        Self {
            reader: DirectReader::new(managed.clone()),
            steady: ctx.settings.daemon_set_steady,
        }
    }

    /// Counts the pods on `node`, for all their owners.
    pub async fn on_node(&self, node: &str) -> Result<Census, ReadError> {
        let mut census = Census::default();
        let params = ListParams::default().fields(&format!("spec.nodeName={node},{NOT_SUCCEEDED}"));
        let mut add = |pod: Pod| {
            if let Some(owner) = owner(&pod) {
                add(census.owners.entry(owner).or_default(), &pod, self.steady);
            }
        };
        Box::pin(self.reader.scan(None, params, &mut add)).await?;
        Ok(census)
    }

    /// The workloads that have a Ready pod on `node`.
    pub async fn running_on(&self, node: &str) -> Result<Vec<ExpectedWorkload>, ReadError> {
        let mut local = self.on_node(node).await?.owners;
        local.retain(|_, tally| tally.ready > 0);
        Ok(self.count(Census::of(local.into_keys())).await?.baseline())
    }

    /// Adds the pods on all Nodes to the owners of `census`.
    pub async fn count(&self, mut census: Census) -> Result<Census, ReadError> {
        let namespaces: BTreeSet<_> = census
            .owners
            .keys()
            .map(|owner| owner.namespace.clone())
            .collect();
        let mut add = |pod: Pod| {
            if let Some(tally) = owner(&pod).and_then(|owner| census.owners.get_mut(&owner)) {
                add(tally, &pod, self.steady);
            }
        };
        for namespace in &namespaces {
            let params = ListParams::default().fields(NOT_SUCCEEDED);
            Box::pin(self.reader.scan(Some(namespace), params, &mut add)).await?;
        }
        Ok(census)
    }

    /// Adds the controller of each workload that has fewer Ready pods in `census` than it had before.
    pub async fn add_controllers(
        &self,
        census: &mut Census,
        before: Vec<(Owner, i32)>,
    ) -> Result<(), ReadError> {
        for (owner, ready) in before {
            if let Some(tally) = census.owners.get_mut(&owner)
                && tally.ready < ready
                && tally.controller == Controller::Unknown
            {
                tally.controller = match Box::pin(self.controller(&owner)).await {
                    Err(error) if error.is_forbidden() => Controller::Forbidden,
                    read => read?.unwrap_or(Controller::Deleted),
                };
            }
        }
        Ok(())
    }

    async fn controller(&self, owner: &Owner) -> Result<Option<Controller>, ReadError> {
        let (namespace, name) = (&owner.namespace, &owner.name);
        Ok(match owner.kind.as_str() {
            // Anyone who can create a pod chooses the name of its owner.
            _ if !is_object_name(name) => Some(Controller::Unknown),
            "ReplicaSet" => {
                let found = self.reader.get::<ReplicaSet>(namespace, name).await?;
                found.map(|set| {
                    let conditions = set.status.and_then(|status| status.conditions);
                    let mut conditions = conditions.into_iter().flatten();
                    Controller::ReplicaSet {
                        replicas: set.spec.and_then(|spec| spec.replicas).unwrap_or(1),
                        failure: conditions
                            .find(|c| c.type_ == "ReplicaFailure" && c.status == "True")
                            .map(|c| c.message.unwrap_or_default()),
                    }
                })
            }
            "StatefulSet" => {
                let found = self.reader.get::<StatefulSet>(namespace, name).await?;
                found.map(|set| Controller::StatefulSet {
                    replicas: set.spec.and_then(|spec| spec.replicas).unwrap_or(1),
                })
            }
            _ => Some(Controller::Unknown),
        })
    }

    /// The current state of the workloads and resources in the records of `machines`.
    pub async fn census(&self, machines: &[Machine]) -> Result<Census, ReadError> {
        let mut census = self.count(Census::of(watched(machines))).await?;
        let before = expected(machines).map(|own| (own.into(), own.ready));
        self.add_controllers(&mut census, before.collect()).await?;
        for machine in machines {
            let mut missing = machine
                .returned()
                .map(|record| record.resources.clone())
                .unwrap_or_default();
            if let Some(name) = machine.node.as_ref().filter(|_| !missing.is_empty()) {
                let present = resources(&self.reader.get_cluster(name).await?.unwrap_or_default());
                missing.retain(|resource| !present.contains(resource));
                census.missing.insert(machine.name.clone(), missing);
            }
        }
        if census.missing.values().any(|missing| !missing.is_empty()) {
            let mut requested = BTreeSet::new();
            let params =
                ListParams::default().fields(&format!("{NOT_SUCCEEDED},status.phase!=Failed"));
            Box::pin(
                self.reader
                    .scan(None, params, &mut |pod| requested.extend(requests(pod))),
            )
            .await?;
            for missing in census.missing.values_mut() {
                missing.retain(|resource| requested.contains(resource));
            }
        }
        Ok(census)
    }
}

/// The workload of `pod`.
pub fn owner(pod: &Pod) -> Option<Owner> {
    let owner = controller(pod).filter(|owner| !IGNORED.contains(&owner.kind.as_str()))?;
    // Kubernetes does not limit the length of these fields, and they are stored in status.
    let [kind, name] = [&owner.kind, &owner.name].map(|text| text.chars().take(253).collect());
    Some(Owner {
        namespace: pod.namespace()?,
        kind,
        name,
    })
}

/// The extended resources of which `node` has any.
pub fn resources(node: &Node) -> Vec<String> {
    let all = node
        .status
        .iter()
        .flat_map(|status| &status.allocatable)
        .flatten();
    let extended = all.filter(|(name, amount)| name.contains('/') && amount.0 != "0");
    extended.map(|(name, _)| name.clone()).take(64).collect()
}

/// Kubernetes requires a limit for each extended resource that a container requests.
fn requests(pod: Pod) -> impl Iterator<Item = String> {
    let spec = pod.spec.unwrap_or_default();
    let containers = spec
        .containers
        .into_iter()
        .chain(spec.init_containers.into_iter().flatten());
    let limits = containers
        .filter_map(|container| container.resources?.limits)
        .flatten();
    limits
        .filter(|(_, amount)| amount.0 != "0")
        .map(|(name, _)| name)
}

pub(crate) fn add(tally: &mut Tally, pod: &Pod, steady: Duration) {
    // The name of a ReplicaSet already contains its revision.
    let revision = pod.labels().get("controller-revision-hash").cloned();
    let Some(phase) = phase(pod, steady) else {
        tally.ready += 1;
        return tally.revisions.extend(revision);
    };
    if phase == Phase::Failed
        && pod.metadata.creation_timestamp.as_ref().map(elapsed) > Some(RECENT)
    {
        return;
    }
    if phase == Phase::Restarted {
        let restarts = containers(pod).filter_map(failed_restart);
        tally.failed_restart = restarts.chain(tally.failed_restart).max();
    }
    let place = match (node_of(pod), pod_condition(pod, "PodScheduled")) {
        (Some(node), _) => Place::Node(node.to_owned()),
        (_, Some(scheduled)) if scheduled.reason.as_deref() == Some("Unschedulable") => {
            Place::Unschedulable
        }
        _ => Place::Unbound,
    };
    let newest = tally
        .unready
        .entry(Unready {
            place,
            phase,
            revision,
        })
        .or_default();
    *newest = pod
        .creation_timestamp()
        .map_or(*newest, |created| created.0.max(*newest));
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let lists = pod
        .status
        .iter()
        .flat_map(|s| [&s.init_container_statuses, &s.container_statuses]);
    lists.flatten().flatten()
}

/// `None` if the pod counts as Ready.
fn phase(pod: &Pod, steady: Duration) -> Option<Phase> {
    let states = || containers(pod).filter_map(|container| container.state.as_ref());
    let crashed_after = containers(pod).filter_map(last_run).max();
    let runs = states().any(|state| state.running.is_some())
        && states()
            .filter_map(|state| state.waiting.as_ref())
            .all(|wait| wait.reason.as_deref() == Some("PodInitializing"));
    // A crashing pod is Ready between its crashes.
    let ready_for = pod_condition(pod, "Ready")
        .and_then(|c| c.last_transition_time.as_ref())
        .map(elapsed);
    let is_brief = ready_for
        .zip(crashed_after)
        .is_some_and(|(ready, run)| ready < steady.max(run * 2));
    match pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref())
    {
        _ if pod.metadata.deletion_timestamp.is_some() => Some(Phase::Terminating),
        Some("Failed") => Some(Phase::Failed),
        _ if is_ready(pod) => is_brief.then_some(Phase::Restarted),
        _ if runs && crashed_after.is_none() => Some(Phase::Starting),
        _ => Some(Phase::Broken),
    }
}

/// When the run began that ended in the container's last crash, if that run followed a restart.
fn failed_restart(container: &ContainerStatus) -> Option<Timestamp> {
    last_run(container).filter(|_| container.restart_count > 1)?;
    let last = container.last_state.as_ref()?.terminated.as_ref()?;
    Some(last.started_at.as_ref()?.0)
}

/// If the container has crashed, how long it had run. Zero if that is unknown or was long.
fn last_run(container: &ContainerStatus) -> Option<Duration> {
    let last = container
        .last_state
        .as_ref()
        .and_then(|state| state.terminated.as_ref());
    // The container runtime reports this reason for the containers that a reboot has stopped.
    if container.restart_count == 0
        || last.is_some_and(|last| last.reason.as_deref() == Some("Unknown"))
    {
        return None;
    }
    let run = last.and_then(|last| {
        let (start, end) = (last.started_at.as_ref()?, last.finished_at.as_ref()?);
        Some(end.0.duration_since(start.0).unsigned_abs())
    });
    Some(run.filter(|run| *run < RECENT).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_counts_as_ready_only_after_it_has_outlasted_its_last_crash() {
        let ago = |seconds| crate::runtime::time::now() - Duration::from_secs(seconds);
        // Ready, for how many seconds, why the last run ended, and its seconds
        for (ready, since, last, expected) in [
            ("True", 0, None, None),
            ("False", 0, None, Some(Phase::Starting)),
            ("False", 0, Some(("Unknown", 60)), Some(Phase::Starting)),
            ("False", 0, Some(("Error", 60)), Some(Phase::Broken)),
            ("True", 50, Some(("OOMKilled", 60)), Some(Phase::Restarted)),
            ("True", 130, Some(("OOMKilled", 60)), None),
            ("True", 20, Some(("Error", 9000)), None),
        ] {
            let ended = last.map(|(reason, run)| json!({"reason": reason, "startedAt": ago(200 + run), "finishedAt": ago(200)}));
            let container = json!({"restartCount": i32::from(last.is_some()), "state": {"running": {}}, "lastState": {"terminated": ended}});
            let condition =
                json!({"type": "Ready", "status": ready, "lastTransitionTime": ago(since)});
            let pod = serde_json::from_value(
                json!({"status": {"conditions": [condition], "containerStatuses": [container]}}),
            );
            assert_eq!(
                phase(&pod.unwrap(), Duration::from_secs(10)),
                expected,
                "{ready} {since} {last:?}"
            );
        }
    }
}
