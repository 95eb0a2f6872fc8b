//! Maintains the condition `Observing`, which tells when a cluster in `Observe` mode is at rest.
//!
//! Drains and image pulls stop. A reboot or join that was sent finishes, as do the current step of a patch and a
//! removal whose machine has left etcd or started its reset. A trial is kept or reverted, and a failed boot is
//! reverted. A machine whose installer has run boots the image, unless the upgrade is paused, canceled or outside its
//! window. A machine that is `NotWell` does not delay the condition, and is not changed.

use std::time::Duration;

use ichor_api::common::{MESSAGE, one_line};
use ichor_api::conditions::{OBSERVING, ObservingReason};
use ichor_api::installation::InstallReason;
use ichor_api::operation::{OperationMachine, OperationPhase};
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_k8s::DirectReader;
use ichor_k8s::conditions::is_cordoned;
use ichor_k8s::reader::ReadError;
use ichor_lock::{Holder, LeaseKey, LeaseRecord, LeaseStore as _};
use ichor_rules::deletion::list;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

use crate::error::PassError;
use crate::probe::node::is_ready;
use crate::rollout::next_to_boot;
use crate::runtime::context::Context;
use crate::runtime::credentials::CredentialsError;
use crate::safeguards::mode;
use crate::status::activity::operations;
use crate::status::{Conditions, write_partial};

/// Why the agent cannot tell whether work is in progress.
#[derive(Debug, thiserror::Error)]
enum Unknown {
    #[error(transparent)]
    Pass(#[from] PassError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Lease(#[from] ichor_lock::LeaseError),
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
}

/// Sets or removes the condition, and returns the stored cluster. Once True, the condition stays
/// True until the mode changes, because it stops all work.
pub(super) async fn update(
    ctx: &Context,
    cluster: TalosCluster,
) -> Result<TalosCluster, PassError> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let was = cluster.observing().map(|condition| condition.status);
    if !cluster.is_observed() {
        if was.is_none() {
            return Ok(cluster);
        }
        let written = write_partial(&ctx.client, &cluster, |status| {
            status.conditions.retain(|c| c.type_ != OBSERVING);
        })
        .await?;
        tracing::info!(cluster = name, "left Observe mode");
        ctx.wake_machines(&namespace, &name);
        return Ok(written);
    }
    let was_idle = cluster.is_at_rest();
    let mut barrier = None;
    let work = if was_idle {
        None
    } else {
        barrier = ctx.barrier(&namespace, &name).try_write_owned().ok();
        match Box::pin(unfinished(ctx, &cluster)).await {
            Ok(None) if barrier.is_some() => None,
            Ok(None) => Some("waiting for a request to end".to_owned()),
            Ok(Some(work)) => Some(format!("waiting for {work}")),
            Err(error) => Some(format!("cannot check for work in progress: {error}")),
        }
    };
    let (reason, message) = match work {
        None => (
            ObservingReason::ObserveMode,
            at_rest(ctx, &namespace, &name),
        ),
        Some(work) => {
            barrier = None;
            (ObservingReason::FinishingWork, one_line(&work, MESSAGE))
        }
    };
    let is_idle = reason == ObservingReason::ObserveMode;
    let written = write_partial(&ctx.client, &cluster, |status| {
        let mut conditions = Conditions(&mut status.conditions, cluster.metadata.generation);
        conditions.set(OBSERVING, is_idle.into(), reason, &message);
    })
    .await?;
    drop(barrier);
    if is_idle && !was_idle {
        tracing::info!(cluster = name, "entered Observe mode");
    }
    if was.is_none() {
        ctx.wake_machines(&namespace, &name);
    }
    Ok(written)
}

/// The message of the True condition. A paused or canceled upgrade can leave an image installed.
fn at_rest(ctx: &Context, namespace: &str, cluster: &str) -> String {
    const PROMISE: &str = "Ichor changes no machine and no Node";
    let mut machines = ctx.watched_of(namespace, cluster);
    machines.retain(|machine| machine.pending_installation().is_some());
    let names: Vec<String> = machines.iter().map(|machine| machine.name_any()).collect();
    if names.is_empty() {
        return PROMISE.to_owned();
    }
    let names = list(&names);
    format!(
        "{PROMISE}. An upgrade has already installed another Talos image for the next boot of {names}"
    )
}

/// The first piece of work that may still change a machine or a Node. Work records its progress in
/// these objects in the order in which they are read, so none is missed between two reads.
async fn unfinished(ctx: &Context, cluster: &TalosCluster) -> Result<Option<String>, Unknown> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let lease = ctx.lease(&namespace, &name).get().await?;
    // No work takes over the lock of a crashed agent now, so the Lease would name it forever.
    let key = LeaseKey::new(&namespace, names::lease_name(&name));
    ctx.locks.observe(&key, lease.as_ref());
    if let Some(held) = lease.as_ref().and_then(LeaseRecord::held_by)
        && ctx.locks.expires_in(&key) != Some(Duration::ZERO)
    {
        return Ok(Some(Holder::parse(held, &namespace).map_or_else(
            || "the holder of the cluster lock".to_owned(),
            |holder| format!("{} {}", holder.operation.kind, holder.operation.name),
        )));
    }
    let machines = ctx.reader.machines_of(&namespace, &name).await?;
    for machine in machines.iter() {
        if let Some(work) = mode::unfinished(machine) {
            return Ok(Some(format!("the {work} of {}", machine.name_any())));
        }
    }
    for operation in operations(ctx, &namespace, &name).await? {
        let mut entries = operation.entries().iter();
        let in_flight = entries.find(|entry| is_in_flight(entry) && !operation.phase().is_over());
        let find = |name: &str| machines.iter().find(|machine| machine.name_any() == name);
        let machine = in_flight.map(|entry| entry.name.as_str());
        if let Some(machine) = machine.or_else(|| next_to_boot(&operation, cluster, find)) {
            let operation = operation.name_any();
            return Ok(Some(format!("{machine} in TalosOperation {operation}")));
        }
    }
    let reader = DirectReader::new(ctx.credentials.kubernetes(cluster).await?);
    let nodes: Vec<Node> = reader.list_all().await?;
    let cordoned = nodes.iter().find(|node| awaits_uncordon(node, &machines));
    Ok(cordoned.map(Node::name_any).map(|node| {
        format!("the machine of the cordoned Node {node} to become healthy, or for a user to uncordon the Node")
    }))
}

/// A machine that waits only for DaemonSets, or has fallen back, is already uncordoned.
fn is_in_flight(entry: &OperationMachine) -> bool {
    let has_not_returned = entry.phase == OperationPhase::Paused
        && entry.boot_id.is_some()
        && entry.reason != InstallReason::FallbackBoot;
    entry.recovered_at.is_none() && (entry.phase == OperationPhase::Running || has_not_returned)
}

/// The Node of a machine that was shut down stays cordoned, because it may be off for months.
fn awaits_uncordon(node: &Node, machines: &[TalosMachine]) -> bool {
    let is_due = |machine: &TalosMachine| {
        machine.identity().node_name == node.metadata.name
            && (is_ready(node) || machine.is_being_deleted())
    };
    node.annotations().contains_key(names::CORDONED_BY)
        && is_cordoned(node)
        && machines.iter().any(is_due)
}
