//! Implements the commands, one module each.

pub mod approve;
pub mod backup;
pub mod completion;
pub mod config;
pub mod doctor;
pub mod drain;
pub mod history;
pub mod import;
pub mod init;
mod join;
pub mod operate;
mod outcome;
pub mod override_;
pub mod pause;
pub mod plan;
pub mod removal;
pub mod remove;
pub mod replace;
pub mod resume;
pub mod resume_cluster;
mod skip;
pub mod status;
pub mod update_patch;
pub mod upgrade;
pub mod version;
pub mod where_;
pub mod why;
