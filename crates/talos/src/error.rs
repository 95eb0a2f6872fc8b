//! Classifies failed Talos calls, in particular by whether the node may have acted on them.

use std::error::Error;
use std::fmt::Write as _;
use std::time::Duration;

use tonic::{Code, Status};

use crate::transport::DialError;

/// Why a call to a node failed. Each message states what happened and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No response, and no effect: the call was a read, or was never sent.
    #[error("the Talos API is unreachable: {0}")]
    Unreachable(String),
    /// The node returned an error. For an irreversible call, this proves that it had no effect.
    #[error("Talos returned an error ({code:?}): {message}")]
    Refused {
        /// The gRPC code; Talos uses `Unknown` for most of its own errors and all of etcd's.
        code: Code,
        /// The error message from Talos.
        message: String,
    },
    /// The node rejected the credentials, or its certificate is not signed by the talosconfig's CA.
    /// The call had no effect.
    #[error("the talosconfig is not valid for this machine: {0}")]
    Credentials(String),
    /// An irreversible call was sent, and the response is missing or inconclusive. The call may
    /// have taken effect or may still do so: check the node before doing anything else. This crate
    /// never resends it.
    #[error("the request was sent, but its result is unknown: {0}")]
    UnknownOutcome(String),
    /// This Talos version or machine type does not support the call. The call had no effect.
    #[error("this machine's Talos API does not support the request: {0}")]
    NotSupported(String),
    /// The permit was no longer valid when the call was due to be sent. Nothing was sent.
    #[error("canceled before sending: {0}")]
    PermitStale(String),
}

impl CallError {
    /// Whether the call definitely had no effect, because it was not sent or was rejected before
    /// any work started.
    pub fn nothing_done(&self) -> bool {
        !matches!(self, Self::UnknownOutcome(_))
    }

    /// Whether Talos found the request itself invalid.
    pub fn is_invalid(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == Code::InvalidArgument)
    }

    /// Whether etcd reported that the member does not exist.
    pub fn is_member_not_found(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == Code::NotFound)
    }
}

/// Formats an error with all its causes, because tonic's message is often just "transport error".
pub(crate) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let io = cause.downcast_ref::<std::io::Error>();
        let cause_text = match io.map(std::io::Error::kind) {
            // Replace rustls's message, which links to developer documentation.
            Some(std::io::ErrorKind::UnexpectedEof) => {
                "the connection closed unexpectedly".to_owned()
            }
            _ => cause.to_string(),
        };
        // The OS error number adds no information.
        let cause_text = cause_text.split(" (os error ").next().unwrap_or_default();
        if !text.ends_with(cause_text) {
            let _ = write!(text, ": {cause_text}");
        }
        next = cause.source();
    }
    text
}

/// The kind of call, which determines what its failure proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The call changes nothing.
    Read,
    /// The call returns before its work starts, so an error response means that nothing started.
    Begins,
    /// The call removes an etcd member and returns afterwards.
    Removes,
    /// The call does other work and returns afterwards.
    Works,
}

impl Kind {
    /// The error for a failure that does not reveal what the node did.
    fn unanswered(self, text: String) -> CallError {
        match self {
            Self::Read => CallError::Unreachable(text),
            Self::Begins | Self::Removes | Self::Works => CallError::UnknownOutcome(text),
        }
    }

    /// Whether the node's error proves that the call had no effect.
    fn is_refusal(self, code: Code, message: &str) -> bool {
        let by_a_check = matches!(
            code,
            Code::InvalidArgument
                | Code::NotFound
                | Code::AlreadyExists
                | Code::PermissionDenied
                | Code::FailedPrecondition
        );
        match self {
            Self::Read | Self::Begins => !matches!(
                code,
                Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable
            ),
            Self::Removes => by_a_check || no_member_was_removed(message),
            Self::Works => by_a_check,
        }
    }
}

/// Whether the message of a failed leave or removal proves that etcd removed no member.
///
/// Talos forwards only the text of etcd's errors, so this function has to match on it. The listed
/// errors occur before the removal is proposed. After any other ("server stopped", "request timed
/// out"), the removal may have been proposed and may still take effect. A leave makes several
/// attempts and lists their errors, one per line.
fn no_member_was_removed(message: &str) -> bool {
    const BEFORE: [&str; 6] = [
        "failed to get local etcd member ID",
        "etcdserver: unhealthy cluster",
        "etcdserver: re-configuration failed due to not enough started members",
        "etcdserver: no leader",
        "etcdserver: rpc not supported for learner",
        "etcdserver: not capable",
    ];
    let met = message.split_once("error(s) occurred:");
    met.map_or(message, |(_, met)| met)
        .trim()
        .lines()
        .all(|line| BEFORE.iter().any(|before| line.contains(before)))
}

