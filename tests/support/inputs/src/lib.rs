//! Inputs that the tests of several tiers use.

#![allow(clippy::unwrap_used, reason = "test helpers")]

pub mod damage;
pub mod docs;
pub mod patches;
pub mod selectors;
