//! Selects and orders machines, and tracks the progress of operations.

mod boot_changes;
pub mod configuration;
pub mod operation;
mod order;
mod progress;
mod targets;

pub use boot_changes::reboot_pending;
pub(crate) use progress::describe;
