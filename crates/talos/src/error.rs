//! Classifies failed Talos calls, in particular by whether the node may have acted on them.

use std::error::Error;
use std::fmt::Write as _;
use std::time::Duration;

use tonic::{Code, Status};

use crate::transport::DialError;

/// Why a call to a node gave no result. Each text says what happened and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No answer, and the call changed nothing: it was a read, or it never left this process.
    #[error("the Talos API is unreachable: {0}")]
    Unreachable(String),
    /// The node answered, and refused. Of an irreversible call it is certain that nothing was done.
    #[error("Talos returned an error ({code:?}): {message}")]
    Refused {
        /// The gRPC code; Talos uses `Unknown` for most of its own errors and all of etcd's.
        code: Code,
        /// Talos' words.
        message: String,
    },
    /// The node does not accept our credentials, or its certificate is not of the authority that
    /// the talosconfig names. Nothing was done.
    #[error("the talosconfig is not valid for this machine: {0}")]
    Credentials(String),
    /// An irreversible call was sent, and no answer came back, or one that does not say whether it
    /// was carried out. It may have been, or may still be: look at the node before anything else is
    /// done. It is never sent again here.
    #[error("the request was sent, but its result is unknown: {0}")]
    UnknownOutcome(String),
    /// This release of Talos, or this kind of machine, does not have the call. Nothing was done.
    #[error("this machine's Talos API does not support the request: {0}")]
    NotSupported(String),
    /// The permit for this call was no longer fresh when it was to be sent. Nothing was sent.
    #[error("canceled before sending: {0}")]
    PermitStale(String),
}

impl CallError {
    /// Is it certain that the node did nothing, because the call was not sent, or was refused by a
    /// check that comes before any deed?
    pub fn nothing_done(&self) -> bool {
        !matches!(self, Self::UnknownOutcome(_))
    }

    /// Does etcd know no such member?
    pub fn is_member_not_found(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == Code::NotFound)
    }
}

/// An error's text with everything under it: tonic's own text is often only "transport error".
pub(crate) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let io = cause.downcast_ref::<std::io::Error>();
        let cause_text = match io.map(std::io::Error::kind) {
            // rustls adds a page on what that means to a developer.
            Some(std::io::ErrorKind::UnexpectedEof) => {
                "the connection closed unexpectedly".to_owned()
            }
            _ => cause.to_string(),
        };
        // Its number says nothing more.
        let cause_text = cause_text.split(" (os error ").next().unwrap_or_default();
        if !text.ends_with(cause_text) {
            let _ = write!(text, ": {cause_text}");
        }
        next = cause.source();
    }
    text
}

/// What kind of call failed: it decides what a failure proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It changes nothing.
    Read,
    /// It is answered before its work begins: whatever was refused was not begun.
    Begins,
    /// It takes a member out of etcd, and is answered afterwards.
    Removes,
    /// It does other work, and is answered afterwards.
    Works,
}

impl Kind {
    /// A failure that says nothing of what the node did.
    fn unanswered(self, text: String) -> CallError {
        match self {
            Self::Read => CallError::Unreachable(text),
            Self::Begins | Self::Removes | Self::Works => CallError::UnknownOutcome(text),
        }
    }

    /// Whether the node's refusal proves that it did nothing.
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

/// Whether the words of a failed leave or removal prove that etcd removed nobody.
///
/// Talos passes on only the text of etcd's errors, so this is the one place that has to read it.
/// These are said before the removal is proposed to the members. After any other ("server
/// stopped", "request timed out") it may have been, and may still come about. A leave tries several
/// times and lists what it met, one a line.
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

/// No answer within the deadline.
pub(crate) fn late(kind: Kind, what: &str, deadline: Duration) -> CallError {
    kind.unanswered(format!("{what}: timed out after {deadline:?}"))
}

/// Reads a failed call's status: did the node answer, and if not, did the call leave us?
pub(crate) fn classify(kind: Kind, what: &str, status: &Status) -> CallError {
    if let Some(source) = status.source() {
        let text = format!("{what}: {}", chain(source));
        // An alert about certificates ends the handshake on the node's side: it has read no call.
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
    // Words of tonic's own for an answer that broke off: the node did not say them.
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

/// Does the text of a broken connection name a certificate as the reason? The HTTP/2 layer keeps
/// only the words of what TLS said.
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
    fn an_answer_that_broke_off_is_an_unknown_outcome_and_not_a_refusal() {
        let status =
            Status::unknown("grpc-status header missing, mapped from HTTP status code 200");
        assert!(!classify(Kind::Begins, "Reset", &status).nothing_done());
        assert!(matches!(
            classify(Kind::Read, "Version", &status),
            CallError::Unreachable(_)
        ));
    }

    #[test]
    fn a_reset_that_is_refused_was_not_begun_unless_the_connection_failed() {
        let of = |status| classify(Kind::Begins, "Reset", &status).nothing_done();
        assert!(of(Status::unknown(
            "failed to reset: volume \"STATE\" is not located"
        )));
        assert!(of(Status::permission_denied("not authorized")));
        assert!(!of(Status::unavailable("going down")));
    }

    #[test]
    fn a_removal_from_etcd_is_refused_only_by_what_etcd_says_before_it_proposes_it() {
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
    fn a_leave_was_refused_only_if_every_attempt_was() {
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
