//! The work that commands share. Each action takes a typed request, not flags.

pub mod audit;
pub mod changes;
pub mod declare;
pub mod gated;
pub mod join;
pub mod operate;
pub mod overrides;
pub mod patch;
pub mod pause;
pub mod predict;
pub mod remove;
pub mod rollback;
pub mod start;
pub mod submit;
pub mod undo;
pub mod update;
pub mod upgrade;
pub mod version;
pub mod why;
pub mod write;
