//! The result of an admission review: admitted with warnings, or refused.

use ichor_rules::reader::ReadError;
use ichor_rules::{Check, Verdict};

use crate::policy;
use crate::record::{self, OverrideUse};
use crate::review::Request;

/// The rule that what Git manages is written through Git.
pub const TRACKED: &str = "tracked";
/// The rule that refuses a request whose checks could not be completed.
pub const CANNOT_TELL: &str = "cannot-tell";

/// A request that may go ahead.
#[derive(Debug, Default)]
pub struct Admitted {
    /// Lines that kubectl shows the caller.
    pub warnings: Vec<String>,
    /// The gate that the verb `override` opened, where one was crossed.
    pub crossing: Option<OverrideUse>,
    /// The exemption that let it pass, where one did; for the audit log.
    pub exemption: Option<&'static str>,
    /// Who manages the object, where that was told; for the audit log.
    pub manager: Option<String>,
    /// What is said of the object in an Event.
    pub notice: Option<String>,
}

impl Admitted {
    /// Admitted because of who asks or what is asked, with no rule judged.
    pub fn exempt(exemption: &'static str) -> Self {
        Self {
            exemption: Some(exemption),
            ..Self::default()
        }
    }

    /// Admitted by both.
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

    /// The word for the audit log, where there is something to say.
    pub fn rule(&self) -> Option<String> {
        match (&self.crossing, self.exemption) {
            (Some(crossing), _) if crossing.is_certain() => {
                Some(format!("override of {}", crossing.gate))
            }
            // It is told after the answer, or not at all.
            (Some(crossing), _) => Some(format!("override, perhaps of {}", crossing.gate)),
            (None, exemption) => exemption.map(str::to_owned),
        }
    }
}

/// A request that may not.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// A rule says no: 403.
    #[error("{message} [rule: {rule}]")]
    Rule {
        /// The rule's name.
        rule: &'static str,
        /// The numbers, and what to do next.
        message: String,
    },
    /// The object is managed from Git: 403.
    #[error("{message} [rule: {TRACKED}]")]
    Tracked {
        /// Who manages it, as in `Argo CD (Application argocd/infra)`.
        manager: String,
        /// Who that is, which verb is missing, and what to do next.
        message: String,
    },
    /// What was sent is not what this path judges, or cannot be read: 400.
    #[error("{message}")]
    Unreadable {
        /// What is wrong with it.
        message: String,
    },
    /// What the answer stands on could not be had: 503. Never read as a yes.
    #[error(
        "the admission checks could not be completed: {cause}. Nothing was changed. Try again, and if the error persists, run: kubectl ichor doctor"
    )]
    CannotTell {
        /// Why.
        cause: String,
    },
}

impl Refusal {
    /// A rule's refusal.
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
            Self::Unreadable { .. } => 400,
            Self::CannotTell { .. } => 503,
        }
    }

    /// The reason, in the API's words.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Rule { .. } | Self::Tracked { .. } => "Forbidden",
            Self::Unreadable { .. } => "BadRequest",
            Self::CannotTell { .. } => "ServiceUnavailable",
        }
    }

    /// Who manages the object, where that is why.
    pub fn manager(&self) -> Option<&str> {
        match self {
            Self::Tracked { manager, .. } => Some(manager),
            _ => None,
        }
    }

    /// The word for the audit log and the metrics.
    pub fn rule_name(&self) -> &'static str {
        match self {
            Self::Rule { rule, .. } => rule,
            Self::Tracked { .. } => TRACKED,
            Self::Unreadable { .. } => "unreadable",
            Self::CannotTell { .. } => CANNOT_TELL,
        }
    }
}

/// What the API server said, without the debug form that kube prints it in.
pub(crate) fn said(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if status.reason.is_empty() => {
            format!("{} ({})", status.message, status.code)
        }
        kube::Error::Api(status) => {
            format!("{} ({} {})", status.message, status.code, status.reason)
        }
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
        let cause = match &error {
            ReadError::Api { what, source } => {
                format!("failed to read {what}: {}", said(source))
            }
            ReadError::Timeout { .. } => error.to_string(),
        };
        Self::CannotTell { cause }
    }
}

/// Ends the judgement where `check` refuses; what merely waits is admitted.
pub fn require(check: &Check) -> Result<(), Refusal> {
    if check.verdict == Verdict::Refuse {
        return Err(Refusal::rule(check.rule.as_str(), check.message.clone()));
    }
    Ok(())
}
