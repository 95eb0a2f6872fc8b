//! End-to-end tests: a real API server, the agent, the plugin and simulated machines.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod backup;
mod bed_playground;
mod beds;
mod boot_time;
mod compatibility;
mod config_commands;
mod configuration;
mod drain;
mod extensions;
mod identity;
mod in_cluster;
mod joining;
mod kubernetes_upgrade;
mod limits;
mod manual;
mod override_gate;
mod override_trail;
mod permissions;
mod reboot;
mod recovery;
mod removal;
mod restore;
mod rollout_gates;
mod teardown;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
