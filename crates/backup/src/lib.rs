//! Verifies, encodes and stores etcd snapshots. Memory use does not grow with the database.
//!
//! A backup is the object `PREFIX/CLUSTER-ID-TIME.snap.zst.age`, in the format of talos-backup, and a
//! manifest that is written once the object has been read back.

pub mod bbolt;
pub mod bump;
pub mod catalog;
pub mod contents;
pub mod encryption_at_rest;
pub mod layers;
pub mod pipeline;
pub mod snapshot;
pub mod spool;
pub mod store;
#[cfg(test)]
mod testing;
