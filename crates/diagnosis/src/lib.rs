//! Explains the state of a cluster from Ichor's own objects. This crate does no I/O.
//!
//! [`findings`] decides which work is blocked and whether a person must act. [`advice`] gives the
//! command that resolves each finding, and [`change`] the state of each change.

pub mod advice;
pub mod age;
pub mod change;
pub mod election;
mod finding;
pub mod findings;
mod group;
pub mod history;
pub mod holds;
pub mod objects;
pub mod operation;
pub mod progress;
pub mod reachability;
mod reader;
pub mod restarts;
mod state;
mod suspects;

pub use finding::{Finding, Subject};
pub use group::{ETCD_STALE_AFTER, Group, group, group_all};
pub use ichor_rules::drain::describe_budget;
pub use reader::{Given, Reader};
pub use state::State;
