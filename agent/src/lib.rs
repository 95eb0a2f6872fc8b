//! Ichor's agent: controllers, lock renewal, drains and all Talos calls, with the
//! admission webhook linked in.

mod cluster;
mod controllers;
pub mod drain;
mod engine;
#[cfg(test)]
mod layers;
mod leading;
mod procedures;
pub mod restore;
mod rollout;
pub mod run;
mod runtime;
mod state;

pub use cluster::safeguards::Checked;
pub use leading::lead;
pub use procedures::remove;
pub use rollout::schedule;
pub use runtime::instance::Instance;
pub use runtime::replica::Replica;
pub use runtime::settings::Settings;
pub use runtime::{election, errors, failpoint, time};

/// The decisions of a reboot, for the model checker.
pub mod reboot {
    pub use crate::engine::rollout::BootOutcome;
    pub use crate::procedures::reboot::decide;
}
