//! Acquires the cluster lock, checking the cluster's state before and after the Lease write.

use std::sync::Arc;
use std::time::Duration;

use itertools::Itertools as _;
use tracing::{info, warn};

use crate::protocol::{self, Basis, Decision, Tenure};
use crate::store_call::{self, Written};
use crate::{
    DisruptiveLock, LeaseError, LeaseKey, LeaseStore, LockManager, Operation, UnsettledIntent,
    View, ViewError,
};

/// How many times a conflicting write is reevaluated before the attempt fails.
const TRIES: usize = 4;

/// Why the lock was not acquired. The caller holds nothing after an error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcquireError {
    /// Another operation, or this operation in another agent, holds the lock (`ClusterLockHeld`).
    #[error("waiting {} (cluster lock held{})", who(.operation.as_ref(), .lease, .holder), since_text(.since.as_deref()))]
    Held {
        /// The lock's Lease.
        lease: LeaseKey,
        /// The Lease's `holderIdentity`.
        holder: String,
        /// The operation that `holder` names; `None` if it is not an Ichor operation.
        operation: Option<Operation>,
        /// The Lease's `acquireTime`.
        since: Option<String>,
        /// Time until this process considers the Lease expired, if it stays unchanged; `None` if
        /// this process holds the lock.
        until_hint: Option<Duration>,
    },
    /// The cluster is transitioning, and this operation cannot complete a transition.
    #[error("waiting for a control plane membership change to finish: {0}")]
    Transitioning(String),
    /// Another operation's irreversible call has an unknown outcome that cannot be settled yet.
    #[error("waiting for the result of another operation's Talos request: {}", .0.iter().format("; "))]
    Unsettled(Vec<UnsettledIntent>),
    /// The cluster's state could not be read.
    #[error("cannot acquire the cluster lock while the cluster's state is unknown: {0}")]
    View(#[from] ViewError),
    /// The Lease could not be read or written.
    #[error("failed to acquire the cluster lock: {0}")]
    Store(#[from] LeaseError),
}

fn who(operation: Option<&Operation>, lease: &LeaseKey, holder: &str) -> String {
    match operation {
        Some(Operation {
            kind,
            name,
            purpose,
            ..
        }) => format!("while {}", ichor_text::lock_holder(purpose, kind, name)),
        None => {
            format!("for {holder:?}, which is not an Ichor operation, to release Lease {lease}")
        }
    }
}

/// Formats the acquisition time, truncated to whole seconds.
fn since_text(since: Option<&str>) -> String {
    let seconds = since.and_then(|since| since.split(['.', 'Z']).next());
    seconds.map_or_else(String::new, |seconds| format!(" since {seconds}Z"))
}

/// Acquires the cluster lock for `operation`. This is the only source of a [`DisruptiveLock`].
///
/// Checks with `view` that the cluster is not transitioning, unless the operation
/// `completes_transition` (control plane removal, join or bootstrap, restore, teardown). The check
/// runs before the Lease is accessed, and again under the lock after settling other operations'
/// intents where possible. If a check fails under the lock, the lock is released.
///
/// # Errors
/// [`AcquireError`]; the lock is not held. If the release also failed, the Lease still names the
/// operation, which can resume it. Other operations wait for it to expire.
pub async fn acquire_disruptive(
    manager: &LockManager,
    store: Arc<dyn LeaseStore>,
    view: &dyn View,
    operation: &Operation,
    completes_transition: bool,
) -> Result<DisruptiveLock, AcquireError> {
    stable(view, completes_transition).await?;
    let lock = take(manager, store, operation).await?;
    let verdict = match under_lock(view, operation, completes_transition).await {
        // The lock may have been lost during slow checks.
        Ok(()) if lock.is_lost() => Err(LeaseError::Conflict.into()),
        verdict => verdict,
    };
    let Err(error) = verdict else {
        return Ok(lock);
    };
    let key = lock.key();
    if let Err(release) = lock.release().await {
        warn!(lease = %key, %operation, error = %release, "failed to release the cluster lock; the Lease will expire");
    }
    Err(error)
}

async fn stable(view: &dyn View, completes_transition: bool) -> Result<(), AcquireError> {
    if completes_transition {
        return Ok(());
    }
    match view.transitioning().await? {
        Some(reason) => Err(AcquireError::Transitioning(reason)),
        None => Ok(()),
    }
}

async fn under_lock(
    view: &dyn View,
    operation: &Operation,
    completes_transition: bool,
) -> Result<(), AcquireError> {
    // Settle intents first, because that can change the state that the rules evaluate.
    let mut unsettled = view.unsettled_intents(operation, true).await?;
    let own = operation.to_string();
    unsettled.retain(|intent| intent.operation != own);
    if !unsettled.is_empty() {
        return Err(AcquireError::Unsettled(unsettled));
    }
    stable(view, completes_transition).await
}

/// Acquires the Lease, without checking the cluster.
async fn take(
    manager: &LockManager,
    store: Arc<dyn LeaseStore>,
    operation: &Operation,
) -> Result<DisruptiveLock, AcquireError> {
    let key = store.key();
    let me = manager.holder(operation);
    let process = manager.process();
    let durations = &process.durations;
    let slot = manager.slot(&key);
    let _one_at_a_time = slot.acquiring.lock().await;
    if let Some(live) = slot.live() {
        return Err(AcquireError::Held {
            lease: key,
            holder: manager.holder(&live.operation).to_string(),
            operation: Some(live.operation),
            since: live.since,
            until_hint: None,
        });
    }

    let mut seen = store_call::get(&*store, durations.answer).await?;
    let mut last = LeaseError::Conflict;
    for _ in 0..TRIES {
        let now = process.clock.now();
        let observation = slot.observe(seen.as_ref(), now);
        let basis = match protocol::decide(seen.as_ref(), &me, observation.as_ref(), now, durations)
        {
            Decision::Create => None,
            Decision::Take(basis) => Some(basis),
            Decision::Held {
                holder,
                operation,
                expires_in,
            } => {
                return Err(AcquireError::Held {
                    lease: key,
                    holder,
                    operation,
                    since: seen.and_then(|record| record.acquire_time),
                    until_hint: Some(expires_in),
                });
            }
        };
        let write = protocol::acquisition(seen.as_ref(), &me, &process.nonce(), durations);
        let sent = process.clock.now();
        match store_call::write(&*store, seen.as_ref(), &write, durations.answer).await? {
            Written::Stored(stored) => {
                slot.observe(Some(&stored), process.clock.now());
                // The stored Lease may differ from the write. If it has another holder, fail.
                let Some(tenure) = Tenure::begun(&stored, &me) else {
                    return Err(LeaseError::Conflict.into());
                };
                info!(lease = %key, holder = %me, ?basis, transitions = tenure.transitions, "acquired the cluster lock");
                let predecessor = seen.filter(|_| basis == Some(Basis::Expired));
                let claim = slot.claim(operation, stored.acquire_time.clone());
                return Ok(DisruptiveLock::begin(
                    manager,
                    store,
                    tenure,
                    stored,
                    sent,
                    predecessor,
                    claim,
                ));
            }
            Written::Not(now_there, error) => {
                seen = now_there;
                last = error;
            }
        }
    }
    Err(last.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_error_names_the_holder_and_acquire_time() {
        let operation = Operation::parse("removal/TalosMachine/cp-1/uid-1", "prod");
        let text = AcquireError::Held {
            lease: LeaseKey::new("prod", "ichor-demo"),
            holder: "removal/TalosMachine/cp-1/uid-1@pod-a".into(),
            operation,
            since: Some("2026-01-01T00:00:00Z".into()),
            until_hint: Some(Duration::from_millis(239_500)),
        }
        .to_string();
        for part in [
            "while TalosMachine cp-1 is being removed",
            "2026-01-01T00:00:00Z",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}
