//! Reads the conditions that a rollout can wait for. `ichor_rollout` decides which of them apply.
//!
//! Gates only read, need no lock and keep nothing in memory. One that cannot be evaluated is closed.

mod placement;
mod windows;
mod workloads;

pub use placement::agent_nodes;
pub use windows::{next_opening, schedule};
pub use workloads::{Replacements, evicted, replacements};
