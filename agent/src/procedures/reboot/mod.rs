//! Reboots or shuts down a machine: drain, send the request once, and wait for the result.

mod assess;
mod contract;
mod decide;
mod downtime;
mod drain;
mod execute;
mod expiry;
mod observe;
mod report;
mod send;
mod state;
#[cfg(test)]
mod tests;

pub use contract::{BootOutcome, Progress, Rollout};
pub use execute::Reboot;
