//! Selects the machines of a rolling operation.

use ichor_api::operation::OperationPhase;
use ichor_api::rollout::natural_order;
use ichor_api::target::MachineTarget;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_rules::drain::workloads;
use ichor_rules::membership::{is_member, may_be_member};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};

use super::boot_changes::is_for_configuration;
use super::progress::describe;
use super::waiver::is_undo;
use crate::engine::Outcome;
use crate::error::PassError;
use crate::procedures::reboot::has_work;
use crate::runtime::context::Context;
use crate::runtime::errors::is_conflict;
use crate::runtime::time;
use crate::status::write;

fn target(operation: &TalosOperation) -> Option<&MachineTarget> {
    match (&operation.spec.reboot, &operation.spec.rollback) {
        (Some(reboot), _) => Some(&reboot.target),
        (_, Some(rollback)) => Some(&rollback.target),
        _ => operation.spec.upgrade.as_ref()?.target.as_ref(),
    }
}

/// Whether a user chose the machines and their order.
pub fn is_named(operation: &TalosOperation) -> bool {
    !operation.is_automatic() && target(operation).is_some_and(|target| target.machines.is_some())
}

/// Workers reboot first. An upgrade starts with the control planes, and etcd's leader is the last of
/// them, so that leadership moves only once. A machine that the last release damaged leads its role.
/// Before leadership, the number of database primaries among `pods` decides.
fn rank(
    machine: &TalosMachine,
    upgraded: Option<&TalosCluster>,
    pods: &[Pod],
) -> (bool, bool, usize, bool) {
    let primaries = workloads::primaries(pods, machine);
    let Some(cluster) = upgraded else {
        return (machine.is_control_plane(), false, primaries, false);
    };
    let leader = cluster
        .status
        .as_ref()
        .and_then(|status| status.etcd.as_ref()?.leader.as_ref());
    (
        !machine.is_control_plane(),
        !machine.is_damaged_by_installation(),
        primaries,
        leader.is_some() && leader == machine.identity().etcd_member_name.as_ref(),
    )
}

/// The database primaries of a cluster. Any order is safe, so a failed read does not block the rollout.
async fn primaries(ctx: &Context, namespace: &str, cluster: &str) -> Option<Vec<Pod>> {
    let cluster = ctx.watched_cluster(namespace, cluster)?;
    let pods = Api::all(ctx.credentials.kubernetes(&cluster).await.ok()?);
    let params = ListParams::default().labels(workloads::PRIMARIES);
    Some(
        tokio::time::timeout(ctx.settings.send_within, pods.list(&params))
            .await
            .ok()?
            .ok()?
            .items,
    )
}

/// Stores the machines in their order, once. Later label changes have no effect.
pub async fn select(ctx: &Context, operation: &TalosOperation) -> Result<Outcome, PassError> {
    let namespace = operation.metadata.namespace.as_deref().unwrap_or_default();
    let cluster = &operation.spec.cluster_ref.name;
    let all = ctx.reader.machines_of(namespace, cluster).await?;
    let upgraded: Option<TalosCluster> = if operation.installs_talos() {
        ctx.reader.get(namespace, cluster).await?
    } else {
        None
    };
    let target = target(operation);
    let mut selected: Vec<_> = all
        .iter()
        .filter(|m| m.spec.approved && target.is_none_or(|t| t.includes(m)))
        .collect();
    let has_matches = !selected.is_empty();
    if upgraded.is_none() {
        selected.retain(|m| is_member(m));
    }
    if let Some(cluster) = &upgraded {
        selected.retain(|m| may_be_member(m) && has_work(operation, cluster, m));
    }
    selected.sort_by(|a, b| natural_order(&a.name_any(), &b.name_any()));
    let pods = Box::pin(primaries(ctx, namespace, cluster))
        .await
        .unwrap_or_default();
    selected.sort_by_cached_key(|m| rank(m, upgraded.as_ref(), &pods));
    let named = target.and_then(|target| target.machines.clone());
    let mut names = named.unwrap_or_else(|| selected.iter().map(|m| m.name_any()).collect());
    let find = |name: &String| all.iter().find(|m| m.metadata.name.as_ref() == Some(name));
    // Any other machine would wait for the losses that the undo ends.
    names.sort_by_cached_key(|name| !find(name).is_some_and(|m| is_undo(operation, m)));
    let written = write(&ctx.client, operation, |status| {
        let (phase, message) = if names.is_empty() {
            status.finished_at = Some(Time(time::now()));
            match (has_matches, &operation.spec.rollback) {
                (false, _) => (
                    OperationPhase::Failed,
                    "the operation's target matches no approved TalosMachine",
                ),
                (true, Some(_)) => (
                    OperationPhase::Failed,
                    "no selected machine runs the last upgrade by Ichor. To roll back an earlier upgrade, name its machines: kubectl ichor rollback MACHINE",
                ),
                (true, None) if upgraded.is_none() => (
                    OperationPhase::Failed,
                    "no selected machine is a member of the cluster",
                ),
                (true, None) => (
                    OperationPhase::Complete,
                    "all selected machines already run the requested image",
                ),
            }
        } else {
            (OperationPhase::Pending, "")
        };
        let generation = operation.metadata.generation;
        describe(status, generation, phase, phase.as_str(), message);
        status.operation = operation.spec.operation().map(str::to_owned);
        status.changes = is_for_configuration(operation).then(|| super::cancel::cause(&all));
        status.progress = Some(format!("0/{}", names.len()));
        status.machines = names.into_iter().map(super::progress::pending).collect();
        // Only a machine that is removed later is skipped. An unknown name is probably a mistake.
        for entry in &mut status.machines {
            if let Some(machine) = find(&entry.name) {
                // Admission has not checked a skip that is already requested.
                entry.retried = machine.damage().is_some() && !operation.skips(&entry.name);
            } else {
                entry.phase = OperationPhase::Failed;
                entry.message =
                    format!("TalosMachine {} does not exist in this cluster", entry.name);
            }
        }
    });
    match written.await {
        Err(error) if !is_conflict(&error) => Err(error.into()),
        _ => Ok(Outcome::Again),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn an_upgrade_starts_with_the_control_planes_and_leaves_their_leader_for_last() {
        let spec = json!({"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "talos"}}});
        let mut cluster: TalosCluster = from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        cluster
            .status
            .get_or_insert_default()
            .etcd
            .get_or_insert_default()
            .leader = Some("leader".to_owned());
        let [follower, leader, worker] = [("controlplane", Some("follower")), ("controlplane", Some("leader")), ("worker", None)].map(|(role, member)| {
            let spec = json!({"clusterRef": {"name": "demo"}, "role": role, "address": "node.test"});
            let machine = from_value(json!({"metadata": {}, "spec": spec, "status": {"identity": {"etcdMemberName": member}}})).unwrap();
            rank(&machine, Some(&cluster), &[])
        });
        assert!(follower < leader && leader < worker);
    }
}
