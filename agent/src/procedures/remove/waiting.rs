//! Decides when a timed-out drain is retried, and which operations take priority over a blocked drain.

use ichor_api::machine::DrainPodStatus;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::count::leave_confirmed;
use ichor_rules::owners::member_id_of;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Client;

use crate::cluster::activity::{self, waits_for_lock};
use crate::cluster::etcd;
use crate::runtime::context::Context;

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
    let reader = ichor_rules::DirectReader::new(client.clone());
    let mut pods = machine
        .status
        .as_ref()
        .and_then(|s| s.drain.as_ref())
        .map(|d| d.pods.clone())
        .unwrap_or_default();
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
                Ok(Some(found)) => {
                    let status = found.status.unwrap_or_default();
                    budget.allowed = status.disruptions_allowed;
                    budget.current = status.current_healthy;
                    budget.desired = status.desired_healthy;
                }
                Err(_) => return false,
            }
        }
    }
    key != Some(drain_key(machine, cluster, &pods).as_str())
}

/// Describes a more urgent operation that is waiting for the lock.
pub(crate) async fn urgent_waiter(
    ctx: &Context,
    machine: &TalosMachine,
    machines: &[TalosMachine],
    cluster: Option<&TalosCluster>,
    cluster_uid: &str,
) -> Option<String> {
    if cluster.is_some_and(TalosCluster::is_being_deleted) {
        return Some("the deletion of the TalosCluster".into());
    }
    for other in machines {
        if other.is_control_plane() && activity::is_joining(other) {
            let name = other.metadata.name.as_deref().unwrap_or_default();
            return Some(format!("the join of control plane {name}"));
        }
        if !waits_for_lock(other) || other.metadata.uid == machine.metadata.uid {
            continue;
        }
        let name = other.metadata.name.as_deref().unwrap_or_default();
        if leave_confirmed(other) {
            return Some(format!(
                "the removal of {name}, which has already left etcd,"
            ));
        }
        if !other.is_control_plane() {
            continue;
        }
        if !machine.is_control_plane() {
            return Some(format!("the removal of control plane {name}"));
        }
        if let Some(id) = member_id_of(other)
            && etcd::has_failed(ctx, cluster_uid, id).await
        {
            return Some(format!("the removal of the unhealthy control plane {name}"));
        }
    }
    None
}
