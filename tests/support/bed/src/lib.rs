//! The test bed: a real control plane, simulated Talos nodes with real etcd, simulated kubelets, a
//! fault-injecting proxy and the agent, all on loopback.
//!
//! [`Bed`](bed::Bed) combines them, and the `playground` binary runs the same test bed
//! interactively. Every child process dies with the process that started it.

pub mod agents;
pub mod backups;
pub mod bed;
#[cfg(feature = "real")]
pub mod cluster;
pub mod controlplane;
pub mod egress;
pub mod gitops;
pub mod kubelet;
pub mod net;
pub mod playground;
pub mod proxy;
#[cfg(feature = "real")]
pub mod real_talos;
pub mod s3;
pub mod scheduler;
pub mod shared;
pub mod workload;
pub mod writes;

pub use ichor_fake_talos as sim;
pub use ichor_test_host::{BedError, Result, advice, assets, error, parts, process, secrets, wait};
pub use ichor_test_inputs::docs;
