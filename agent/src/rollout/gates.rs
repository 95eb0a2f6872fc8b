//! The conditions that a rollout waits for before it starts a machine.
//!
//! Gates only read, need no lock and keep nothing in memory. One that cannot be evaluated is closed.

mod health;
mod placement;
mod storage;
mod windows;
mod workloads;

use std::time::Duration;

pub use health::{fails, failures, health_checks};
pub use placement::{agent_nodes, zone};
pub use storage::Storage;
pub use windows::{next_opening, schedule};
pub use workloads::{Replacements, replacements, workloads_on};

const TIMEOUT: Duration = Duration::from_secs(10);
