//! Reboots or shuts down a machine: drain, send the request once, and wait for the result.
//! A Talos upgrade is a reboot with the additional steps of `install`.

mod assess;
mod baseline;
mod daemon_sets;
pub mod decide;
mod downtime;
mod drain;
mod execute;
mod expiry;
mod install;
mod observe;
mod report;
mod send;
mod state;
#[cfg(test)]
mod tests;

pub use execute::Reboot;
pub use install::{has_work, prepare};
pub use state::State;
