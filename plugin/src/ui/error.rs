//! The plugin's error type, with the message, suggested fix and exit code of each failure.

use ichor_api::reason::Reason;
use ichor_diagnosis::advice::EDIT_THE_PATCH;
use ichor_k8s::connect::ConnectError;
use ichor_k8s::reader::ReadError;
use ichor_text::printable;
use kube::core::Status;

/// The RBAC resource name for TalosConfigPatches.
pub const PATCHES: &str = "talosconfigpatches.ichor.maesh.dev";

/// Exit codes.
pub mod exit {
    /// Success. For `plan`, the action would complete.
    pub const DONE: u8 = 0;
    /// Something failed.
    pub const ERROR: u8 = 1;
    /// The command line is invalid, or a required prompt cannot be shown.
    pub const USAGE: u8 = 2;
    /// Refused by a rule or by RBAC.
    pub const REFUSED: u8 = 3;
    /// The action would be blocked. For `doctor`, a check did not pass.
    pub const WAIT: u8 = 4;
    /// Interrupted with Ctrl-C.
    pub const INTERRUPTED: u8 = 130;
}

/// Describes an API request in RBAC terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// RBAC verb.
    pub verb: &'static str,
    /// RBAC resource with its group, as in `talosmachines.ichor.maesh.dev`.
    pub resource: String,
    /// The namespace, or `None` for all namespaces or a cluster-scoped resource.
    pub namespace: Option<String>,
    /// The object's name, or `None` for a collection.
    pub name: Option<String>,
}

impl Request {
    /// A request for a collection.
    pub fn many(verb: &'static str, resource: &str, namespace: Option<&str>) -> Self {
        Self {
            verb,
            resource: resource.to_owned(),
            namespace: namespace.map(str::to_owned),
            name: None,
        }
    }

    /// The request for an API path. A path without a resource, such as `/version`, stands for itself.
    pub fn of_path(verb: &'static str, path: &str) -> Self {
        let parts: Vec<_> = path.split('?').take(1).flat_map(|p| p.split('/')).collect();
        let (group, rest) = match &parts[..] {
            ["", "api", _, rest @ ..] => (String::new(), rest),
            ["", "apis", group, _, rest @ ..] => (format!(".{group}"), rest),
            _ => (String::new(), &[][..]),
        };
        let (namespace, plural, name) = match rest {
            ["namespaces", namespace, plural, name @ ..] => (Some(*namespace), plural, name),
            [plural, name @ ..] => (None, plural, name),
            [] => return Self::many(verb, path, None),
        };
        Self {
            name: name.first().map(ToString::to_string),
            ..Self::many(verb, &format!("{plural}{group}"), namespace)
        }
    }

    /// A request for one object.
    pub fn one(verb: &'static str, resource: &str, namespace: &str, name: &str) -> Self {
        Self {
            name: Some(name.to_owned()),
            ..Self::many(verb, resource, Some(namespace))
        }
    }
}

impl std::fmt::Display for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.verb, self.resource)?;
        if let Some(name) = &self.name {
            write!(f, " {name}")?;
        }
        match &self.namespace {
            Some(namespace) => write!(f, " in namespace {namespace}"),
            None => Ok(()),
        }
    }
}

/// The error type of all commands.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The command line is invalid, or a required prompt cannot be answered.
    #[error("{0}")]
    Usage(String),
    /// A client could not be created from the kubeconfig.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The API server returned an error or could not be reached.
    #[error("failed to {request}: {}", why(.source))]
    Api {
        /// The request that failed.
        request: Request,
        /// The underlying error.
        #[source]
        source: Box<kube::Error>,
    },
    /// The API server did not respond in time.
    #[error("failed to {request}: the API server did not respond within {limit:?}")]
    Timeout {
        /// The request that timed out.
        request: Request,
        /// The timeout.
        limit: std::time::Duration,
    },
    /// A direct read failed.
    #[error("{}", read_failure(.0))]
    Read(#[from] ReadError),
    /// There is no such object.
    #[error("{what} not found in namespace {namespace}")]
    NotFound {
        /// Kind and name.
        what: String,
        /// The namespace that was searched.
        namespace: String,
        /// An optional suggestion.
        hint: Option<String>,
    },
    /// A rule rejects the request.
    #[error("{0}")]
    Refused(String),
    /// The request would be admitted, but then blocked.
    #[error("{0}")]
    WouldWait(String),
    /// The checks of a plan, or the agent, do not let the request start.
    #[error("{message}")]
    Blocked {
        /// Whether waiting cannot help.
        is_refused: bool,
        /// The condition reasons of the obstacles.
        reasons: Vec<Reason>,
        /// The causes and the next step.
        message: String,
    },
    /// The command did not achieve the requested result.
    #[error("{what}")]
    Failed {
        /// What failed.
        what: String,
        /// What to do.
        next: String,
    },
    /// Ctrl-C.
    #[error("interrupted")]
    Interrupted,
}

