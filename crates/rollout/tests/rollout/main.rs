//! Tests of the rollout core through its public interface.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails there")]

mod model;
mod order;
mod registries;
mod table;
