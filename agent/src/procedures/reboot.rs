//! Reboots or shuts down a machine: drain, send the request once, and wait for the result.
//! A Talos upgrade is a reboot with the additional steps of `install`.
//!
//! If a control plane's own components are not ready, its reboot does not wait for those of its peers. After an upgrade, a
//! machine that does not become healthy stays cordoned, unless it has already been healthy except for its static pods.
//!
//! In a reboot of several machines, only the first machine can block the plugin's request, because the agent checks each
//! later one in its turn. `plan reboot` and a dry run still show the checks of all machines.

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
