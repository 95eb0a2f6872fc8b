//! Ichor's agent: controllers, lock renewal, drains and all Talos calls, with the
//! admission webhook linked in.

mod commands;
pub mod configure;
pub mod context;
pub mod control_plane;
pub mod controllers;
pub mod credentials;
pub mod drain;
pub mod election;
pub mod errors;
pub mod etcd;
pub mod events;
pub mod failpoint;
pub mod finalizers;
pub mod http;
pub mod instance;
pub mod join;
pub mod kubeconfig;
pub mod leading;
pub mod lease;
pub mod metrics;
mod node;
pub mod operation;
pub mod overrides;
pub mod owner;
pub mod reboot;
pub mod removal;
mod restore;
pub mod run;
pub mod seal;
pub mod settings;
pub mod status;
pub mod view;
pub mod watches;

pub use run::{Args, run};
