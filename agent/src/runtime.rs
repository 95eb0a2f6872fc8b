//! The process environment: clients, credentials, settings, timers, leader election and metrics.

pub(crate) mod commands;
pub mod context;
pub mod credentials;
pub mod deletion;
pub mod election;
pub mod errors;
pub mod http;
pub mod instance;
pub mod key;
pub mod kubeconfig;
pub mod lease;
pub mod metrics;
pub mod observations;
pub mod replica;
pub mod requests;
pub mod seal;
pub mod settings;
pub mod table;
#[cfg(test)]
pub mod testing;
pub mod time;
pub mod timers;
pub mod urgency;
pub mod waiters;

pub use ichor_failpoint as failpoint;
