//! Inputs that both unit tests and end-to-end tests use.

#![allow(clippy::unwrap_used, reason = "test helpers")]

pub mod docs;
pub mod selectors;
