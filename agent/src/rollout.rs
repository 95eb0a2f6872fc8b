//! Gathers the facts for `ichor_rollout`, acts on its decisions, and tracks the progress of operations.

mod admission;
mod boot_changes;
mod cancel;
pub mod configuration;
pub mod gates;
mod ledger;
mod member;
mod obstacle;
pub mod operation;
mod paused_drain;
mod preferences;
pub mod progress;
pub mod recovery;
pub mod registries;
mod restarts;
mod runner;
pub mod skips;
pub mod stages;
pub mod start;
pub mod state;
mod supersede;
pub mod survey;
mod targets;
#[cfg(test)]
mod tests;

pub use admission::next_to_boot;
pub use boot_changes::reboot_pending;
pub(crate) use progress::{describe, works_on};
