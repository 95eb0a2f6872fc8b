//! Handles the deletion of a TalosCluster, orphaning or resetting its machines according to
//! `spec.deletionPolicy`.

use std::fmt::Write as _;
use std::sync::OnceLock;
use std::time::Duration;

use ichor_api::cluster::{DeletionPolicy, TeardownStatus};
use ichor_api::conditions::{ClusterReason, READY};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, TalosOperation, names};
use k8s_openapi::api::core::v1::{Namespace, Node};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::Api;

use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::deletion::delete_by_uid;
use crate::runtime::errors::{is_conflict, is_not_found};
use crate::runtime::table::Table;
use crate::runtime::time;
use crate::status::{Conditions, activity, finalizers, write};

/// Runs one step of a teardown and returns the requeue delay.
pub async fn reconcile(
    ctx: &Context,
    started: &Table<OnceLock<Duration>>,
    cluster: TalosCluster,
) -> Result<Option<Duration>, PassError> {
    let namespace = cluster.metadata.namespace.clone().unwrap_or_default();
    let name = cluster.metadata.name.clone().unwrap_or_default();
    let uid = cluster.metadata.uid.clone().unwrap_or_default();
    let terminating = ctx
        .reader
        .get_cluster::<Namespace>(&namespace)
        .await?
        .is_none_or(|n| n.metadata.deletion_timestamp.is_some());
    if terminating {
        return done(ctx, &cluster).await;
    }
    let machines = match ctx.reader.machines_of(&namespace, &name).await {
        // If all CRDs are being deleted, the TalosMachine CRD may be gone already.
        Err(error) if error.is_undefined() && cluster.consents(names::ALLOW_DELETE) => {
            return done(ctx, &cluster).await;
        }
        machines => machines?,
    };
    // Ignore machines that recorded a different cluster UID.
    let own: Vec<&TalosMachine> = machines
        .iter()
        .filter(|m| {
            m.identity()
                .cluster_uid
                .is_none_or(|recorded| recorded == uid)
        })
        .collect();
    // The checks need the cluster's API server, which the last reset has wiped.
    if cluster.is_torn_down() && own.is_empty() {
        return done(ctx, &cluster).await;
    }
    if let Some((reason, why)) = must_not(ctx, &cluster, &own).await {
        write(&ctx.client, &cluster, |status| {
            let mut conditions = Conditions(&mut status.conditions, cluster.metadata.generation);
            conditions.set(READY, ConditionStatus::False, reason, &why);
        })
        .await?;
        return Ok(Some(ctx.settings.retry));
    }
    // From here on, the cluster's machines are deleted without checking the rules.
    let cluster = record_policy(ctx, cluster).await?;
    let policy = teardown_of(&cluster).map(|t| t.policy).unwrap_or_default();
    let now = ctx.clock.now();
    let waited = now.saturating_sub(*started.get(&uid).get_or_init(|| now));
    let may_finish = waited < ctx.settings.teardown_wait;
    let operations = ctx.reader.list::<TalosOperation>(&namespace, None).await;
    let under_way = |o: &TalosOperation| {
        let begun = o.metadata.finalizers.iter().flatten();
        o.spec.cluster_ref.name == name
            && begun.into_iter().any(|f| f == names::OPERATION_FINALIZER)
    };
    // Operations end automatically, but need their TalosMachines to uncordon the Nodes.
    let busy = may_finish && operations?.iter().any(under_way);
    // Finishing a removal that is past its etcd leave needs the remaining control planes, so keep
    // them while that is still allowed.
    let asked = may_finish && policy == DeletionPolicy::Orphan && own.iter().any(|m| past_leave(m));
    let stays = |m: &TalosMachine| busy || asked && m.is_control_plane();
    let api: Api<TalosMachine> = Api::namespaced(ctx.client.clone(), &namespace);
    let mut refused = None;
    for machine in own.iter().filter(|m| !m.is_being_deleted() && !stays(m)) {
        let machine_name = machine.metadata.name.as_deref().unwrap_or_default();
        let params = delete_by_uid(machine.metadata.uid.clone());
        match api.delete(machine_name, &params).await {
            Ok(_) => {}
            Err(error) if is_not_found(&error) || is_conflict(&error) => {}
            Err(error) => refused = Some((machine_name, error)),
        }
    }
    let remaining = own.len();
    if remaining == 0 {
        return done(ctx, &cluster).await;
    }
    write(&ctx.client, &cluster, |status| {
        let count = i32::try_from(remaining).unwrap_or(i32::MAX);
        let mut message = format!(
            "deleting the cluster (deletionPolicy {}): {} remaining",
            policy.as_str(),
            ichor_text::count(count, "machine")
        );
        if let Some((machine, error)) = &refused {
            let _ = write!(
                message,
                "; failed to delete TalosMachine {machine}: {}",
                ichor_k8s::reader::api_cause(error)
            );
        }
        if let Some(teardown) = &mut status.teardown {
            teardown.remaining = count;
            teardown.may_finish = may_finish;
            teardown.message.clone_from(&message);
        }
        let reason = ClusterReason::TearingDown;
        let mut conditions = Conditions(&mut status.conditions, cluster.metadata.generation);
        conditions.set(READY, ConditionStatus::False, reason, &message);
    })
    .await?;
    if let Some((_, error)) = refused {
        return Err(error.into());
    }
    activity::wake_removals(ctx, &namespace, &name);
    Ok(Some(ctx.settings.retry.min(Duration::from_secs(5))))
}

