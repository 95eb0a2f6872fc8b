//! Tests of the repository itself.

#![allow(clippy::unwrap_used, reason = "test helpers")]

mod dependencies;
mod fakes;
mod first_run;
mod layers;
mod proof;
mod reasons;
mod sources;
mod tiers;
mod variants;
