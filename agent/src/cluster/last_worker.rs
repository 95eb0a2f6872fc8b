//! Evaluates the last-worker rule against live Nodes.
//!
//! A worker's conditions can be a minute old, which is long enough to shut down the next worker.

use ichor_api::conditions::{BlockedReason, READY, SCHEDULABLE};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::{Check, Rule, workers};

use super::status::is_true;
use crate::cluster::node::{self, node};
use crate::runtime::context::Context;

/// Reads the other machines' Nodes until one of them can run the pods of `target`.
pub(crate) async fn check(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    target: &TalosMachine,
    waived: bool,
) -> Check {
    let rule = |read: &[TalosMachine]| {
        workers::last_worker(read, target, cluster.spec.schedulable, waived)
    };
    let mut others: Vec<&TalosMachine> = machines
        .iter()
        .filter(|m| m.metadata.name != target.metadata.name && is_true(m, READY))
        .collect();
    others.sort_by_key(|m| (!is_true(m, SCHEDULABLE), m.is_control_plane()));
    let mut read = vec![target.clone()];
    for other in others {
        if rule(&read).passes() {
            break;
        }
        let result = node(ctx, cluster, other.identity().node_name.as_deref()).await;
        let seen = result.as_ref().ok().and_then(Option::as_ref);
        let mut other = other.clone();
        node::set_conditions(
            &mut other.status.get_or_insert_default().conditions,
            other.metadata.generation,
            seen.map(|node| node.ready),
            seen.map(|node| node.schedulable),
        );
        read.push(other);
        if let Err(cause) = result {
            let message = format!("cannot check whether another Node can run workloads: {cause}");
            return Check::refuse(Rule::LastWorker, BlockedReason::NodeUnknown, None, message);
        }
    }
    rule(&read)
}

/// While another reboot holds the lock, its machine is unavailable only for the moment. A refusal
/// of the request `uid` is then a wait for its turn.
pub fn or_queued(ctx: &Context, cluster: &TalosCluster, uid: &str, check: Check) -> Check {
    let meta = &cluster.metadata;
    let lease = ichor_api::names::lease_name(meta.name.as_deref().unwrap_or_default());
    let lease = ichor_lock::LeaseKey::new(meta.namespace.clone().unwrap_or_default(), lease);
    match ctx.locks.live(&lease) {
        Some(holder) if !check.passes() && holder.kind == "TalosOperation" && holder.uid != uid => {
            let message = format!("waiting for TalosOperation {} to finish", holder.name);
            let reason = BlockedReason::ClusterLockHeld;
            Check::wait(Rule::LastWorker, reason, None, message)
        }
        _ => check,
    }
}
