//! The steps that make a reboot an upgrade: pull, install once, and verify what the machine boots.
//!
//! `status.installation` of the machine outlives its operation, so that no later operation installs
//! a second time in the same boot, or boots the image unknowingly.
//!
//! An upgrade of one machine takes these steps, the first five under the cluster lock:
//!
//! 1. Pin the running Kubernetes images, which would otherwise change to the defaults of the new Talos version.
//! 2. Drain the Node and run the installer. Installers run one at a time, even if workers drain and boot in parallel.
//! 3. Check quorum again, and reboot through the firmware, because an image that runs after kexec can fail a cold boot.
//! 4. Wait for the new version, schematic and platform, for Talos' readiness, a Ready Node and, on a control plane, etcd.
//! 5. Uncordon the Node. On a control plane, keep the lock until the static pods are Ready and `/readyz` succeeds.
//! 6. Wait for the machine's DaemonSets.
//!
//! After a lost response or a crash, the agent reads the installer's exit code from the log of `machined`, and so
//! depends on the wording of that log.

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
