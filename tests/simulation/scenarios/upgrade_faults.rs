//! Talos and Kubernetes upgrades that fail or are interrupted.
