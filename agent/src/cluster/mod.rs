//! Reads the managed cluster and writes its records. Nothing here takes the cluster lock.

pub mod abandoned;
pub mod activity;
pub mod commands;
pub mod control_plane;
pub mod drain;
pub mod error;
pub mod etcd;
pub mod events;
pub mod facts;
pub mod finalizers;
pub mod history;
pub mod join_config;
pub mod key;
pub mod last_worker;
pub mod machines;
pub mod node;
pub mod overrides;
pub mod owner;
pub mod peers;
pub mod probe;
pub mod recreate;
pub mod removal_status;
pub mod restore;
pub mod status;
