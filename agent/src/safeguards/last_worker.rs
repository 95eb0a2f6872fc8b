//! Reads the live Nodes for the last-worker rule.
//!
//! A worker's conditions can be a minute old, which is long enough to shut down the next worker.

use ichor_api::conditions::{BlockedReason, READY, SCHEDULABLE};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_k8s::DirectReader;
use ichor_rules::nodes::{NodeSummary, foreign_worker};
use ichor_rules::{Check, Rule, workers};
use kube::ResourceExt as _;

use crate::probe::node::{self, NodeError, node};
use crate::runtime::context::Context;
use crate::runtime::key::lock_of;

/// How many machines are read individually before the whole cluster is listed.
const CANDIDATES: usize = 3;

/// Looks for one machine that can run the pods of `target`. `known` are machines that the caller
/// has just read; the search is not limited to them.
///
/// The cache only chooses which machines to read first, and a refusal is based on all machines.
pub(crate) async fn hosts(
    ctx: &Context,
    cluster: &TalosCluster,
    known: &[TalosMachine],
    target: &TalosMachine,
    waived: bool,
) -> Result<Vec<TalosMachine>, NodeError> {
    let is_enough = |read: &[TalosMachine]| {
        workers::last_worker(read, target, cluster.spec.schedulable, waived).passes()
    };
    let alone = vec![target.clone()];
    if is_enough(&alone) {
        return Ok(alone);
    }
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let mut candidates = ctx.watched_in(cluster);
    candidates
        .retain(|m| m.is(READY) && !m.is_being_deleted() && m.name_any() != target.name_any());
    candidates.sort_by_cached_key(|m| rank(m));
    for candidate in candidates.iter().take(CANDIDATES) {
        let candidate = candidate.name_any();
        let mut read = known.iter().find(|m| m.name_any() == candidate).cloned();
        if read.is_none() {
            // If the API server keeps failing, the list below reports it.
            read = ctx.reader.get(&namespace, &candidate).await.ok().flatten();
        }
        let read = read.filter(|m| m.spec.cluster_ref.name == name);
        let read = with_nodes(ctx, cluster, read.as_slice(), target, is_enough).await?;
        if is_enough(&read) {
            return Ok(read);
        }
    }
    let all = ctx.reader.machines_of(&namespace, &name).await?;
    with_nodes(ctx, cluster, &all, target, is_enough).await
}

/// A Node without a TalosMachine that is known to accept pods.
pub(super) async fn foreign(ctx: &Context, cluster: &TalosCluster) -> Option<String> {
    let reader = DirectReader::new(ctx.credentials.kubernetes(cluster).await.ok()?);
    let nodes = reader.select(None, NodeSummary::of).await.ok()?;
    let machines = ctx
        .reader
        .machines_of(&cluster.namespace()?, &cluster.name_any())
        .await
        .ok()?;
    foreign_worker(&nodes, &machines)
}

/// Sorts the machines that most likely accept pods first.
fn rank(machine: &TalosMachine) -> (bool, bool) {
    (!machine.is(SCHEDULABLE), machine.is_control_plane())
}

/// Reads the Nodes of `machines` until one of them can run the pods of `target`.
async fn with_nodes(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    target: &TalosMachine,
    is_enough: impl Fn(&[TalosMachine]) -> bool,
) -> Result<Vec<TalosMachine>, NodeError> {
    let mut others: Vec<&TalosMachine> = machines
        .iter()
        .filter(|m| m.metadata.name != target.metadata.name && m.is(READY))
        .collect();
    others.sort_by_key(|m| rank(m));
    let mut read = vec![target.clone()];
    for other in others {
        if is_enough(&read) {
            break;
        }
        let result = node(ctx, cluster, other.identity().node_name.as_deref()).await?;
        let seen = result.as_ref();
        let mut other = other.clone();
        node::set_conditions(
            &mut other.status.get_or_insert_default().conditions,
            other.metadata.generation,
            seen.map(|node| node.ready),
            seen.map(|node| node.schedulable),
        );
        read.push(other);
    }
    Ok(read)
}

/// Adds the waiver to a refusal.
///
/// While another reboot holds the lock, its machine is unavailable only for the moment. A refusal
/// of the request `uid` is then a wait for its turn.
pub fn explain(ctx: &Context, target: &TalosMachine, uid: &str, check: Check) -> Check {
    match ctx.locks.live(&lock_of(target)) {
        Some(holder) if !check.passes() && holder.kind == "TalosOperation" && holder.uid != uid => {
            let message = format!("waiting for TalosOperation {} to finish", holder.name);
            let reason = BlockedReason::ClusterLockHeld;
            Check::wait(Rule::LastWorker, reason, None, message)
        }
        _ if check.reason() != Some(BlockedReason::LastWorker) => check,
        _ if target.is_being_deleted() => {
            workers::with_waiver(check, target, workers::Request::Removal)
        }
        _ => workers::with_waiver(check, target, workers::Request::Downtime),
    }
}
