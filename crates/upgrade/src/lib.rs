//! Plans Talos and Kubernetes upgrades. Does no I/O.
