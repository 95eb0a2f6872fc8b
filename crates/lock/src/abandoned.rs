//! Ends a hold that nothing uses any more, because its operation or its process is gone.

use tracing::info;

use crate::protocol;
use crate::store_call::{self, Written};
use crate::{
    AcquireError, Holder, LeaseError, LeaseRecord, LeaseStore, LockManager, Operation, View,
};

/// Clears a Lease held by `gone`, an operation whose object no longer exists. Any leader may call
/// this after a direct read by UID (an object recreated with the same name is a different one).
///
/// `seen` is the Lease as the caller read it, and the caller must already have noted its step
/// ([`LeaseRecord::step_of`]). Only that exact record is cleared. Does nothing if the record does
/// not name `gone`.
///
/// `is_completed` means that the operation has ended after it observed the outcome of all its calls.
/// No call can be in flight then, so the Lease of another agent need not expire first.
///
/// # Errors
/// - [`AcquireError::Unsettled`] while the operation has an unsettled intent.
/// - [`AcquireError::Held`] while a task of this process holds the lock (that task will detect the
///   deletion itself), or another agent that may have a call in flight still renews it.
/// - [`AcquireError::View`], [`AcquireError::Store`].
pub async fn clear_abandoned(
    manager: &LockManager,
    store: &dyn LeaseStore,
    view: &dyn View,
    seen: &LeaseRecord,
    gone: &Operation,
    is_completed: bool,
) -> Result<(), AcquireError> {
    let key = store.key();
    let process = manager.process();
    let slot = manager.slot(&key);
    let _one_at_a_time = slot.acquiring.lock().await;
    let Some(identity) = seen.held_by() else {
        return Ok(());
    };
    let Some(holder) =
        Holder::parse(identity, &key.namespace).filter(|holder| holder.operation.same(gone))
    else {
        return Ok(());
    };
    let held = |until_hint| AcquireError::Held {
        lease: key.clone(),
        holder: identity.to_owned(),
        operation: Some(holder.operation.clone()),
        since: seen.acquire_time.clone(),
        until_hint,
    };
    if slot.live().is_some() {
        return Err(held(None));
    }
    let now = process.clock.now();
    let observation = slot.observe(Some(seen), now);
    if !is_completed
        && !protocol::may_clear(
            seen,
            &holder,
            manager.instance(),
            observation.as_ref(),
            now,
            &process.durations,
        )
    {
        return Err(held(observation.and_then(|seen| {
            protocol::expires_in(&seen, now, &process.durations)
        })));
    }
    let unsettled = view.intents_of(gone).await?;
    if !unsettled.is_empty() {
        return Err(AcquireError::Unsettled(unsettled));
    }
    let write = protocol::clearing(seen, gone, &process.nonce(), &process.durations);
    match store_call::write(store, Some(seen), &write, process.durations.answer).await? {
        Written::Stored(_) => {
            info!(lease = %key, holder = identity, "released the cluster lock of a deleted operation");
            Ok(())
        }
        Written::Not(None, _) => Ok(()),
        Written::Not(Some(_), error) => Err(error.into()),
    }
}

/// Hands the Lease `seen` over to the leader, if it still names this pod. Call this only while no task
/// of this process holds or acquires a lock.
///
/// # Errors
/// [`LeaseError`]: the Lease may still name this pod.
pub async fn hand_over_leftover(
    manager: &LockManager,
    store: &dyn LeaseStore,
    seen: &LeaseRecord,
) -> Result<(), LeaseError> {
    let process = manager.process();
    let Some(write) = protocol::hand_over_leftover(
        seen,
        manager.instance(),
        &process.nonce(),
        &process.durations,
    ) else {
        return Ok(());
    };
    match store_call::write(store, Some(seen), &write, process.durations.answer).await? {
        Written::Stored(_) => {
            info!(lease = %store.key(), holder = seen.held_by(), "handed over a cluster lock that this pod held earlier");
            Ok(())
        }
        Written::Not(_, error) => Err(error),
    }
}