fn teardown_of(cluster: &TalosCluster) -> Option<&TeardownStatus> {
    cluster.status.as_ref()?.teardown.as_ref()
}

/// Whether the machine's removal has started an irreversible step.
fn past_leave(machine: &TalosMachine) -> bool {
    machine.is_being_deleted() && activity::is_irreversible(machine)
}

/// Records `deletionPolicy` when the deletion is first observed. After that, only a change to
/// `Orphan` takes effect.
async fn record_policy(ctx: &Context, cluster: TalosCluster) -> Result<TalosCluster, PassError> {
    let policy = cluster.spec.deletion_policy;
    if teardown_of(&cluster).is_some_and(|t| t.policy == policy || policy == DeletionPolicy::Reset)
    {
        return Ok(cluster);
    }
    let written = write(&ctx.client, &cluster, |status| {
        let teardown = status.teardown.get_or_insert_with(|| TeardownStatus {
            since: Some(Time(time::now())),
            may_finish: true,
            ..TeardownStatus::default()
        });
        teardown.policy = policy;
    })
    .await?;
    Ok(written)
}

/// Why the teardown is blocked: the deletion is unconfirmed, or the agent runs on these machines or
/// cannot rule that out.
async fn must_not(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[&TalosMachine],
) -> Option<(ClusterReason, String)> {
    // Deleting the CustomResourceDefinition deletes every TalosCluster and bypasses admission.
    if !cluster.is_torn_down() && !cluster.consents(names::ALLOW_DELETE) {
        return Some((
            ClusterReason::Held,
            format!(
                "the deletion of this TalosCluster with deletionPolicy {} is blocked until the annotation {} confirms it",
                cluster.spec.deletion_policy.as_str(),
                names::ALLOW_DELETE
            ),
        ));
    }
    let begun = teardown_of(cluster);
    if cluster.spec.deletion_policy != DeletionPolicy::Reset
        || begun.is_some_and(|teardown| teardown.policy == DeletionPolicy::Orphan)
    {
        return None;
    }
    if cluster.is_observed() && begun.is_none() {
        let message = format!(
            "the deletion is blocked because deletionPolicy Reset would wipe the machines, but {}. Set spec.deletionPolicy to Orphan, or spec.mode to Manage",
            ichor_rules::mode::cause(cluster)
        );
        return Some((ClusterReason::ObserveMode, message));
    }
    let own_cluster = |why: &str| {
        let message = format!(
            "the deletion is blocked because deletionPolicy Reset would wipe the cluster that the agent runs in{why}. Set spec.deletionPolicy to Orphan, or reset the machines from an agent in another cluster"
        );
        Some((ClusterReason::OwnCluster, message))
    };
    let remote = match ctx.credentials.kubernetes(cluster).await {
        Ok(client) => ichor_k8s::DirectReader::new(client),
        Err(error) => {
            return Some((
                ClusterReason::CredentialsInvalid,
                format!("deletionPolicy Reset needs the cluster's kubeconfig: {error}"),
            ));
        }
    };
    let (here, there, nodes) = tokio::join!(
        ctx.reader.get_cluster::<Namespace>("kube-system"),
        remote.get_cluster::<Namespace>("kube-system"),
        ctx.reader.list_all::<Node>()
    );
    let uid = |namespace: Option<Namespace>| namespace.and_then(|n| n.metadata.uid);
    match (here, there, nodes) {
        (Ok(here), Ok(there), Ok(nodes)) => {
            let (here, there) = (uid(here), uid(there));
            if here.is_none() || here == there {
                return own_cluster("");
            }
            // The kubeconfig Secret can point to any cluster, so also compare the machines.
            let (machine, node) = among(machines, &nodes)?;
            own_cluster(&format!(" ({machine} is Node {node} of that cluster)"))
        }
        (Err(error), _, _) | (_, Err(error), _) | (_, _, Err(error)) => Some((
            ClusterReason::KubernetesUnreachable,
            format!(
                "the deletion is blocked because the agent cannot verify that it runs outside the cluster to be reset: {error}. Restore access, or set spec.deletionPolicy to Orphan"
            ),
        )),
    }
}