/// Formats an error down to its root cause, because "client error (Connect)" alone is not useful.
fn why(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error {
        return if status.message.is_empty() {
            format!("HTTP {} {}", status.code, status.reason)
        } else {
            printable(&status.message).into_owned()
        };
    }
    chain(error)
}

fn read_failure(error: &ReadError) -> String {
    match error {
        ReadError::Api { what, source } => format!("failed to read {what}: {}", why(source)),
        timeout @ ReadError::Timeout { .. } => timeout.to_string(),
    }
}

/// Formats an error and its causes, without repeating any.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let said = cause.to_string();
        if !text.contains(&said) {
            text.push_str(": ");
            text.push_str(&said);
        }
        source = cause.source();
    }
    printable(&text).into_owned()
}

impl Error {
    /// Wraps the error that `request` failed with.
    pub fn api(request: Request, source: kube::Error) -> Self {
        Self::Api {
            request,
            source: Box::new(source),
        }
    }

    /// The user declined a confirmation prompt.
    pub fn declined() -> Self {
        Self::failed("not confirmed; no changes were made")
    }

    /// A failure for which no command helps.
    pub fn failed(what: impl Into<String>) -> Self {
        Self::Failed {
            what: what.into(),
            next: String::new(),
        }
    }

    /// A failure, with the `command` that helps after the text `purpose`.
    pub fn advising(what: impl Into<String>, purpose: &str, command: &str) -> Self {
        Self::Failed {
            what: what.into(),
            next: format!("{purpose}\n  {command}"),
        }
    }

    fn kube(&self) -> Option<&kube::Error> {
        match self {
            Self::Api { source, .. } | Self::Read(ReadError::Api { source, .. }) => Some(source),
            _ => None,
        }
    }

    /// The Status that the API server returned, if any.
    pub fn status(&self) -> Option<&Status> {
        match self.kube()? {
            kube::Error::Api(status) => Some(status),
            _ => None,
        }
    }

    /// The rule under which Ichor's webhook denied the request. A denial means that nothing was
    /// written, whatever its status code.
    pub fn rule(&self) -> Option<&str> {
        let cause = self.status()?.details.as_ref()?.causes.first()?;
        Some(cause.reason.as_str()).filter(|reason| !reason.is_empty())
    }

    pub(crate) fn code(&self) -> Option<u16> {
        self.status().map(|status| status.code)
    }

    /// Whether RBAC or admission rejected the request. Webhooks that set no status code return 400,
    /// and schema validation returns 422.
    fn is_refusal(&self) -> bool {
        matches!(self.code(), Some(400 | 403 | 422))
    }

    /// Whether the status is 403: the caller lacks a permission, or admission denied the request.
    pub fn is_forbidden(&self) -> bool {
        self.code() == Some(403)
    }

