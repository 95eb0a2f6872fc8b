//! The in-memory Kubernetes API, and its comparison with a real one.

mod contract;

pub use ichor_fake_kubernetes::*;
