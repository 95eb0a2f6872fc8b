//! Integration tests of the cluster lock.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod common;

mod abandoned;
mod acquire;
mod chaos;
mod decide;
mod hold;
mod model;
