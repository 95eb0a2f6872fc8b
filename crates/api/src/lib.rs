#![allow(clippy::duplicated_attributes)] // printcolumn(..) repeats its own keys, by kube-derive's design
//! Ichor's API: custom resources, conditions, labels and annotations. This crate does no I/O. The
//! safety rules are in `ichor-rules`.

pub mod api_server;
pub mod audit;
pub mod backup;
pub mod cluster;
pub mod common;
pub mod conditions;
pub mod config_patch;
pub mod config_record;
pub mod crd;
pub mod health;
pub mod history;
pub mod installation;
pub mod kubernetes;
pub mod machine;
pub mod migration;
pub mod names;
pub mod obstacle;
pub mod operation;
pub mod overrides;
pub mod pin;
pub mod reason;
pub mod recovery;
pub mod restore;
pub mod rollout;
pub mod start;
pub mod storage;
pub mod target;
pub mod upgrade;
pub mod volume;

pub use cluster::{TalosCluster, TalosClusterSpec, TalosClusterStatus};
pub use common::{Condition, ConditionStatus, SecretReference};
pub use config_patch::{TalosConfigPatch, TalosConfigPatchSpec, TalosConfigPatchStatus};
pub use history::TalosHistory;
pub use machine::{MachineRole, TalosMachine, TalosMachineSpec, TalosMachineStatus};
pub use operation::{TalosOperation, TalosOperationSpec, TalosOperationStatus};
