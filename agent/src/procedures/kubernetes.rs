//! Upgrades Kubernetes components on one machine: set their images, then wait until they run them.

mod decide;
mod execute;
mod health;
mod inspect;
mod observe;
mod orders;
mod send;
mod state;
#[cfg(test)]
mod tests;

pub use execute::UpgradeComponents;
pub use inspect::{Inspection, connect, pull, retagged};
pub use orders::components;
pub use state::State;
