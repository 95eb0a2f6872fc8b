//! Integration tests of `kubectl ichor`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod support;

mod commands;
mod connection;
mod diagnosis;
mod docs;
mod gated;
mod operations;
mod output_formats;
mod reference;
mod released;
mod replacing;
mod rollouts;
mod untrusted_text;
mod write_plan;
