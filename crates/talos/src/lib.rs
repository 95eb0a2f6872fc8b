//! A client for the parts of the Talos API that Ichor uses.
//!
//! [`config`] parses a talosconfig, [`client`] reads from a machine, and [`irreversible`] sends the
//! calls that need an [`ichor_lock::Permit`]. [`events`] follows resets, [`maintenance`] probes
//! unconfigured machines, and [`proto`] holds the generated messages.
//!
//! Each client connects directly to one machine. It never sends the `node` or `nodes` metadata that
//! makes Talos forward a call, so no call can reach another machine.

pub mod address;
pub mod client;
pub mod config;
pub mod error;
pub mod events;
pub mod files;
mod health;
pub mod irreversible;
pub mod kubernetes;
pub mod lifecycle;
pub mod links;
pub mod maintenance;
pub mod model;
pub mod proto;
pub mod recovery;
mod transport;

pub use client::{ClientOptions, TalosClient};
pub use config::{ConfigError, TalosConfig};
pub use error::CallError;
pub use events::{ResetStart, ResetWatch};
pub use irreversible::{ApplyMode, Partitions, ResetRequest};
pub use model::{MachineType, MemberId, Snapshot, Stage};
pub use transport::{Channel, DialError, Dialing, Network, Stream};
