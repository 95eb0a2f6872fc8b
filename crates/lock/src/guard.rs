//! The guard that proves the lock is held, and the background task that renews the Lease.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use tokio::task::JoinHandle;
use tracing::{debug, info, warn};

use crate::manager::{Claim, Process};
use crate::protocol::{self, Lost, StepNote, Tenure};
use crate::store_call::{self, Written};
use crate::{
    Durations, LeaseError, LeaseKey, LeaseRecord, LeaseStore, LeaseWrite, LockManager, Operation,
};

/// How many times a renewal or release is attempted if another client modifies the Lease (a label,
/// for example) without acquiring it.
const TRIES: usize = 4;

/// A guard for the cluster lock, required by every disruptive action.
///
/// Only [`acquire_disruptive`](crate::acquire_disruptive) creates one. A task renews the Lease
/// while the guard exists. If renewal fails permanently, the lock is *lost* and cannot recover.
///
/// Dropping the guard stops renewal but does not release the Lease, which stays held until it
/// expires or the same operation resumes it in the same pod. Use [`release`](Self::release).
#[must_use = "dropped, the lock is neither renewed nor given back"]
pub struct DisruptiveLock {
    hold: Arc<Hold>,
    renewer: JoinHandle<()>,
    predecessor: Option<LeaseRecord>,
    /// Dropped last: other tasks of this process must not acquire the lock until renewal stops.
    _claim: Claim,
}

/// Evidence of the lock for reversible work, such as a drain. Only this crate implements it.
pub trait HeldLock: sealed::Sealed + Sync {
    /// Whether the lock is no longer held.
    fn is_lost(&self) -> bool;
}

mod sealed {
    pub trait Sealed {}
    impl Sealed for super::DisruptiveLock {}
    impl Sealed for super::LockWatch {}
}

impl HeldLock for DisruptiveLock {
    fn is_lost(&self) -> bool {
        Self::is_lost(self)
    }
}

/// Observes a lock while a call borrows it. It issues no permits and does not keep the lock held.
#[derive(Clone)]
pub struct LockWatch(Arc<Hold>);

impl LockWatch {
    /// The operation that acquired the lock.
    #[must_use]
    pub fn operation(&self) -> &Operation {
        &self.0.tenure.holder.operation
    }
}

impl HeldLock for LockWatch {
    fn is_lost(&self) -> bool {
        self.0.ended.load(Ordering::SeqCst) || self.0.lost().is_some()
    }
}

