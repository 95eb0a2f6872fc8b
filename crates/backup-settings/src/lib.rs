//! Validates `spec.backup` of a TalosCluster. Unlike `ichor-backup`, this crate does no I/O, and builds
//! for every platform of the plugin.

pub mod bucket;
pub mod recipients;
mod tls;
