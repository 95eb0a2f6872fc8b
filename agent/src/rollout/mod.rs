//! Selects and orders machines, and tracks the progress of operations.

pub mod boot_changes;
pub mod configuration;
pub mod order;
