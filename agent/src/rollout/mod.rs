//! Selects and orders machines, and tracks the progress of operations.

mod admission;
mod boot_changes;
mod cancel;
pub mod configuration;
mod gates;
mod kubernetes;
mod ledger;
mod member;
pub mod operation;
mod order;
pub mod planned;
mod preflight;
mod progress;
mod requests;
mod restarts;
mod runner;
pub mod schedule;
mod survey;
mod targets;
#[cfg(test)]
mod tests;

pub use boot_changes::reboot_pending;
pub(crate) use progress::{describe, works_on};
