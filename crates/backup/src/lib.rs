//! Verifies, encodes and stores etcd snapshots.
