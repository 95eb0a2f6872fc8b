//! The admission rules that depend only on objects, and not on the user. The webhook enforces them,
//! and `kubectl ichor check` predicts them. This crate does no I/O.

pub mod cluster;
pub mod machine;
pub mod patch;
pub mod switches;

/// A request that breaks a rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Violation {
    /// The name of the rule.
    pub rule: &'static str,
    /// The JSON pointer to the field that breaks the rule.
    pub field: String,
    /// The cause, followed by its fix.
    pub message: String,
}

impl Violation {
    fn new(rule: &'static str, field: &str, message: String) -> Self {
        let field = field.to_owned();
        Self {
            rule,
            field,
            message,
        }
    }
}
