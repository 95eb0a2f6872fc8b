//! Validates and evaluates the health checks of `spec.rollout`. The webhook
//! and the agent share this code, so the agent can evaluate whatever admission accepts.

pub mod expression;
pub mod health;
