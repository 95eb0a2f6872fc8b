//! End-to-end tests: a real API server, the agent, the plugin and simulated machines.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]
#![allow(
    clippy::duplicate_mod,
    reason = "the same cases run for Argo CD and Flux"
)]

#[path = "../common/mod.rs"]
mod common;

mod backup;
mod bed;
mod bed_playground;
mod bench;
mod boot_time;
mod compatibility;
mod config_commands;
mod configuration;
mod consent;
mod drain;
mod etcd_size;
mod faults;
mod identity;
mod in_cluster;
mod joining;
mod kubernetes_upgrade;
mod leadership;
mod limits;
mod manual;
mod override_argocd;
mod override_flux;
mod override_trail;
mod patches_at_random;
mod permissions;
mod reboot;
mod recovery;
mod removal;
mod removal_drain;
mod removal_machine;
mod removal_talos_1_13;
mod replacements;
mod reset;
mod restore;
mod rollout;
mod rollout_gates;
mod standstills;
mod talos_upgrade;
mod teardown;
mod together;
mod unknown_state;
mod upgrade_planner;
mod workloads;
