//! Decides when a timed-out drain is retried, and how urgent a removal is.

use ichor_api::machine::DrainPodStatus;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::count::leave_confirmed;
use ichor_rules::drain::blocked_by;
use ichor_rules::owners::member_id_of;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Client;

use crate::probe::etcd;
use crate::runtime::context::Context;
use crate::runtime::waiters::Priority;

/// A key for the inputs of a timed-out drain: its options, and the pods and PodDisruptionBudgets
/// that blocked it.
pub fn drain_key(
    machine: &TalosMachine,
    cluster: Option<&TalosCluster>,
    pods: &[DrainPodStatus],
) -> String {
    let options = cluster.map(|c| c.drain_options(machine));
    let pods: Vec<_> = pods
        .iter()
        .map(|p| (&p.namespace, &p.name, &p.budget))
        .collect();
    format!("{options:?} {pods:?}")
}

/// Whether the drain's key has changed, in which case the drain is retried.
pub(super) async fn drain_moved(
    client: Option<&Client>,
    machine: &TalosMachine,
    cluster: Option<&TalosCluster>,
    key: Option<&str>,
) -> bool {
    let Some(client) = client else { return false };
    let reader = ichor_k8s::DirectReader::new(client.clone());
    let drain = machine.status.as_ref().and_then(|s| s.drain.as_ref());
    let mut pods = drain.map(|d| d.pods.clone()).unwrap_or_default();
    for pod in &mut pods {
        match reader.get::<Pod>(&pod.namespace, &pod.name).await {
            Ok(None) => return true,
            Ok(Some(_)) => {}
            Err(_) => return false,
        }
        if let Some(budget) = &mut pod.budget {
            match reader
                .get::<PodDisruptionBudget>(&pod.namespace, &budget.name)
                .await
            {
                Ok(None) => return true,
                Ok(Some(found)) => *budget = blocked_by(&found),
                Err(_) => return false,
            }
        }
    }
    key != Some(drain_key(machine, cluster, &pods).as_str())
}

/// The removal's place in the queue for the cluster lock.
pub(super) async fn priority(ctx: &Context, machine: &TalosMachine, cluster_uid: &str) -> Priority {
    match member_id_of(machine) {
        _ if leave_confirmed(machine) => Priority::FinishingRemoval,
        _ if !machine.is_control_plane() => Priority::WorkerRemoval,
        Some(id) if etcd::has_failed(ctx, cluster_uid, id).await => Priority::FailedMemberRemoval,
        _ => Priority::ControlPlaneRemoval,
    }
}