    /// Whether the object, or its resource type, does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::NotFound { .. }) || self.code() == Some(404)
    }

    /// Whether the webhook could not be called, or could not read what it needs to decide.
    pub fn is_admission_unavailable(&self) -> bool {
        self.is_webhook_unavailable() || (self.code() == Some(503) && self.rule().is_some())
    }

    fn is_webhook_unavailable(&self) -> bool {
        const FAILED: &str = "failed calling webhook \"gate.ichor.maesh.dev\"";
        self.status()
            .is_some_and(|status| status.message.contains(FAILED))
    }

    /// Whether the object has changed since it was read.
    pub fn is_conflict(&self) -> bool {
        self.code() == Some(409)
    }

    /// Whether a write may have succeeded although no response arrived.
    pub fn is_unknown_outcome(&self) -> bool {
        match self {
            Self::Timeout { .. } => true,
            _ => match self.kube() {
                Some(kube::Error::Api(status)) => status.code == 504 || status.code == 502,
                Some(_) => true,
                None => false,
            },
        }
    }

    /// The exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => exit::USAGE,
            Self::Refused(_)
            | Self::Blocked {
                is_refused: true, ..
            } => exit::REFUSED,
            Self::WouldWait(_) | Self::Blocked { .. } => exit::WAIT,
            Self::Interrupted => exit::INTERRUPTED,
            _ if self.is_refusal() => exit::REFUSED,
            _ => exit::ERROR,
        }
    }

    /// Whether the API server is unreachable or failing.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(
            self,
            Self::Timeout { .. } | Self::Read(ReadError::Timeout { .. })
        ) || self.code().is_some_and(|code| code >= 500)
            || matches!(
                self.kube(),
                Some(kube::Error::Service(_) | kube::Error::HyperError(_))
            )
    }

    /// The suggested next step, if there is one.
    pub(crate) fn next(&self) -> Option<String> {
        match self {
            Self::Failed { next, .. } => Some(next.clone()).filter(|next| !next.is_empty()),
            Self::NotFound {
                namespace, hint, ..
            } => Some(hint.clone().unwrap_or_else(|| {
                format!("To search outside namespace {namespace}, use -n NAMESPACE.")
            })),
            Self::Connect(_) => Some(
                "Check the cluster and the user of this context: kubectl config view --minify"
                    .to_owned(),
            ),
            Self::Timeout { .. } | Self::Read(ReadError::Timeout { .. }) => {
                Some("Try again, or increase --request-timeout.".to_owned())
            }
            Self::Api { request, .. }
                if request.resource == PATCHES && self.is_webhook_unavailable() =>
            {
                Some(format!(
                    "{EDIT_THE_PATCH}. To find the cause: kubectl ichor doctor"
                ))
            }
            _ => self.kube().and_then(next_for).map(str::to_owned),
        }
    }

    /// Formats the error and the suggested next step for the user.
    pub fn render(&self) -> String {
        format!("error: {}", self.message())
    }

    /// The error and the suggested next step.
    pub fn message(&self) -> String {
        let head = match self {
            // Print the API server's message unchanged, because it is the rule's own text.
            Self::Api { source, .. } if self.is_refusal() => why(source),
            other => other.to_string(),
        };
        match self.next() {
            Some(next) => format!("{head}\n{next}"),
            None => head,
        }
    }
}

fn next_for(source: &kube::Error) -> Option<&'static str> {
    let next = match source {
        kube::Error::Api(status) => match status.code {
            401 => "Log in again, or select another context with --context.",
            // A 404 for a missing object includes its name. Without one, the CRD is missing.
            404 if status.details.as_ref().is_none_or(|d| d.name.is_empty()) => {
                "Ichor is not installed in this cluster. Install it, or select another cluster with --context."
            }
            409 => "The object was modified concurrently. Run the command again.",
            500 | 503 => {
                "Try again. If the error persists, check the installation: kubectl ichor doctor"
            }
            429 | 502 | 504 => "The API server is overloaded or unavailable. Try again.",
            _ => return None,
        },
        kube::Error::SerdeError(_) => {
            "The plugin cannot decode the response. Check that the plugin and agent versions match: kubectl ichor version"
        }
        kube::Error::Auth(_) => {
            "Check how this context obtains its credentials: kubectl config view --minify"
        }
        _ => {
            "Check that the API server is reachable and that the context is correct: kubectl config current-context"
        }
    };
    Some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(code: u16, message: &str) -> Error {
        let status = Status {
            code,
            message: message.to_owned(),
            ..Status::default()
        };
        Error::api(
            Request::one("delete", "talosmachines.ichor.maesh.dev", "default", "cp-1"),
            kube::Error::Api(Box::new(status)),
        )
    }

    #[test]
    fn denial_is_printed_verbatim_and_exits_3() {
        let said = "admission webhook \"talosmachine.ichor.maesh.dev\" denied the request: cp-1 is the last control plane [rule: quorum]";
        for code in [400, 403, 422] {
            let error = answered(code, said);
            assert_eq!(error.exit_code(), exit::REFUSED);
            assert_eq!(error.render(), format!("error: {said}"));
        }
        assert!(answered(403, said).is_forbidden());
    }

    #[test]
    fn unreachable_webhook_is_a_failure_not_a_denial() {
        let error = answered(
            500,
            "Internal error occurred: failed calling webhook \"x\": connection refused",
        );
        assert_eq!(error.exit_code(), exit::ERROR);
        assert!(error.render().contains("kubectl ichor doctor"));
    }

    #[test]
    fn timeouts_leave_the_outcome_of_a_write_unknown() {
        assert!(!answered(409, "conflict").is_unknown_outcome());
        assert!(!answered(403, "no").is_unknown_outcome());
        assert!(answered(504, "timeout").is_unknown_outcome());
        assert!(
            Error::Timeout {
                request: Request::many("list", "pods", None),
                limit: std::time::Duration::from_millis(1)
            }
            .is_unknown_outcome()
        );
    }
}
