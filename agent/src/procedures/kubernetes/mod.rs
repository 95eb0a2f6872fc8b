//! Upgrades Kubernetes components on one machine: set their images, then wait until they run them.

mod contract;
mod decide;
mod execute;
mod health;
mod inspect;
mod observe;
mod send;
mod state;
#[cfg(test)]
mod tests;

pub use contract::{Block, Orders, Report, Rollout, Subject};
pub use execute::UpgradeComponents;
pub use inspect::{Inspection, connect, pull};
