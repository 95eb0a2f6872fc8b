//! Selects the machines of a rolling operation.

use ichor_api::conditions::RolloutReason::RolloutPaused;
use ichor_api::history::TalosChange;
use ichor_api::operation::OperationPhase::{Complete, Failed, Paused, Pending};
use ichor_api::upgrade::UpgradeRequest;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_diagnosis::progress::lowest_version;
use ichor_fleet::requests::{change, is_for_configuration, target};
use ichor_k8s::DirectReader;
use ichor_rules::drain::workloads;
use ichor_rules::membership::{is_member, may_be_member};
use ichor_upgrade::rollback::predates_last_upgrade;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use kube::api::ListParams;

use super::progress::describe;
use crate::engine::Outcome;
use crate::error::PassError;
use crate::procedures::reboot::has_work;
use crate::runtime::context::Context;
use crate::runtime::errors::is_conflict;
use crate::runtime::time;
use crate::status::activity::operations;
use crate::status::write;

/// The database primaries of a cluster. Any order is safe, so a failed read does not block the rollout.
pub async fn primaries(ctx: &Context, cluster: &TalosCluster) -> Vec<Pod> {
    let read = async {
        let reader = DirectReader::new(ctx.credentials.kubernetes(cluster).await.ok()?);
        let params = ListParams::default().labels(workloads::PRIMARIES);
        let mut pods = Vec::new();
        reader
            .scan(None, params, &mut |pod| pods.push(workloads::outline(pod)))
            .await
            .ok()?;
        Some(pods)
    };
    let listed = tokio::time::timeout(ctx.settings.send_within, read).await;
    listed.ok().flatten().unwrap_or_default()
}

/// Pauses the requested upgrades to an image that `rollback` undoes. The cluster's hold stops an automatic one.
async fn pause_upgrades(
    ctx: &Context,
    rollback: &TalosOperation,
    machines: &[&TalosMachine],
) -> Result<(), PassError> {
    let namespace = rollback.namespace().unwrap_or_default();
    for upgrade in operations(ctx, &namespace, &rollback.spec.cluster_ref.name).await? {
        let to = upgrade.upgrade_request().and_then(UpgradeRequest::to);
        let mut installed = machines.iter().filter_map(|m| m.installation());
        if to.is_some_and(|to| installed.any(|last| last.image.ends_with(to)))
            && !(upgrade.is_automatic() || upgrade.phase().is_over())
        {
            let message = format!(
                "paused because TalosOperation {} rolls back this upgrade",
                rollback.name_any()
            );
            let pause =
                |status: &mut _| describe(status, &upgrade, Paused, RolloutPaused, &message);
            write(&ctx.client, &upgrade, pause).await?;
        }
    }
    Ok(())
}

/// What `operation` changes on the `selected` machines, which forget their old versions.
fn talos_change(
    operation: &TalosOperation,
    cluster: &TalosCluster,
    selected: &[&TalosMachine],
) -> TalosChange {
    let machines = || selected.iter().copied();
    let images = machines().filter_map(|m| m.installation()?.rollback_image());
    TalosChange {
        from: lowest_version(machines().filter_map(TalosMachine::talos_version)),
        to: lowest_version(images).filter(|_| operation.spec.rollback.is_some()),
        extensions: operation
            .planned_for()
            .and_then(|_| ichor_upgrade::extensions::request(cluster, machines())),
    }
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
        if operation.spec.rollback.is_some() && operation.return_to().is_none() {
            let all: Vec<_> = all.iter().collect();
            selected.retain(|m| !predates_last_upgrade(cluster, m, &all));
        }
    }
    let find = |name: &String| all.iter().find(|m| m.metadata.name.as_ref() == Some(name));
    let mut change = change(operation, upgraded.as_ref(), crate::runtime::time::now());
    let (listed, mut pods) = (target.and_then(|t| t.machines.as_ref()), Vec::new());
    if let Some(names) = listed {
        (selected, change.named) = (names.iter().filter_map(find).collect(), true);
    } else if let Some(cluster) = ctx.watched_cluster(namespace, cluster) {
        pods = Box::pin(primaries(ctx, &cluster)).await;
    }
    change.sort(&mut selected, upgraded.as_ref(), &pods);
    let mut names: Vec<_> = selected.iter().map(|m| m.name_any()).collect();
    for (at, name) in listed.into_iter().flatten().enumerate() {
        if find(name).is_none() {
            names.insert(at, name.clone());
        }
    }
    if operation.spec.rollback.is_some() {
        Box::pin(pause_upgrades(ctx, operation, &selected)).await?;
    }
    let written = write(&ctx.client, operation, |status| {
        let (phase, message) = if !names.is_empty() {
            (Pending, "")
        } else if !has_matches {
            (
                Failed,
                "the operation's target matches no approved TalosMachine",
            )
        } else if operation.spec.rollback.is_some() {
            (
                Failed,
                "no selected machine runs the last upgrade by Ichor. To roll back an earlier upgrade, name its machines",
            )
        } else if upgraded.is_none() {
            (Failed, "no selected machine is a member of the cluster")
        } else {
            (
                Complete,
                "all selected machines already run the requested image",
            )
        };
        if phase.is_over() {
            status.finished_at = Some(Time(time::now()));
        }
        describe(status, operation, phase, phase, message);
        status.operation = operation.spec.operation().map(str::to_owned);
        status.changes = is_for_configuration(operation).then(|| super::cancel::cause(&all));
        status.talos = upgraded
            .as_ref()
            .map(|cluster| Box::new(talos_change(operation, cluster, &selected)));
        status.progress = Some(format!("0/{}", names.len()));
        status.machines = names.into_iter().map(super::progress::pending).collect();
        // Only a machine that is removed later is skipped. An unknown name is probably a mistake.
        for entry in &mut status.machines {
            if let Some(machine) = find(&entry.name) {
                // Admission has not checked a skip that is already requested.
                entry.retried = machine.damage().is_some() && !operation.skips(&entry.name);
            } else {
                entry.phase = Failed;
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
