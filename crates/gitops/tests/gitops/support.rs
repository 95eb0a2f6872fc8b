//! Support for the ownership tests: generated cases and an oracle.

pub mod oracle;
pub mod world;
