//! Worlds with Argo CD and Flux in them, an oracle for tracking, and an API server.

pub mod oracle;
pub mod server;
pub mod world;
