//! Runs the agent's controllers and the plugin against an in-memory cluster, in virtual time.
//!
//! `docs/development/testing.md` describes the tier, and how to run one case.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod api;
mod cases;
mod clock;
mod scenarios;
mod world;

/// The system's allocator would take an eighth of the run time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
