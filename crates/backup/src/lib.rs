//! Verifies, encodes and stores etcd snapshots. Memory use does not grow with the database.
//!
//! A backup is the object `PREFIX/CLUSTER-ID-TIME.snap.zst.age`, in the format of talos-backup, and a
//! manifest that is written once the object has been read back.
//! `ID` is derived from the Talos CA, so backups from before a CA rotation count as another cluster's.
//!
//! Verification does not start etcd. It cannot detect damage within a value, because etcd stores no checksums of values.
//! age does not authenticate the sender, so verification also cannot show who wrote a backup.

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
