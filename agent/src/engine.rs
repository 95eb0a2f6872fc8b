//! Runs procedures, and implements the steps that they share: lock, drain, send, settle, wait and block.

mod backoff;
pub mod clearance;
pub mod drain;
pub mod handover;
pub mod intent;
pub mod lock;
pub mod orphans;
pub(crate) mod own_pods;
pub mod procedure;
pub mod pull;
pub mod refresh;
pub mod rollout;
pub mod send;
mod share;
pub mod state;
pub mod steps;
pub(crate) mod view;
pub mod virtual_ip;

pub use own_pods::is_rescheduled;
pub use share::Pool;
use std::time::Duration;

/// What follows a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Another pass, immediately.
    Again,
    /// Another pass after this delay, or when something changes.
    After(Duration),
    /// The work has finished.
    Done,
    /// The object that requested the work no longer exists.
    Gone,
}

impl Outcome {
    /// When the controller has to reconcile again, if at all.
    pub fn requeue(self) -> Option<Duration> {
        match self {
            Self::Again => Some(Duration::ZERO),
            Self::After(delay) => Some(delay),
            Self::Done | Self::Gone => None,
        }
    }
}
