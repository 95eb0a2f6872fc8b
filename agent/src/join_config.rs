//! Prepares and validates the configuration with which a machine joins.

mod addresses;
pub mod api_access;
mod fit;
mod network;
mod patches;
pub mod prepare;
pub mod rejoin;
mod versions;
