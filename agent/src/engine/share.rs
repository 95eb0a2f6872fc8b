//! Shares one cluster lock between the machines of an operation.
//!
//! The last share releases the lock. A call needs exclusive access, so calls are serial.

use std::sync::{Arc, Weak};

use ichor_lock::{DisruptiveLock, HeldLock as _, LockWatch};
use tokio::sync::{Mutex, MutexGuard};

pub(super) struct Share {
    lock: Arc<Mutex<DisruptiveLock>>,
    pub watch: LockWatch,
}

impl Share {
    pub fn new(lock: DisruptiveLock) -> Self {
        Self {
            watch: lock.watch(),
            lock: Arc::new(Mutex::new(lock)),
        }
    }

    /// Waits until no other machine is sending a call.
    pub async fn exclusive(&self) -> MutexGuard<'_, DisruptiveLock> {
        self.lock.lock().await
    }

    /// Gives up this share, and returns the lock if no other is left.
    pub fn into_last(self) -> Option<DisruptiveLock> {
        Arc::into_inner(self.lock).map(Mutex::into_inner)
    }
}

/// Where a machine finds the lock that its operation already holds.
#[derive(Default)]
pub struct Pool(Option<(Weak<Mutex<DisruptiveLock>>, LockWatch)>);

impl Pool {
    pub(super) fn offer(&mut self, share: &Share) {
        self.0 = Some((Arc::downgrade(&share.lock), share.watch.clone()));
    }

    pub fn is_held(&self) -> bool {
        self.0.as_ref().is_some_and(|(_, watch)| !watch.is_lost())
    }

    pub(super) fn join(&self) -> Option<Share> {
        let (lock, watch) = self.0.as_ref().filter(|_| self.is_held())?;
        Some(Share {
            lock: lock.upgrade()?,
            watch: watch.clone(),
        })
    }
}
