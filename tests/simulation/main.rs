//! Runs the agent's controllers and the plugin against an in-memory cluster, in virtual time.
//!
//! `docs/development/testing.md` describes the tier, and how to run one case.
//!
//! The API enforces the shipped roles, admission policy and webhook configuration. The simulation differs from a real
//! cluster in these ways:
//!
//! - The API applies no schemas or defaults, and etcd stores no data. Every backup contains the same small snapshot.
//! - Talos calls skip HTTP/2, and TLS after the first handshake, unless a scenario calls `world.route`.
//! - Most crash scenarios shorten the lock's Lease to one minute.
//! - The agent probes a machine that it waits for every four seconds instead of every second, except in `pace.rs`.
//! - Idle days are skipped by setting the wall clock forward, so nothing runs during them.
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
