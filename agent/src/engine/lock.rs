//! Acquires and releases the cluster lock for an operation.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ichor_api::conditions::BlockedReason;
use ichor_api::names;
use ichor_api::restore::HeldWorkKind;
use ichor_lock::{
    AcquireError, DisruptiveLock, HANDED_OVER, HeldLock as _, Holder, LeaseKey, LeaseStore as _,
    Operation, acquire_disruptive, clear_abandoned,
};
use itertools::Itertools as _;
use tokio::sync::Mutex;

use super::share::Share;
use crate::engine::view::ClusterView;
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::runtime::time::minutes;
use crate::safeguards::mode::{self, Work};
use crate::safeguards::restore::Hold;

/// One object's claim on the cluster lock, kept apart from the state of the machine that it works on.
pub struct LockState {
    pub(super) held: Option<Share>,
    /// The Lease may name this operation although `held` is empty: after a restart or a failed release.
    pub(super) may_be_named: bool,
}

impl Default for LockState {
    fn default() -> Self {
        Self {
            held: None,
            may_be_named: true,
        }
    }
}

impl LockState {
    pub fn is_held(&self) -> bool {
        self.held
            .as_ref()
            .is_some_and(|share| !share.watch.is_lost())
    }

    /// The operation for which the lock was acquired. The procedures of one machine share this state.
    pub fn holder(&self) -> Option<&Operation> {
        self.held.as_ref().map(|share| share.watch.operation())
    }
}

/// Why the lock was not acquired, and when to try again.
pub struct Refused {
    pub reason: BlockedReason,
    pub message: String,
    pub again: Duration,
    /// Whether only the lock's holder, or a more urgent waiter, is in the way.
    pub(super) is_busy: bool,
}

/// Refuses a removal or a join that is held after a migration. Other work checks its hold before it
/// starts a machine, so that a machine in flight can finish.
fn check_migration(
    ctx: &Context,
    cluster: &str,
    operation: &Operation,
    work: Work,
) -> Result<(), Hold> {
    let kind = match (operation.purpose.as_str(), work) {
        (Key::REMOVAL, Work::New) => HeldWorkKind::Removal,
        (Key::JOIN, Work::New) => HeldWorkKind::Join,
        _ => return Ok(()),
    };
    let cluster = ctx.watched_cluster(&operation.namespace, cluster);
    cluster.map_or(Ok(()), |c| mode::check_migration(&c, kind, &operation.name))
}

/// Acquires the lock of `cluster`. `completes` means that the operation may end a transition.
pub(super) async fn acquire(
    ctx: &Context,
    cluster: &str,
    operation: &Operation,
    completes: bool,
    work: Work,
) -> Result<DisruptiveLock, Refused> {
    let namespace = &operation.namespace;
    let admitted = match check_migration(ctx, cluster, operation, work) {
        Ok(()) => mode::admit_disruption(ctx, namespace, cluster, work).await,
        Err(hold) => Err(hold),
    };
    let _admitted = admitted.map_err(|hold| Refused {
        reason: hold.reason(),
        message: hold.to_string(),
        is_busy: false,
        again: match hold {
            Hold::Recorded(_) | Hold::Observed(_) | Hold::IchorUpgraded => ctx.settings.retry,
            _ => ctx.settings.retry.min(Duration::from_secs(5)),
        },
    })?;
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
        AcquireError::Held {
            operation: holder,
            until_hint,
            ..
        } => {
            let expires_in = ctx.locks.expires_in(&LeaseKey::new(namespace, lease));
            let message = if until_hint.is_some()
                && holder.as_ref().is_some_and(|h| h.same(operation))
            {
                format!(
                    "waiting for the cluster lock: a previous agent's lock for this operation expires within {}",
                    minutes(ctx.settings.lease_duration)
                )
            } else {
                refusal.to_string()
            };
            (held, message, expires_in.unwrap_or(retry))
        }
        AcquireError::Transitioning(why) => (
            BlockedReason::ClusterTransitioning,
            format!("waiting for the control plane's membership to become stable ({why})"),
            retry,
        ),
        AcquireError::Unsettled(intents) => {
            let message = format!(
                "waiting to learn the outcome of another operation's Talos request: {}",
                intents.iter().map(|intent| &intent.message).join("; ")
            );
            (held, message, retry)
        }
        AcquireError::View(_) | AcquireError::Store(_) => {
            tracing::warn!(%operation, error = %refusal, "failed to acquire the cluster lock");
            let message = format!(
                "{refusal}. \
                 The agent keeps retrying. \
                 If the error persists, check that its ServiceAccount has permission to update Lease {lease} in namespace {namespace}"
            );
            (held, message, Duration::from_secs(5))
        }
    };
    Err(Refused {
        reason,
        message,
        is_busy: matches!(refusal, AcquireError::Held { .. }),
        again: again.min(retry).max(Duration::from_millis(200)),
    })
}

/// Releases the lock, also if an earlier process left this operation on the Lease.
pub(super) async fn release(
    ctx: &Context,
    cluster: &str,
    operation: &Operation,
    state: &mut LockState,
) -> Result<(), AcquireError> {
    let released = if let Some(share) = state.held.take() {
        let Some(lock) = share.into_last() else {
            return Ok(());
        };
        let released = lock.release().await.map_err(AcquireError::from);
        ctx.wake_queue(&operation.namespace, cluster);
        released
    } else if state.may_be_named {
        leave_lease(ctx, cluster, operation).await
    } else {
        return Ok(());
    };
    state.may_be_named = released.is_err();
    match released {
        // The Lease stays until the outcome of this operation's call is known.
        Ok(()) | Err(AcquireError::Unsettled(_)) => Ok(()),
        Err(error) => {
            tracing::warn!(%operation, error = %error, "failed to release the cluster lock");
            Err(error)
        }
    }
}

/// Removes the operation from a Lease that this pod's previous process, or a handover, left behind.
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
    clear_abandoned(&ctx.locks, &store, &view, &seen, operation, false).await
}

/// Hands over every lock that this process holds to the next leader.
pub async fn hand_over(claims: Vec<Arc<Mutex<LockState>>>) {
    let each = claims.into_iter().map(async |state| {
        let lock = state.lock().await.held.take().and_then(Share::into_last);
        if let Some(lock) = lock && let Err(error) = lock.hand_over().await
        {
            tracing::warn!(error = %error, "failed to hand over a cluster lock to the next leading agent replica; retrying in the background");
            }
    });
    join_all(each).await;
}
