//! Tests the deletion of a cluster or its namespace.

mod cluster;
mod namespace;
