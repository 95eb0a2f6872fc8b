//! Decides whether a change may reach the next machine: a patch, a reboot, an upgrade or a rollback.
//!
//! The agent and `kubectl ichor plan` fill a [`Fleet`] with facts, and call [`Fleet::admit`]. This crate
//! has no client and no clock. `ichor-rules` decides on quorum, identity and the last worker.

#![allow(missing_docs, reason = "most items are plain facts")]

mod admit;
pub mod canary;
mod facts;
pub mod gates;
pub mod order;
mod purpose;
mod schedule;
pub mod standing;
pub mod stored;
pub mod workloads;

pub use facts::{Change, Fleet, Hold, Kind, Machine, Started, State, Storage, Work};
pub use gates::{Gate, Purpose};
pub use ichor_rules::availability::Health;
pub use schedule::Wait;
