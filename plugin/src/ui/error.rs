//! The plugin's error type, with the message, suggested fix and exit code of each failure.

use ichor_api::reason::Reason;
use ichor_diagnosis::advice::{Advice, EDIT_THE_PATCH};
use ichor_k8s::connect::ConnectError;
use ichor_k8s::reader::ReadError;
use ichor_text::printable;
use ichor_text::shell::Command;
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

    /// [`WAIT`] if `is_blocked`, and otherwise [`DONE`].
    pub fn wait_if(is_blocked: bool) -> u8 {
        if is_blocked { WAIT } else { DONE }
    }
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

/// The class of an error, which decides the exit code.
#[derive(Debug)]
pub enum Kind {
    /// The command line is invalid, or a required prompt cannot be answered.
    Usage,
    /// The command did not achieve the requested result.
    Failed,
    /// This namespace has no such object.
    NotFound(String),
    /// A rule or RBAC rejects the request, with the condition reasons of the obstacles.
    Refused(Vec<Reason>),
    /// The request would be admitted, but has to wait for these reasons.
    Blocked(Vec<Reason>),
    /// The API server returned an error or could not be reached.
    Api(Option<Box<Request>>, Box<kube::Error>),
    /// The API server did not respond in time.
    Timeout,
    /// Ctrl-C.
    Interrupted,
}

/// The error type of all commands.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub(crate) kind: Kind,
    /// The result and its cause.
    pub(crate) message: String,
    /// The next steps. Their commands get the namespace and connection flags when they are printed.
    pub(crate) hints: Vec<Advice>,
}

/// The plugin's command `words` about the object `name`.
pub fn ichor(words: &'static str, name: impl std::fmt::Display) -> Command {
    Command::new("kubectl ichor").words(words).arg(name)
}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Self {
        Self::failed(error.to_string())
            .note("Check the cluster and the user of this context: kubectl config view --minify")
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Api { what, source } => {
                let message = format!("failed to read {what}: {}", why(&source));
                Self::new(Kind::Api(None, source), message)
            }
            ReadError::Timeout { .. } => Self::new(Kind::Timeout, error.to_string()),
        }
    }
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

/// Formats an error and its causes, without repeating any.
pub fn chain(error: &dyn std::error::Error) -> String {
    printable(&ichor_k8s::errors::chain(error)).into_owned()
}

