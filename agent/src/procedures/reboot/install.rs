//! The steps that make a reboot an upgrade: pull, install once, and verify what the machine boots.
//!
//! `status.installation` of the machine outlives its operation, so that no later operation installs
//! a second time in the same boot, or boots the image unknowingly.

pub mod decide;
mod execute;
mod messages;
mod observe;
mod prepare;
mod send;
mod target;
#[cfg(test)]
mod tests;

pub(super) use execute::{execute, store_boot};
pub(super) use messages::with_pending;
pub(super) use observe::{Details, observe};
pub use prepare::prepare;
pub use target::has_work;
