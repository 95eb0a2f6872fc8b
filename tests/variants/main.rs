//! Variants of the end-to-end tests, and those that take long or need their own cluster.
//! Only `make proof` runs them. Each module with tests names the real program that it needs.
//!
//! That line has the form `Needs PROGRAM: reason.`

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod backup;
mod bed;
mod bed_playground;
mod check;
mod compatibility;
mod credentials;
mod etcd_size;
mod joining;
mod kubernetes_upgrade;
mod long_names;
mod manual;
mod reapply;
mod recovery;
mod removal;
mod restore;
mod rotate_ca;
mod teardown;
mod together;
mod undo;
mod unknown_state;
mod upgrade_planner;