/// Why a renewal failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenewError {
    /// The lock is lost. Start nothing, treat in-flight calls as unknown, and acquire it again.
    #[error("the cluster lock was lost: {0}")]
    Lost(#[from] Lost),
    /// This renewal failed. The lock stays held until the margin before its expiry is reached.
    #[error("failed to renew the cluster lock: {0}")]
    Store(#[from] LeaseError),
}

/// Builds the write that ends a hold.
type Ending = fn(&LeaseRecord, &Tenure, &str, &Durations) -> LeaseWrite;

/// The state of one hold of the lock, shared by the guard and its renewal task.
pub(crate) struct Hold {
    process: Arc<Process>,
    store: Arc<dyn LeaseStore>,
    tenure: Tenure,
    /// The last observed record. Locked during a write, so that writes never overlap.
    record: tokio::sync::Mutex<LeaseRecord>,
    /// When the last successful renewal was sent, on the local clock.
    renewed_at: Mutex<Duration>,
    lost: OnceLock<Lost>,
    /// The guard was released, handed over or dropped.
    ended: AtomicBool,
}

impl Hold {
    fn now(&self) -> Duration {
        self.process.clock.now()
    }

    fn renewed_at(&self) -> Duration {
        *self
            .renewed_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn renewed(&self, sent: Duration) {
        let mut at = self
            .renewed_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *at = sent.max(*at);
    }

    /// Why the lock is lost, if it is. A loss is final. Reads the clock on every call, so that a
    /// process that was frozen detects the loss before its renewal task runs.
    fn lost(&self) -> Option<Lost> {
        if let Some(lost) = self.lost.get() {
            return Some(lost.clone());
        }
        protocol::in_force(self.renewed_at(), self.now(), &self.process.durations)
            .err()
            .map(|lost| self.lose(lost))
    }

    fn lose(&self, lost: Lost) -> Lost {
        let first = self.lost.get_or_init(|| {
            warn!(lease = %self.store.key(), holder = %self.tenure.holder, reason = %lost, "cluster lock lost");
            lost
        });
        first.clone()
    }

    /// Loses the lock, unless `record` belongs to this hold.
    fn verify(&self, record: Option<&LeaseRecord>) -> Result<(), Lost> {
        protocol::still_held(record, &self.tenure).map_err(|lost| self.lose(lost))
    }

    /// Renews once and records `step` on the Lease. Returns when the successful renewal was sent.
    async fn renew(&self, step: Option<&StepNote>) -> Result<Duration, RenewError> {
        let durations = &self.process.durations;
        let mut record = self.record.lock().await;
        let mut last = LeaseError::Conflict;
        for _ in 0..TRIES {
            // Check on every attempt, because earlier attempts may have been slow.
            if let Some(lost) = self.lost() {
                return Err(lost.into());
            }
            self.verify(Some(&record))?;
            let nonce = self.process.nonce();
            let write = protocol::renewal(&record, &self.tenure, &nonce, step, durations);
            let sent = self.now();
            match store_call::write(&*self.store, Some(&record), &write, durations.answer).await? {
                Written::Stored(stored) => {
                    // Check the stored Lease, because the write may have been mutated.
                    self.verify(Some(&stored))?;
                    *record = stored;
                    self.renewed(sent);
                    debug!(lease = %self.store.key(), holder = %self.tenure.holder, "cluster lock renewed");
                    return self.lost().map_or(Ok(sent), |lost| Err(lost.into()));
                }
                Written::Not(seen, error) => {
                    self.verify(seen.as_ref())?;
                    if let Some(seen) = seen {
                        *record = seen;
                    }
                    last = error;
                }
            }
        }
        Err(RenewError::Store(last))
    }

    /// Writes `ending`, unless the Lease has been acquired again since this hold began.
    async fn end(&self, record: &mut LeaseRecord, ending: Ending) -> Result<(), LeaseError> {
        let (store, limit) = (&*self.store, self.process.durations.answer);
        let mut last = LeaseError::Conflict;
        for _ in 0..TRIES {
            if let Err(lost) = protocol::still_held(Some(record), &self.tenure) {
                info!(lease = %store.key(), holder = %self.tenure.holder, reason = %lost, "the cluster lock was already lost before its release");
                return Ok(());
            }
            let nonce = self.process.nonce();
            let write = ending(record, &self.tenure, &nonce, &self.process.durations);
            match store_call::write(store, Some(record), &write, limit).await? {
                Written::Stored(stored) => {
                    info!(lease = %store.key(), holder = %self.tenure.holder, now = stored.held_by(), "released the cluster lock");
                    return Ok(());
                }
                Written::Not(None, _) => return Ok(()),
                Written::Not(Some(seen), error) => {
                    *record = seen;
                    last = error;
                }
            }
        }
        Err(last)
    }

    /// Renews until the lock is lost.
    async fn keep(&self) {
        let durations = &self.process.durations;
        let mut failing = false;
        loop {
            let pause = if failing {
                durations.retry()
            } else {
                // Measure from the last renewal, including one made for a permit.
                durations
                    .renew
                    .saturating_sub(self.now().saturating_sub(self.renewed_at()))
            };
            tokio::time::sleep(pause).await;
            if !failing && self.now().saturating_sub(self.renewed_at()) < durations.renew {
                // A permit renewed meanwhile, or the sleep ended a little early.
                continue;
            }
            match self.renew(None).await {
                Ok(_) => failing = false,
                Err(RenewError::Lost(_)) => return,
                Err(RenewError::Store(error)) => {
                    failing = true;
                    warn!(lease = %self.store.key(), holder = %self.tenure.holder, %error, "failed to renew the cluster lock; retrying");
                }
            }
        }
    }
}

impl DisruptiveLock {
    /// Creates the guard for an acquisition that was sent at `sent` and stored as `record`.
    pub(crate) fn begin(
        manager: &LockManager,
        store: Arc<dyn LeaseStore>,
        tenure: Tenure,
        record: LeaseRecord,
        sent: Duration,
        predecessor: Option<LeaseRecord>,
        claim: Claim,
    ) -> Self {
        let hold = Arc::new(Hold {
            process: Arc::clone(manager.process()),
            store,
            tenure,
            record: tokio::sync::Mutex::new(record),
            renewed_at: Mutex::new(sent),
            lost: OnceLock::new(),
            ended: AtomicBool::new(false),
        });
        let keeper = Arc::clone(&hold);
        Self {
            hold,
            renewer: tokio::spawn(async move { keeper.keep().await }),
            predecessor,
            _claim: claim,
        }
    }

    /// The operation that holds the lock.
    #[must_use]
    pub fn operation(&self) -> &Operation {
        &self.hold.tenure.holder.operation
    }

    /// A handle that tells whether this lock is still held.
    #[must_use]
    pub fn watch(&self) -> LockWatch {
        LockWatch(Arc::clone(&self.hold))
    }

    /// The agent instance that holds the lock.
    #[must_use]
    pub fn instance(&self) -> &str {
        &self.hold.tenure.holder.instance
    }

    /// The Lease's namespace and name.
    #[must_use]
    pub fn key(&self) -> LeaseKey {
        self.hold.store.key()
    }

    /// The fencing token: the Lease's UID and `leaseTransitions`. It is recorded in intents and is
    /// unique to this acquisition.
    #[must_use]
    pub fn fencing(&self) -> (&str, i64) {
        (&self.hold.tenure.uid, self.hold.tenure.transitions)
    }

    /// The Lease as the previous holder left it, if this acquisition took over an expired Lease.
    ///
    /// That holder's step ([`LeaseRecord::step_of`]) stays on the Lease only until the first permit
    /// under this lock, so check first whether that operation's object still exists.
    #[must_use]
    pub fn predecessor(&self) -> Option<&LeaseRecord> {
        self.predecessor.as_ref()
    }

    /// Whether the lock is lost. Reads the clock, so a process that was frozen knows immediately.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.hold.lost().is_some()
    }

    /// Why the lock is lost, if it is.
    #[must_use]
    pub fn verdict(&self) -> Option<Lost> {
        self.hold.lost()
    }

    /// Renews the Lease now, in addition to the background renewals.
    ///
    /// # Errors
    /// [`RenewError`]: the lock is lost, or this renewal failed.
    pub async fn renew(&mut self) -> Result<(), RenewError> {
        self.hold.renew(None).await.map(|_| ())
    }

    /// Releases the lock by removing the holder and this operation's step from the Lease.
    ///
    /// A Lease that another holder has acquired is left unchanged.
    ///
    /// # Errors
    /// [`LeaseError`]: the Lease may still name this operation until it is resumed or expires.
    pub async fn release(self) -> Result<(), LeaseError> {
        self.end(protocol::release).await
    }

    /// Hands the lock over to the next leader, which resumes this operation immediately.
    ///
    /// For a graceful shutdown with no call in flight (a call borrows the lock).
    ///
    /// # Errors
    /// [`LeaseError`]: the Lease may still name this instance, so others wait for it to expire.
    pub async fn hand_over(self) -> Result<(), LeaseError> {
        self.end(protocol::hand_over).await
    }

    /// Sends the hold's final write, even if the lock is lost: if the Lease was not taken over,
    /// others need not wait for it to expire, and if it was, the resourceVersion conflicts.
    async fn end(self, ending: Ending) -> Result<(), LeaseError> {
        let hold = &*self.hold;
        hold.ended.store(true, Ordering::SeqCst);
        // Wait for an in-flight renewal, and prevent further ones.
        let mut record = hold.record.lock().await;
        self.renewer.abort();
        hold.end(&mut record, ending).await
    }

    pub(crate) fn now(&self) -> Duration {
        self.hold.now()
    }

    pub(crate) fn durations(&self) -> &Durations {
        &self.hold.process.durations
    }

    pub(crate) async fn renew_for(&mut self, step: &StepNote) -> Result<Duration, RenewError> {
        self.hold.renew(Some(step)).await
    }
}

impl Drop for DisruptiveLock {
    fn drop(&mut self) {
        self.hold.ended.store(true, Ordering::SeqCst);
        self.renewer.abort();
    }
}

impl std::fmt::Debug for DisruptiveLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DisruptiveLock")
            .field("lease", &self.key())
            .field("holder", &self.hold.tenure.holder)
            .field("transitions", &self.hold.tenure.transitions)
            .field("lost", &self.hold.lost.get())
            .finish_non_exhaustive()
    }
}
