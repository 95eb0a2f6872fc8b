//! Tracks the Leases that this process has observed and the locks that its tasks hold.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::protocol::{self, Observation};
use crate::{Clock, Durations, Holder, LeaseKey, LeaseRecord, Operation};

/// The lock state of a process, shared by all tasks that acquire locks.
///
/// A new manager has no observations, so every wait for an expiry starts from zero.
pub struct LockManager {
    instance: String,
    process: Arc<Process>,
    slots: Mutex<HashMap<LeaseKey, Arc<Slot>>>,
}

/// The part of the manager that a hold needs throughout its lifetime.
pub(crate) struct Process {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) durations: Durations,
    /// Random, so that no two processes of one pod write the same nonce.
    id: u64,
    writes: AtomicU64,
}

impl Process {
    /// A string that is unique to one write, across all processes.
    pub(crate) fn nonce(&self) -> String {
        let write = self.writes.fetch_add(1, Ordering::Relaxed);
        format!("{:016x}-{write}", self.id)
    }
}

/// This process's state for one Lease.
#[derive(Default)]
pub(crate) struct Slot {
    /// Locked from the read until the write's response, so that two tasks of one process cannot
    /// both resume the same Lease.
    pub(crate) acquiring: tokio::sync::Mutex<()>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    observation: Option<Observation>,
    live: Option<Live>,
}

/// A hold by a task of this process.
#[derive(Clone)]
pub(crate) struct Live {
    pub(crate) operation: Operation,
    /// The Lease's `acquireTime`.
    pub(crate) since: Option<String>,
}

/// Marks the lock as held by a task of this process, until the owning guard is dropped.
pub(crate) struct Claim(Arc<Slot>);

impl Drop for Claim {
    fn drop(&mut self) {
        self.0.known().live = None;
    }
}

impl Slot {
    fn known(&self) -> MutexGuard<'_, Known> {
        // No code panics while holding this mutex, and its data is always consistent.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn live(&self) -> Option<Live> {
        self.known().live.clone()
    }

    /// Call only with `acquiring` locked and no live hold.
    pub(crate) fn claim(self: &Arc<Self>, operation: &Operation, since: Option<String>) -> Claim {
        self.known().live = Some(Live {
            operation: operation.clone(),
            since,
        });
        Claim(Arc::clone(self))
    }

    pub(crate) fn observe(&self, seen: Option<&LeaseRecord>, now: Duration) -> Option<Observation> {
        let mut known = self.known();
        known.observation = protocol::observe(known.observation.take(), seen, now);
        known.observation.clone()
    }
}

impl LockManager {
    /// `instance` is the UID of the agent's pod, which survives container restarts.
    pub fn new(instance: impl Into<String>, clock: Arc<dyn Clock>, durations: Durations) -> Self {
        Self {
            instance: instance.into(),
            process: Arc::new(Process {
                clock,
                durations,
                id: RandomState::new().build_hasher().finish(),
                writes: AtomicU64::new(0),
            }),
            slots: Mutex::default(),
        }
    }

    /// This agent's pod UID.
    #[must_use]
    pub fn instance(&self) -> &str {
        &self.instance
    }

    /// Records an observation of the Lease from a watch or a read; `None` if it does not exist.
    ///
    /// With a watch, the wait for an expiry advances without reads. A late or out-of-order
    /// observation is harmless: it can only restart the wait, and a takeover also compares the
    /// observation with a direct read.
    pub fn observe(&self, key: &LeaseKey, seen: Option<&LeaseRecord>) {
        self.slot(key).observe(seen, self.process.clock.now());
    }

    /// Time until the last observed hold expires if the Lease stays unchanged, which is the longest
    /// a waiter should delay its retry. `None` if no holder has been observed.
    #[must_use]
    pub fn expires_in(&self, key: &LeaseKey) -> Option<Duration> {
        let slot = self.slot(key);
        let known = slot.known();
        protocol::expires_in(
            known.observation.as_ref()?,
            self.process.clock.now(),
            &self.process.durations,
        )
    }

    /// The operation for which a task of this process holds the lock right now.
    #[must_use]
    pub fn live(&self, key: &LeaseKey) -> Option<Operation> {
        self.slot(key).live().map(|live| live.operation)
    }

    /// The holder identity of `operation` in this agent.
    #[must_use]
    pub fn holder(&self, operation: &Operation) -> Holder {
        Holder {
            operation: operation.clone(),
            instance: self.instance.clone(),
        }
    }

    pub(crate) fn slot(&self, key: &LeaseKey) -> Arc<Slot> {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(slots.entry(key.clone()).or_default())
    }

    pub(crate) fn process(&self) -> &Arc<Process> {
        &self.process
    }
}