impl Error {
    pub(crate) fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            hints: Vec::new(),
        }
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Kind::Usage, message)
    }

    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(Kind::Failed, message)
    }

    pub(crate) fn refused(message: impl Into<String>) -> Self {
        Self::new(Kind::Refused(Vec::new()), message)
    }

    pub(crate) fn would_wait(message: impl Into<String>) -> Self {
        Self::new(Kind::Blocked(Vec::new()), message)
    }

    /// The checks of a plan stop the request. If it `is_refused`, waiting cannot help.
    pub(crate) fn blocked(is_refused: bool, reasons: Vec<Reason>, message: String) -> Self {
        if is_refused {
            return Self::new(Kind::Refused(reasons), message);
        }
        Self::new(Kind::Blocked(reasons), message)
    }

    pub(crate) fn not_found(object: impl std::fmt::Display, namespace: &str) -> Self {
        let message = format!("{object} not found in namespace {namespace}");
        Self::new(Kind::NotFound(namespace.to_owned()), message)
    }

    pub(crate) fn api(request: Request, source: kube::Error) -> Self {
        let message = format!("failed to {request}: {}", why(&source));
        Self::new(Kind::Api(Some(request.into()), source.into()), message)
    }

    pub(crate) fn timeout(request: &Request, limit: std::time::Duration) -> Self {
        let cause = format!("the API server did not respond within {limit:?}");
        Self::new(Kind::Timeout, format!("failed to {request}: {cause}"))
    }

    /// The user pressed Ctrl-C.
    pub fn interrupted() -> Self {
        Self::new(Kind::Interrupted, "interrupted")
    }

    /// Adds a next step with a command.
    pub(crate) fn hint(mut self, text: impl Into<String>, command: Command) -> Self {
        self.hints.push(Advice::run(text, command, ""));
        self
    }

    /// Adds a step that comes before all others.
    pub(crate) fn first_hint(mut self, text: &str, command: Command) -> Self {
        self.hints.insert(0, Advice::run(text, command, ""));
        self
    }

    /// Adds a next step that needs no flags, unless `text` is empty.
    pub(crate) fn note(mut self, text: impl Into<String>) -> Self {
        self.hints
            .extend(Some(Advice::note(text)).filter(|note| !note.text.is_empty()));
        self
    }

    /// Replaces the hints, if there is a `better` one.
    pub(crate) fn preferring(mut self, better: Option<String>) -> Self {
        self.hints = better.map_or(self.hints, |text| vec![Advice::note(text)]);
        self
    }

    /// The request that the API server has rejected.
    pub(crate) fn request(&self) -> Option<&Request> {
        match &self.kind {
            Kind::Api(request, _) => request.as_deref(),
            _ => None,
        }
    }

    /// Whether the object does not exist, although its resource type does.
    pub(crate) fn is_missing(&self) -> bool {
        matches!(self.kind, Kind::NotFound(_))
    }

    pub(crate) fn is_refused(&self) -> bool {
        matches!(self.kind, Kind::Refused(_))
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        matches!(self.kind, Kind::Interrupted)
    }

    fn kube(&self) -> Option<&kube::Error> {
        match &self.kind {
            Kind::Api(_, source) => Some(source),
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
        self.is_missing() || self.code() == Some(404)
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
        match self.kube() {
            Some(kube::Error::Api(status)) => status.code == 504 || status.code == 502,
            Some(_) => true,
            None => matches!(self.kind, Kind::Timeout),
        }
    }

    /// The exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self.kind {
            Kind::Usage => exit::USAGE,
            Kind::Refused(_) => exit::REFUSED,
            Kind::Blocked(_) => exit::WAIT,
            Kind::Interrupted => exit::INTERRUPTED,
            _ if self.is_refusal() => exit::REFUSED,
            _ => exit::ERROR,
        }
    }

    /// Whether the API server is unreachable or failing.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self.kind, Kind::Timeout)
            || self.code().is_some_and(|code| code >= 500)
            || matches!(
                self.kube(),
                Some(kube::Error::Service(_) | kube::Error::HyperError(_))
            )
    }

    /// The next step that follows from the kind alone.
    fn general_hint(&self) -> Option<String> {
        Some(match &self.kind {
            Kind::NotFound(namespace) if self.hints.is_empty() => {
                format!("To search outside namespace {namespace}, use -n NAMESPACE.")
            }
            Kind::Timeout => "Try again, or increase --request-timeout.".to_owned(),
            Kind::Api(Some(request), _)
                if request.resource == PATCHES && self.is_webhook_unavailable() =>
            {
                format!("{EDIT_THE_PATCH}. To find the cause: kubectl ichor doctor")
            }
            _ => next_for(self.kube()?)?.to_owned(),
        })
    }

    /// The message and the next steps. `here` holds the namespace and connection flags.
    pub(crate) fn text(&self, here: &str) -> String {
        let mut lines = vec![match &self.kind {
            // Print the API server's message unchanged, because it is the rule's own text.
            Kind::Api(Some(_), source) if self.is_refusal() => why(source),
            _ => self.message.clone(),
        }];
        lines.extend(self.general_hint());
        for hint in &self.hints {
            lines.push(hint.text.clone());
            if let Some(command) = &hint.command {
                lines.push(format!("  {command}{here}"));
            }
        }
        lines.join("\n")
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
            assert_eq!(error.text(""), said);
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
        assert!(error.text("").contains("kubectl ichor doctor"));
    }

    #[test]
    fn timeouts_leave_the_outcome_of_a_write_unknown() {
        assert!(!answered(409, "conflict").is_unknown_outcome());
        assert!(!answered(403, "no").is_unknown_outcome());
        assert!(answered(504, "timeout").is_unknown_outcome());
        assert!(
            Error::timeout(
                &Request::many("list", "pods", None),
                std::time::Duration::from_millis(1)
            )
            .is_unknown_outcome()
        );
    }
}
