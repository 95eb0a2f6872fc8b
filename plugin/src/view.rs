//! Renders objects as text and reports. These modules do no I/O.

pub mod backup;
pub mod check;
pub mod config;
mod disruption;
pub mod drain;
pub mod history;
pub mod operation;
pub mod progress;
pub mod removal;
pub mod render;
pub mod rollout;
pub mod status;
pub mod talos_account;
#[cfg(test)]
mod tests;
pub mod undo;
pub mod upgrade;
pub mod why;
