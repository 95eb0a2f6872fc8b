//! Cleans up the locks and intents of operations that no longer run.
//!
//! The leader clears the lock of an object that is gone, unless another live agent took the lock for an irreversible
//! step. That call might be in flight, so the lock must expire. An operation that has completed all its machines has
//! no such call. That case is usual on a single node, where the reboot replaces the agent's pod.

use ichor_api::operation::OperationMachine;
use ichor_api::operation::OperationPhase::{Canceled, Complete};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_k8s::reader::ReadError;
use ichor_lock::{Holder, LeaseKey, LeaseRecord, Operation};

use super::lock::LockState;
use super::state::Slot;
use super::view::ClusterView;
use crate::cleanup::abandoned::vanished_holder;
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::status::activity;
use ichor_api::machine::ConfigurationEntry;
use ichor_machine_config::on_record;

/// Releases the lock of a finished or force-deleted operation. An abandoned removal must be recorded first.
pub async fn clear_vanished(
    ctx: &Context,
    claims: impl FnOnce() -> Vec<Slot<LockState>>,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    lease: Option<&LeaseRecord>,
) {
    let Some(seen) = lease else { return };
    let operation = vanished_operation(ctx, cluster, seen).await;
    let Some(holder) = vanished_holder(cluster, machines, seen).or(operation) else {
        return;
    };
    for state in claims() {
        if let Ok(mut state) = state.try_lock()
            && let Some(share) = state
                .held
                .take_if(|share| share.watch.operation().same(&holder.operation))
            && let Some(lock) = share.into_last()
        {
            let _ = lock.release().await;
        }
    }
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let store = ctx.lease(namespace, name);
    let view = ClusterView::new(ctx, namespace, name);
    let ended = &holder.operation;
    let completed = is_completed(ctx, ended).await;
    match ichor_lock::clear_abandoned(&ctx.locks, &store, &view, seen, ended, completed).await {
        Ok(()) => {
            // The objects of these holders still exist.
            if ![Key::CONFIGURE, Key::DEFRAG, Key::ROTATE_CA]
                .contains(&holder.operation.purpose.as_str())
            {
                ctx.forget(&holder.operation.uid);
            }
            activity::wake_removals(ctx, namespace, name);
            ctx.wake_waiters(namespace, name);
        }
        Err(error) => {
            tracing::warn!(cluster = name, error = %error, "failed to release the cluster lock of an operation that has ended; will retry");
        }
    }
}

/// The holder of `lease`, if it is a TalosOperation, a join, a configuration change or a command that has ended.
async fn vanished_operation(
    ctx: &Context,
    cluster: &TalosCluster,
    lease: &LeaseRecord,
) -> Option<Holder> {
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let holder = Holder::parse(lease.held_by()?, namespace)?;
    let of = &holder.operation;
    let over = if of.kind == "TalosOperation" {
        is_over(ctx, of).await
    } else if of.purpose == Key::CONFIGURE {
        let is_open = |m: TalosMachine| on_record(&m).iter().any(ConfigurationEntry::is_open);
        // A new leader can finish a change without the lock, which then still names the old one.
        holder.instance != ctx.instance.pod_uid && has_finished(ctx, of, is_open).await
    } else if [Key::DEFRAG, Key::ROTATE_CA].contains(&of.purpose.as_str()) {
        // Only the end of the renewals shows that a command on a workstation has stopped.
        let key = LeaseKey::new(namespace, names::lease_name(&of.name));
        ctx.locks.observe(&key, Some(lease));
        ctx.locks
            .expires_in(&key)
            .is_some_and(|left| left.is_zero())
    } else {
        let is_due =
            |m: TalosMachine| m.metadata.uid.as_ref() == Some(&of.uid) && activity::needs_join(&m);
        of.purpose == Key::JOIN && has_finished(ctx, of, is_due).await
    };
    over.then_some(holder)
}

/// Whether the TalosMachine of `operation` is gone, or has no work for which `is_open` holds.
async fn has_finished(
    ctx: &Context,
    operation: &Operation,
    is_open: impl FnOnce(TalosMachine) -> bool,
) -> bool {
    let found: Result<Option<TalosMachine>, _> =
        ctx.reader.get(&operation.namespace, &operation.name).await;
    found.is_ok_and(|found| !found.is_some_and(is_open))
}

/// The TalosOperation, unless it was force-deleted.
async fn read(ctx: &Context, of: &Operation) -> Result<Option<TalosOperation>, ReadError> {
    let found: Option<TalosOperation> = ctx.reader.get(&of.namespace, &of.name).await?;
    Ok(found.filter(|found| found.metadata.uid.as_ref() == Some(&of.uid)))
}

/// Whether the TalosOperation has ended or was force-deleted.
async fn is_over(ctx: &Context, operation: &Operation) -> bool {
    let found = read(ctx, operation).await;
    found.is_ok_and(|found| found.is_none_or(|found| found.phase().is_over()))
}

/// Whether `operation` is a TalosOperation that has ended, and has completed each machine that it began.
/// The agent that rebooted its own Node could not release the lock, and its pod has been replaced.
async fn is_completed(ctx: &Context, operation: &Operation) -> bool {
    let is_known = |m: &OperationMachine| m.started_at.is_none() || m.phase == Complete;
    operation.kind == "TalosOperation"
        && matches!(read(ctx, operation).await, Ok(Some(found))
            if matches!(found.phase(), Complete | Canceled) && found.entries().iter().all(is_known))
}

/// The TalosOperation that recorded the machine's intent, if that operation is over.
pub async fn ended_sender(ctx: &Context, key: &Key, machine: &TalosMachine) -> Option<Operation> {
    let operation = Operation::parse(&machine.intent()?.operation, &key.namespace)?;
    (operation.kind == "TalosOperation" && is_over(ctx, &operation).await).then_some(operation)
}
