//! Probes machines, Nodes and etcd, and writes what was found to status and Events.

pub mod activity;
pub mod authority;
pub mod components;
pub mod control_plane;
pub mod error;
pub mod etcd;
pub mod events;
pub mod facts;
pub mod finalizers;
pub mod history;
pub mod installation;
pub mod key;
pub mod last_worker;
pub mod machines;
pub mod mode;
pub mod node;
pub mod overrides;
pub mod overwrite;
pub mod owner;
pub mod peers;
pub mod probe;
pub mod removal_status;
pub mod restore;
pub mod safeguards;
pub mod status;
