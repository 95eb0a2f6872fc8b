//! Integration tests of `kubectl ichor`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod support;

mod backup;
mod check;
mod command_line;
mod commands;
mod config;
mod connection;
mod diagnosis;
mod docs;
mod gated;
mod grammar;
mod import;
mod lifecycle;
mod operations;
mod output_formats;
mod reference;
mod replacing;
mod report;
mod rollouts;
mod terminal;
mod untrusted_text;
mod upgrade;
mod workstation;
mod write_plan;