/// The error for a call that exceeded its deadline.
pub(crate) fn late(kind: Kind, what: &str, deadline: Duration) -> CallError {
    kind.unanswered(format!("{what}: timed out after {deadline:?}"))
}

/// Classifies a failed call by whether the node responded and, if not, whether the call was sent.
pub(crate) fn classify(kind: Kind, what: &str, status: &Status) -> CallError {
    if let Some(source) = status.source() {
        let text = format!("{what}: {}", chain(source));
        // A certificate alert means that the node aborted the handshake before reading the call.
        if is_certificate_problem(&text) {
            return CallError::Credentials(text);
        }
        let mut cause = Some(source);
        while let Some(error) = cause {
            if let Some(dial) = error.downcast_ref::<DialError>() {
                if dial.is_credentials() {
                    return CallError::Credentials(text);
                }
                return CallError::Unreachable(format!("{what}: {}", chain(error)));
            }
            cause = error.source();
        }
        return kind.unanswered(text);
    }
    let message = status.message().to_owned();
    // tonic generates these messages for a truncated response. They do not come from the node.
    let broken_off = message.contains("grpc-status header missing")
        || message.contains("Missing response message");
    match status.code() {
        Code::Unimplemented => CallError::NotSupported(format!("{what}: {message}")),
        Code::Unauthenticated => CallError::Credentials(format!("{what}: {message}")),
        Code::PermissionDenied if message.contains("not authorized") => CallError::Credentials(
            format!("{what}: {message} (the client certificate lacks the required Talos role)"),
        ),
        code if !broken_off && kind.is_refusal(code, &message) => {
            CallError::Refused { code, message }
        }
        _ => kind.unanswered(format!("{what}: {message}")),
    }
}

/// Whether a connection error's message names a certificate alert. The HTTP/2 layer preserves only
/// the text of TLS errors.
pub(crate) fn is_certificate_problem(text: &str) -> bool {
    const ALERTS: [&str; 9] = [
        "CertificateRequired",
        "BadCertificate",
        "UnknownCA",
        "UnknownCa",
        "CertificateExpired",
        "CertificateRevoked",
        "CertificateUnknown",
        "UnsupportedCertificate",
        "AccessDenied",
    ];
    text.contains("fatal alert") && ALERTS.iter().any(|alert| text.contains(alert))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_response_is_an_unknown_outcome() {
        let status =
            Status::unknown("grpc-status header missing, mapped from HTTP status code 200");
        assert!(!classify(Kind::Begins, "Reset", &status).nothing_done());
        assert!(matches!(
            classify(Kind::Read, "Version", &status),
            CallError::Unreachable(_)
        ));
    }

    #[test]
    fn rejected_reset_had_no_effect_unless_the_connection_failed() {
        let of = |status| classify(Kind::Begins, "Reset", &status).nothing_done();
        assert!(of(Status::unknown(
            "failed to reset: volume \"STATE\" is not located"
        )));
        assert!(of(Status::permission_denied("not authorized")));
        assert!(!of(Status::unavailable("going down")));
    }

    #[test]
    fn only_errors_before_the_proposal_prove_no_removal() {
        let of = |text: &str| {
            let text = format!("failed to remove member: failed to remove member 7: {text}");
            classify(Kind::Removes, "Remove", &Status::unknown(text)).nothing_done()
        };
        assert!(of("etcdserver: unhealthy cluster"));
        assert!(of(
            "etcdserver: re-configuration failed due to not enough started members"
        ));
        assert!(of("etcdserver: no leader"));
        assert!(!of("etcdserver: server stopped"));
        assert!(!of("etcdserver: request timed out"));
        assert!(!of("context deadline exceeded"));
        let gone = Status::not_found("etcdserver: member not found");
        assert!(classify(Kind::Removes, "Remove", &gone).is_member_not_found());
    }

    #[test]
    fn leave_had_no_effect_only_if_every_attempt_was_rejected() {
        let of = |status| classify(Kind::Removes, "Leave", &status).nothing_done();
        let met = |errors: &[&str]| {
            Status::unknown(format!(
                "failed to leave cluster: {} error(s) occurred:\n\tfailed to remove member 7: {}",
                errors.len(),
                errors.join("\n\tfailed to remove member 7: ")
            ))
        };
        assert!(of(met(&["etcdserver: no leader"])));
        assert!(of(met(&[
            "etcdserver: unhealthy cluster",
            "etcdserver: no leader"
        ])));
        assert!(!of(met(&[
            "etcdserver: server stopped",
            "etcdserver: no leader"
        ])));
        assert!(!of(Status::unknown("failed to stop etcd: timeout")));
        assert!(of(Status::deadline_exceeded(
            "failed to leave cluster: failed to get local etcd member ID: context deadline exceeded"
        )));
    }
}
