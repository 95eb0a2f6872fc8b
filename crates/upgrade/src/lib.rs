//! Plans Talos and Kubernetes upgrades. Does no I/O.
//!
//! The agent and `kubectl ichor plan upgrade` call [`plan()`] with the same objects. The procedures
//! repeat [`check_install`] and [`check_kubernetes`] on live facts.

mod blocker;
mod checks;
pub mod compatibility;
pub mod etcd;
pub mod extensions;
mod image;
pub mod kubernetes;
pub mod overlay;
mod plan;
mod request;
pub mod rollback;
mod route;
pub mod running;
#[cfg(test)]
mod tests;
pub mod undo;
mod version;

pub use blocker::obstacle;
pub use checks::{
    check_backup, check_install, check_kubelet, check_kubernetes, check_pair, check_planned,
    is_within_skew,
};
pub use image::{
    Difference, EMPTY_SCHEMATIC, FactoryRepository, GENERIC, Installer, installer, needs_install,
};
pub use plan::{Hop, Plan, PlannedMachine, plan, without_skipped};
pub use request::{named, predecessor};
pub use route::{keeps_kubelet, list_pins};
pub use version::{InvalidVersion, Minor, Version};
