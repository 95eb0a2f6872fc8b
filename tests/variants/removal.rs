//! Tests the removals that the simulation cannot run.

mod etcd;
mod prompt;
