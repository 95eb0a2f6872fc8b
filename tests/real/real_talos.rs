//! The simulator and the agent against three real Talos control planes: `make real-talos`.

mod agent;
mod answers;
mod metal;
mod new_disk;
pub mod recovery;
mod sides;
mod trials;
