//! Support for the ownership tests: generated cases, an oracle and a mock API server.

pub mod oracle;
pub mod server;
pub mod world;
