//! Tests the simulator and the agent's Talos client against each other.
//!
//! Both are also compared with Talos' Go library. Simulated machines start from the output of Talos' generator, with
//! placeholders for keys. `UPDATE=1 make talos-api` refreshes those files in `support/fake-talos/src/config`.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails there")]

mod compatibility;
mod configurations;
mod conformance;
mod etcd;
mod forms;
mod line;
mod merge;
mod moves;
mod removal;
mod round_trip;
mod stranger;
mod traps;
mod who;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
