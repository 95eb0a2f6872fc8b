//! Tests against real third-party programs. `make test` does not run them.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]
#![allow(
    clippy::duplicate_mod,
    reason = "the same cases run for Argo CD and Flux"
)]

#[path = "../talos-api/support.rs"]
#[allow(dead_code, reason = "shared with the simulator tests")]
mod support;

mod backup;
mod cluster;
mod install;
mod monitoring;
mod real_argocd;
mod real_flux;
mod real_talos;
