//! Renders the changes of a cluster for `history`.

pub mod report;
pub mod table;
