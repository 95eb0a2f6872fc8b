//! Selects and orders machines, and tracks the progress of operations.

mod admission;
mod boot_changes;
mod cancel;
pub mod configuration;
pub mod gates;
mod ledger;
mod member;
pub mod operation;
mod order;
pub mod progress;
pub mod requests;
mod restarts;
mod runner;
pub mod schedule;
pub mod stages;
pub mod state;
pub mod survey;
mod targets;
#[cfg(test)]
mod tests;

pub use boot_changes::reboot_pending;
pub(crate) use progress::{describe, works_on};
