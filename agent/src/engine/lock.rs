//! Acquires and releases the cluster lock for an operation.

use std::sync::Arc;
use std::time::Duration;

use ichor_api::conditions::BlockedReason;
use ichor_api::names;
use ichor_lock::{
    AcquireError, DisruptiveLock, HANDED_OVER, Holder, LeaseKey, LeaseStore as _, Operation,
    acquire_disruptive, clear_abandoned,
};

use crate::cluster::restore::{self, Hold};
use crate::engine::memory::Memory;
use crate::engine::view::ClusterView;
use crate::runtime::context::Context;

/// Why the lock was not had.
pub struct Refused {
    /// The condition's reason.
    pub reason: BlockedReason,
    /// For a person.
    pub message: String,
    /// When to ask for it again.
    pub again: Duration,
}

/// Takes the lock of `cluster`. `completes`: the operation may end a transition.
pub async fn acquire(
    ctx: &Context,
    cluster: &str,
    operation: &Operation,
    completes: bool,
) -> Result<DisruptiveLock, Refused> {
    let namespace = &operation.namespace;
    if let Err(hold) = Box::pin(restore::check(ctx, namespace, cluster)).await {
        return Err(Refused {
            reason: hold.reason(),
            message: hold.to_string(),
            again: match hold {
                Hold::Recorded(_) => ctx.settings.retry,
                _ => ctx.settings.retry.min(Duration::from_secs(5)),
            },
        });
    }
    let view = ClusterView::new(ctx, namespace, cluster);
    let store = Arc::new(ctx.lease(namespace, cluster));
    let refusal = match acquire_disruptive(&ctx.locks, store, &view, operation, completes).await {
        Ok(lock) => return Ok(lock),
        Err(refusal) => refusal,
    };
    let held = BlockedReason::ClusterLockHeld;
    let retry = ctx.settings.retry;
    let lease = names::lease_name(cluster);
    let (reason, message, again) = match &refusal {
        AcquireError::Held { .. } => {
            let expires_in = ctx.locks.expires_in(&LeaseKey::new(namespace, lease));
            (held, refusal.to_string(), expires_in.unwrap_or(retry))
        }
        AcquireError::Transitioning(why) => (
            BlockedReason::ClusterTransitioning,
            format!("waiting for the control plane's membership to become stable ({why})"),
            retry,
        ),
        AcquireError::Unsettled(intents) => {
            let messages: Vec<&str> = intents.iter().map(|i| i.message.as_str()).collect();
            (
                held,
                format!(
                    "waiting to learn the outcome of another operation's Talos request: {}",
                    messages.join("; ")
                ),
                retry,
            )
        }
        AcquireError::View(_) | AcquireError::Store(_) => {
            tracing::warn!(%operation, error = %refusal, "failed to acquire the cluster lock");
            (
                held,
                format!(
                    "{refusal}. \
                     The agent keeps retrying. \
                     If the error persists, check that its ServiceAccount has permission to update Lease {lease} in namespace {namespace}"
                ),
                Duration::from_secs(5),
            )
        }
    };
    Err(Refused {
        reason,
        message,
        again: again.min(retry).max(Duration::from_millis(200)),
    })
}

/// Gives the lock back, if this operation holds it, in this process or by the one before
/// that it goes on for. Where it fails, the Lease may name this operation still: the next
/// release tries again, and to others it expires.
pub async fn release(
    ctx: &Context,
    cluster: &str,
    operation: &Operation,
    memory: &mut Memory,
) -> Result<(), AcquireError> {
    let released = if let Some(lock) = memory.lock.take() {
        let released = lock.release().await.map_err(AcquireError::from);
        ctx.wake_waiting(&operation.namespace, cluster);
        released
    } else if memory.lease_is_ours {
        leave_lease(ctx, cluster, operation).await
    } else {
        return Ok(());
    };
    memory.lease_is_ours = released.is_err();
    match released {
        // A call of ours is not settled yet: the Lease stands for it until then.
        Ok(()) | Err(AcquireError::Unsettled(_)) => Ok(()),
        Err(error) => {
            tracing::warn!(%operation, error = %error, "failed to release the cluster lock");
            Err(error)
        }
    }
}

/// Takes this operation's name off the Lease, where a process of this pod that has ended,
/// or one that handed over, left it there.
async fn leave_lease(
    ctx: &Context,
    cluster: &str,
    operation: &Operation,
) -> Result<(), AcquireError> {
    let namespace = &operation.namespace;
    let store = ctx.lease(namespace, cluster);
    let Some(seen) = store.get().await? else {
        return Ok(());
    };
    let left = seen
        .held_by()
        .and_then(|holder| Holder::parse(holder, namespace))
        .is_some_and(|holder| {
            holder.operation.same(operation)
                && (holder.instance == ctx.instance.pod_uid || holder.instance == HANDED_OVER)
        });
    if !left {
        return Ok(());
    }
    let view = ClusterView::new(ctx, namespace, cluster);
    clear_abandoned(&ctx.locks, &store, &view, &seen, operation).await
}
