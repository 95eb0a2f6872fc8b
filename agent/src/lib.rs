//! Ichor's agent: controllers, lock renewal, drains and all Talos calls, with the
//! admission webhook linked in.

mod cleanup;
mod controllers;
pub mod defrag;
pub mod drain;
mod engine;
mod error;
mod join_config;
mod migrate;
mod probe;
mod procedures;
pub mod restore;
mod rollout;
pub mod rotate_ca;
pub mod run;
mod runtime;
mod safeguards;
mod upgrade;
mod workstation;

mod status;

pub use procedures::remove;
pub use run::leading::lead;
pub use runtime::instance::Instance;
pub use runtime::replica::Replica;
pub use runtime::settings::Settings;
pub use runtime::{election, errors, failpoint, time};
pub use safeguards::Checked;

/// The decisions of a reboot, for the model checker.
pub mod reboot {
    pub use crate::engine::rollout::BootOutcome;
    pub use crate::procedures::reboot::decide;
}

/// The decisions of a join, for the model checker.
pub mod join {
    pub use crate::procedures::join::decide;
}
