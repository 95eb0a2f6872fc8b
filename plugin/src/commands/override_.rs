//! `kubectl ichor override`: checks and lists overrides.

pub mod check;
pub mod list;
