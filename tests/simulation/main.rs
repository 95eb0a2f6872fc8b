//! Runs the agent's controllers and the plugin against an in-memory cluster, in virtual time.
//!
//! `docs/development/testing.md` describes the tier, and how to run one case.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

#[cfg(not(tokio_unstable))]
compile_error!(
    "RUSTFLAGS or the rustflags of a target replace those in .cargo/config.toml. Add `--cfg tokio_unstable` to them"
);

mod cases;
mod clock;
mod journal;
mod scenarios;
mod seed;
mod world;

use ichor_fake_kubernetes as api;

/// The system's allocator would take an eighth of the run time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
