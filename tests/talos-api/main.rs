//! Tests the simulator and the agent's Talos client against each other.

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
