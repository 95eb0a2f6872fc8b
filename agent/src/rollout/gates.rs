//! Reads the conditions that a rollout can wait for. `ichor_rollout` decides which of them apply.
//!
//! Gates only read, need no lock and keep nothing in memory. One that cannot be evaluated is closed.

mod placement;
mod storage;
mod windows;
mod workloads;

pub use placement::{agent_nodes, zone};
pub use storage::Storage;
pub use windows::{next_opening, schedule};
pub use workloads::{Replacements, WORKLOAD_WAIT, evicted, replacements};
