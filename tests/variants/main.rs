//! Variants of the end-to-end tests, and those that take long or need their own cluster.
//! Only `make proof` runs them.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod backup;
mod bed;
mod bed_playground;
mod boot_time;
mod check;
mod compatibility;
mod etcd_size;
mod faults;
mod identity;
mod joining;
mod kubernetes_upgrade;
mod manual;
mod patches_at_random;
mod reapply;
mod reboot;
mod recovery;
mod removal;
mod removal_drain;
mod removal_machine;
mod removal_talos_1_13;
mod replacements;
mod restore;
mod rollout;
mod rotate_ca;
mod standstills;
mod talos_upgrade;
mod teardown;
mod together;
mod undo;
mod unknown_state;
mod upgrade_planner;
