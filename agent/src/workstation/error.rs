//! Why `defrag` or `rotate-ca` stops.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ichor_lock::{AcquireError, JournalError, PermitError, PermitStale};
use ichor_talos::{CallError, ConfigError};

use super::output::note;
use super::pace::Stalled;
use super::state::Occupied;

pub type Result<T, E = Error> = std::result::Result<T, E>;
type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A safety rule is not met.
    #[error(transparent)]
    Refused(Cause),
    #[error("cannot access {}: {}", .0.display(), .1)]
    File(PathBuf, std::io::Error),
    #[error("{0}. Check the directory given by --state")]
    Journal(#[from] JournalError),
    /// The parser's error could quote a key.
    #[error(
        "the journal is damaged, or belongs to another command or version. Check the directory given by --state"
    )]
    JournalEntry,
    #[error("the talosconfig {0}. Select another with --talosconfig")]
    Talosconfig(String),
    #[error("cannot save an etcd snapshot: {0}")]
    Snapshot(Cause),
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error(transparent)]
    Talos(#[from] CallError),
    #[error("cannot read from Kubernetes: {}. Check --kubeconfig and --context", ichor_k8s::errors::chain(.0.as_ref()))]
    Kubernetes(Cause),
    #[error(
        "no TalosCluster matches. Check --kubeconfig and --context, and compare with: kubectl get talosclusters -A"
    )]
    NoCluster,
    #[error("several TalosClusters match: {}. Select one with --cluster", .0.join(", "))]
    SeveralClusters(Vec<String>),
    #[error(transparent)]
    Lock(#[from] Box<AcquireError>),
    #[error(transparent)]
    Permit(#[from] PermitError),
    #[error(transparent)]
    Stale(#[from] PermitStale),
    #[error(transparent)]
    Stalled(#[from] Stalled),
    #[error("this command requires confirmation. Run it in a terminal, or add --yes")]
    NeedsConfirmation,
    #[error("the command was canceled")]
    Declined,
}

impl Error {
    pub fn file(path: &Path) -> impl Fn(std::io::Error) -> Self {
        move |error| Self::File(path.to_owned(), error)
    }

    pub fn kubernetes(cause: impl Into<Cause>) -> Self {
        Self::Kubernetes(cause.into())
    }

    /// Whether Kubernetes was briefly unavailable, so that nothing was sent.
    pub fn is_passing(&self) -> bool {
        matches!(
            self,
            Self::Kubernetes(_)
                | Self::Permit(PermitError::Store { .. } | PermitError::IntentTooOld { .. })
                | Self::Stale(PermitStale::TooLate { .. })
        )
    }

    /// Prints the error. The exit codes are those of a restore.
    pub fn report(self) -> ExitCode {
        note(format_args!("error: {self}"));
        ExitCode::from(match self {
            Self::NeedsConfirmation => 2,
            Self::Refused(_) => 3,
            _ => 1,
        })
    }
}

impl From<Occupied> for Error {
    fn from(refusal: Occupied) -> Self {
        Self::Refused(refusal.into())
    }
}

/// The error's own text refers to the agent's Secret.
impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Self {
        Self::Talosconfig(match error {
            ConfigError::Missing => "is empty".to_owned(),
            ConfigError::Malformed(cause) => format!("is malformed: {cause}"),
            ConfigError::Expired(time) => format!("expired at {time}"),
        })
    }
}
