//! The cluster lock, which allows one disruptive operation at a time.
//!
//! The lock is a Lease, held by an operation (such as a removal) that one agent instance runs. This
//! crate implements the protocol over [`LeaseStore`], without a Kubernetes or Talos client. Its
//! decisions are pure functions in [`protocol`], shared with the model checker.
//!
//! Only [`acquire_disruptive`] creates a [`DisruptiveLock`]; it checks the [`View`] before and
//! after the Lease write. [`DisruptiveLock::permit`] creates a [`Permit`], which is valid for
//! seconds and is consumed by one irreversible call. [`LockManager`] holds the process's state.
//! An etcd restore has no Lease, and takes its permits from a [`Journal`].
//!
//! Expiry never depends on the wall clock or on a timestamp in the Lease. A Lease has expired once
//! this process has observed it unchanged for its duration on a monotonic [`clock`].

mod abandoned;
mod acquire;
pub mod clock;
mod durations;
mod guard;
mod journal;
mod lease;
mod manager;
mod operation;
mod permit;
pub mod protocol;
mod store_call;
pub mod testing;
mod view;

pub use abandoned::{clear_abandoned, hand_over_leftover};
pub use acquire::{AcquireError, acquire_disruptive};
pub use clock::{BootClock, Clock};
pub use durations::{Durations, DurationsError};
pub use guard::{DisruptiveLock, HeldLock, LockWatch, RenewError};
pub use journal::{Journal, JournalError};
pub use lease::{LeaseError, LeaseKey, LeaseRecord, LeaseStore, LeaseWrite, annotations};
pub use manager::LockManager;
pub use operation::{HANDED_OVER, Holder, Operation};
pub use permit::{IntentWritten, Permit, PermitError, PermitStale, Sending};
pub use protocol::Lost;
pub use view::{UnsettledIntent, View, ViewError};
