//! Determines whether Argo CD or Flux manages an object, and what it will do after a direct write.

pub mod forecast;
pub mod overrides;
pub mod repository;
pub mod tracking;

pub use tracking::{Tracking, TrackingDecision};
