//! The results of a review.

use ichor_k8s::json::text;
use serde::Serialize;
use serde_json::Value;

/// What a finding means for the change. The most serious sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Severity {
    /// The API server, the webhook or the agent rejects the object.
    Refused,
    /// The object is accepted, but the agent cannot carry out the change.
    Blocked,
    /// The change needs attention.
    Warning,
    /// The files do not tell the result.
    NotChecked,
}

/// Identifies an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The kind.
    pub kind: String,
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl Key {
    pub(crate) fn of(object: &Value) -> Self {
        let [kind, namespace, name] = ["/kind", "/metadata/namespace", "/metadata/name"]
            .map(|pointer| text(object, pointer).to_owned());
        Self {
            kind,
            namespace,
            name,
        }
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = if self.kind.is_empty() {
            "Object"
        } else {
            &self.kind
        };
        f.write_str(format!("{kind} {}", self.name).trim())
    }
}

/// One result about one manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What the finding means for the change.
    pub severity: Severity,
    /// The object.
    pub key: Key,
    /// The position of the manifest in the input. Absent for a deleted object.
    pub position: Option<usize>,
    /// The JSON pointer to the field.
    pub field: String,
    /// The cause. It quotes no value of a patch.
    pub message: String,
}

/// A finding that does not know its object yet.
#[derive(Debug)]
pub(crate) struct Problem {
    pub severity: Severity,
    pub field: String,
    pub message: String,
    /// Whether another value of the field could solve the problem.
    pub depends_on_value: bool,
}

impl Problem {
    pub fn new(severity: Severity, field: &str, message: impl Into<String>) -> Self {
        let (field, message) = (field.to_owned(), message.into());
        Self {
            severity,
            field,
            message,
            depends_on_value: true,
        }
    }

    pub fn unknown(field: &str, hint: &str) -> Self {
        Self {
            depends_on_value: false,
            ..Self::invalid(field, format!("unknown field{hint}"))
        }
    }

    /// A refusal whose message starts with the name of the field, as in `spec.backup.recipients[0]`.
    pub fn invalid(field: &str, cause: impl std::fmt::Display) -> Self {
        let steps = field
            .split('/')
            .skip(1)
            .map(|step| match step.parse::<usize>() {
                Ok(index) => format!("[{index}]"),
                Err(_) => format!(".{}", step.replace("~1", "/").replace("~0", "~")),
            });
        let path: String = steps.collect();
        Self::new(
            Severity::Refused,
            field,
            format!("{}: {cause}", path.trim_start_matches('.')),
        )
    }
}

impl From<ichor_admission::Violation> for Problem {
    fn from(violation: ichor_admission::Violation) -> Self {
        Self::new(Severity::Refused, &violation.field, violation.message)
    }
}

/// The JSON pointer to the member `name` of the value at `parent`.
pub(crate) fn child(parent: &str, name: &str) -> String {
    format!("{parent}/{}", name.replace('~', "~0").replace('/', "~1"))
}