/// Finds the first of `machines` that is one of `nodes`, by Node UID or hardware UUID. A remote API
/// server cannot forge the hardware UUID.
fn among(machines: &[&TalosMachine], nodes: &[Node]) -> Option<(String, String)> {
    let name = |meta: &ObjectMeta| meta.name.clone().unwrap_or_default();
    machines.iter().find_map(|machine| {
        let identity = machine.identity();
        let is_it = |node: &&Node| {
            let info = node.status.as_ref().and_then(|s| s.node_info.as_ref());
            let hardware = info.map(|info| info.system_uuid.to_lowercase());
            (identity.node_uid.is_some() && node.metadata.uid == identity.node_uid)
                || (identity.hardware_uuid.is_some() && hardware == identity.hardware_uuid)
        };
        let node = nodes.iter().find(is_it)?;
        Some((name(&machine.metadata), name(&node.metadata)))
    })
}

async fn done(ctx: &Context, cluster: &TalosCluster) -> Result<Option<Duration>, PassError> {
    finalizers::set(&ctx.client, cluster, names::CLUSTER_FINALIZER, false).await?;
    if let Some(uid) = &cluster.metadata.uid {
        ctx.forget(uid);
    }
    tracing::info!(cluster = cluster.metadata.name, "teardown finished");
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ichor_fake_kubernetes::objects::{self, typed};
    use serde_json::json;

    #[test]
    fn agents_own_nodes_are_recognized_regardless_of_kubeconfig() {
        let machine = |identity: serde_json::Value| -> TalosMachine {
            let fields = json!({"status": {"identity": identity}});
            typed(objects::machine("cp-1", "controlplane", 1), fields)
        };
        let node: Node = serde_json::from_value(json!({
            "metadata": {"name": "n-1", "uid": "K"},
            "status": {"nodeInfo": {
                "systemUUID": "ABCD", "machineID": "", "bootID": "", "kernelVersion": "", "osImage": "",
                "containerRuntimeVersion": "", "kubeletVersion": "", "kubeProxyVersion": "",
                "operatingSystem": "", "architecture": "",
            }},
        }))
        .unwrap();
        for (identity, is_one) in [
            (json!({"nodeUID": "K"}), true),
            // Another API server reported a false Node UID.
            (json!({"nodeUID": "forged", "hardwareUUID": "abcd"}), true),
            (json!({"nodeUID": "L", "hardwareUUID": "ef01"}), false),
            (json!({}), false),
        ] {
            let found = among(&[&machine(identity.clone())], std::slice::from_ref(&node));
            assert_eq!(found.is_some(), is_one, "{identity}");
        }
    }
}
