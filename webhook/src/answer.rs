//! The result of an admission review: admitted with warnings, or refused.

use ichor_k8s::reader::{ReadError, api_cause};
use ichor_rules::{Check, Verdict};

use crate::policy;
use crate::record::{self, OverrideUse};
use crate::review::Request;

/// The rule that GitOps-managed objects are changed through Git.
pub const TRACKED: &str = "tracked";
/// The rule that refuses a request whose checks could not be completed.
pub const CANNOT_TELL: &str = "cannot-tell";

/// An admitted request.
#[derive(Debug, Default)]
pub struct Admitted {
    /// Warnings that kubectl shows the caller.
    pub warnings: Vec<String>,
    /// The rule that the verb `override` waived, if any.
    pub crossing: Option<OverrideUse>,
    /// The exemption that admitted the request, if any; for the audit log.
    pub exemption: Option<&'static str>,
    /// The object's GitOps owner, if it was determined; for the audit log.
    pub manager: Option<String>,
    /// A message to publish in an Event on the object.
    pub notice: Option<String>,
}

impl Admitted {
    /// Admits a request because of its user or type, without evaluating any rule.
    pub fn exempt(exemption: &'static str) -> Self {
        Self {
            exemption: Some(exemption),
            ..Self::default()
        }
    }

    /// Admits a request that may have used the verb `override`.
    pub fn overriding(crossing: Option<OverrideUse>) -> Self {
        Self {
            crossing,
            ..Self::default()
        }
    }

    /// Combines the results of two checks that both admitted the request.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.warnings.extend(other.warnings);
        Self {
            warnings: self.warnings,
            // The kind's own rule is more specific than GitOps ownership.
            crossing: [self.crossing, other.crossing]
                .into_iter()
                .flatten()
                .max_by_key(OverrideUse::is_certain),
            exemption: self.exemption.or(other.exemption),
            manager: self.manager.or(other.manager),
            notice: self.notice.or(other.notice),
        }
    }

    /// Admits a write whose checks could not be completed. A user without the verb `override`
    /// would have been refused, so the write counts as an override.
    #[must_use]
    pub fn unchecked(mut self, request: &Request, cause: &str) -> Self {
        // The webhook has no checks for an existing operation, and only records its changes.
        if request.is_for_operation() {
            self.crossing = policy::overridden(request).map(OverrideUse::of);
            return self;
        }
        self.warnings.push(format!(
            "the change to {} was accepted without all admission checks: {cause}. The agent validates the object before acting on it",
            request.name()
        ));
        if !self.crossing.as_ref().is_some_and(OverrideUse::is_certain) {
            let is_sync = request.exempt || record::manager(request).is_some();
            let gate = policy::overridden(request).or((!is_sync).then_some(CANNOT_TELL));
            self.crossing = gate.map(OverrideUse::of).or(self.crossing);
        }
        self
    }

    /// The value of the audit annotation `rule`, if any.
    pub fn rule(&self) -> Option<String> {
        match (&self.crossing, self.exemption) {
            (Some(crossing), _) if crossing.is_certain() => {
                Some(format!("override of {}", crossing.gate))
            }
            // GitOps ownership is determined only after the response, if at all.
            (Some(crossing), _) => Some(format!("override, perhaps of {}", crossing.gate)),
            (None, exemption) => exemption.map(str::to_owned),
        }
    }
}

/// Why a request is denied.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// A rule denies the request: 403.
    #[error("{message} [rule: {rule}]")]
    Rule {
        /// The rule's name.
        rule: &'static str,
        /// The reason with its figures, and what to do next.
        message: String,
    },
    /// The object is managed from Git: 403.
    #[error("{message} [rule: {TRACKED}]")]
    Tracked {
        /// The GitOps owner, such as `Argo CD (Application argocd/infra)`.
        manager: String,
        /// Names the owner, the missing verb and what to do next.
        message: String,
    },
    /// The request is malformed, or this path does not handle its resource: 400.
    #[error("{0}")]
    Unreadable(String),
    /// Data needed for the decision could not be read: 503. Never treated as an approval.
    #[error(
        "the admission checks could not be completed: {0}. Nothing was changed. Try again, and if the error persists, run: kubectl ichor doctor"
    )]
    CannotTell(String),
}

impl From<ichor_admission::Violation> for Refusal {
    fn from(violation: ichor_admission::Violation) -> Self {
        Self::rule(violation.rule, violation.message)
    }
}

impl Refusal {
    /// A denial by `rule`.
    pub fn rule(rule: &'static str, message: impl Into<String>) -> Self {
        Self::Rule {
            rule,
            message: message.into(),
        }
    }

    /// The HTTP code that the API server passes on.
    pub fn code(&self) -> u16 {
        match self {
            Self::Rule { .. } | Self::Tracked { .. } => 403,
            Self::Unreadable(_) => 400,
            Self::CannotTell(_) => 503,
        }
    }

    /// The `reason` of the Kubernetes Status.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Rule { .. } | Self::Tracked { .. } => "Forbidden",
            Self::Unreadable(_) => "BadRequest",
            Self::CannotTell(_) => "ServiceUnavailable",
        }
    }

    /// The GitOps owner, if GitOps ownership caused the denial.
    pub fn manager(&self) -> Option<&str> {
        match self {
            Self::Tracked { manager, .. } => Some(manager),
            _ => None,
        }
    }

    /// The rule name for the audit log and metrics.
    pub fn rule_name(&self) -> &'static str {
        match self {
            Self::Rule { rule, .. } => rule,
            Self::Tracked { .. } => TRACKED,
            Self::Unreadable(_) => "unreadable",
            Self::CannotTell(_) => CANNOT_TELL,
        }
    }
}

/// Formats an API error without kube's debug representation.
pub(crate) fn said(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(_) => api_cause(error),
        other => {
            // The outer error of a failed connection is only "client error (Connect)".
            let causes = std::iter::successors(std::error::Error::source(other), |e| e.source());
            match (other.to_string(), causes.last().map(ToString::to_string)) {
                (text, Some(cause)) if !text.contains(&cause) => format!("{text}: {cause}"),
                (text, _) => text,
            }
        }
    }
}

impl From<ReadError> for Refusal {
    fn from(error: ReadError) -> Self {
        Self::CannotTell(match &error {
            ReadError::Api { what, source } => format!("failed to read {what}: {}", said(source)),
            ReadError::Timeout { .. } => error.to_string(),
        })
    }
}

/// Denies the request if `check` refuses it. A check that only has to wait is admitted.
pub fn require(check: &Check) -> Result<(), Refusal> {
    if check.verdict == Verdict::Refuse {
        return Err(Refusal::rule(
            check.rule.as_str(),
            check.cause.message.clone(),
        ));
    }
    Ok(())
}
