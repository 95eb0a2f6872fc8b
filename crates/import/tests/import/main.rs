//! Tests the conversion of each kind of input.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod history;
mod patches;
mod render;
mod rendered;
mod support;
mod topf;
mod unknown;
