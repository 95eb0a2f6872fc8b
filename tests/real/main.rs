//! Tests against real third-party programs. `make test` does not run them.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod backup;
mod ceph;
mod cluster;
mod gitops;
mod install;
mod monitoring;
mod platforms;
mod real_talos;
mod renovate;
