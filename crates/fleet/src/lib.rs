//! Turns stored objects and live facts into the input of `ichor-rollout`, for the agent, all plans and
//! the advice. This crate has no client and no clock.

#![allow(missing_docs, reason = "most items are plain facts")]

mod build;
pub mod patch;
pub mod queue;
pub mod requests;
pub mod storage;

pub use build::{Facts, Live, Nodes, Objects, Request};
