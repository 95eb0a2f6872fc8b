//! Decides whether a change may reach the next machine: a patch, a reboot, an upgrade or a rollback.
//!
//! `ichor-fleet` fills a [`Fleet`] with facts, and the agent and all plans call [`Fleet::assess`]. This
//! crate has no client and no clock. `ichor-rules` decides on quorum, identity and the last worker.

#![allow(missing_docs, reason = "most items are plain facts")]

mod assess;
mod facts;
pub mod gates;
pub mod order;
mod purpose;
pub mod queue;
pub mod registries;
pub mod repair;
mod schedule;
pub mod standing;
pub mod stored;
mod wait;
pub mod workloads;

pub use assess::{Assessment, Fact};
pub use facts::{
    Change, FailedCheck, Fleet, Hold, Kind, Machine, Started, State, Storage, StorageProblem, Work,
};
pub use gates::{Gate, Purpose};
pub use ichor_rules::availability::Health;
pub use wait::Wait;
