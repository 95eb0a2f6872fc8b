//! The simulated machines behave as Talos does, traps included, seen with the
//! client that the agent uses.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails there")]

mod conformance;
mod dependencies;
mod etcd;
mod line;
mod merge;
mod removal;
mod stranger;
mod support;
mod traps;
mod who;
