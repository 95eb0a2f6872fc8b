//! Tests the deletion of a cluster or its namespace, and abandoned removals.

mod abandoned;
mod cluster;
mod namespace;
