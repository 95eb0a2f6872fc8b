//! Tests of the repository itself.

#![allow(clippy::unwrap_used, reason = "test helpers")]

mod dependencies;
mod proof;
mod tiers;
