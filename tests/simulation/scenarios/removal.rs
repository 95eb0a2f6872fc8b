//! Removing machines from the cluster.
