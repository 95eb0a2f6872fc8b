//! Ichor's validating admission webhook. Every replica of the agent serves it.
//!
//! The webhook shares no cache with the controllers. Each review reads the API server directly
//! and applies the rules of `ichor-rules`.

pub mod access;
pub mod answer;
pub mod config;
mod installation;
pub mod judge;
pub mod listen;
pub mod metrics;
mod objects;
pub mod paths;
mod policy;
pub mod record;
pub mod review;
pub mod server;
pub mod tls;
mod tracked;
pub mod users;

pub use config::{Limits, WebhookConfig};
pub use judge::Judge;
pub use server::{Webhook, WebhookError, router};
pub use tls::{Readiness, TlsSource};
pub use users::Users;
