//! What comes of a request: admitted, with what the caller should know, or refused.

use ichor_rules::reader::ReadError;
use ichor_rules::{Check, Verdict};

use crate::record::OverrideUse;

/// The rule that what Git manages is written through Git.
pub const TRACKED: &str = "tracked";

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
            // What a rule of the kind let pass says more than that somebody manages the object.
            crossing: other.crossing.or(self.crossing),
            exemption: self.exemption.or(other.exemption),
            manager: self.manager.or(other.manager),
            notice: self.notice.or(other.notice),
        }
    }

    /// Admitted although what it says could not be checked.
    #[must_use]
    pub fn unchecked(mut self, cause: &str) -> Self {
        self.warnings.push(format!(
            "what this says could not be checked against the other objects ({cause}): the agent checks it when it reads it"
        ));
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
        "cannot tell whether this is safe, so it is refused: {cause}. Nothing was changed; try again, and see the agent's log if it lasts"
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
            Self::CannotTell { .. } => "cannot-tell",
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
