//! Talos' messages, clients and (for the tests) server stubs, generated from `proto/`.
//!
//! The protocol files were written for Ichor. They contain only what it needs, with Talos' field
//! numbers and package names.

#[allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    clippy::unwrap_used,
    unreachable_pub,
    rust_2018_idioms
)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/talos.rs"));
}

pub use generated::cosi::resource as cosi;
pub use generated::google::rpc;
pub use generated::{common, machine, specs, storage, time};

/// The messages and services above as a serialized `FileDescriptorSet`, which tests compare with
/// Talos' own.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/talos.fds"));
