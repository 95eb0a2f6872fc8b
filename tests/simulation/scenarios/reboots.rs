//! Reboots and rollouts.
