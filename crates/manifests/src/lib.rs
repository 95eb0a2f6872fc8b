//! Predicts how the API server, the admission policy and the webhook answer the manifests that a
//! GitOps account applies. This crate does no I/O.
//!
//! The CRDs and the policy are the shipped ones, and the webhook's rules come from `ichor-admission`.

mod definition;
mod expression;
mod finding;
mod policy;
mod review;
mod rules;
pub mod schema;

pub use self::definition::{KINDS, is_ichor};
pub use self::finding::{Finding, Key, Severity};
pub use self::review::{Change, Objects, Review, review};

/// A CRD or the policy that is built into the program cannot be evaluated.
#[derive(Debug, thiserror::Error)]
#[error("failed to load the built-in rules: {0}")]
pub struct InvalidRules(String);

impl InvalidRules {
    fn new(cause: impl std::fmt::Display) -> Self {
        Self(cause.to_string())
    }
}
