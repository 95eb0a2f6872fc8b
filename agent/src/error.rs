//! The error of a reconcile.

use ichor_api::migration::FORMAT_VERSION;
use ichor_k8s::reader::{ReadError, api_cause};

use crate::drain::DrainError;

/// Why a pass failed. A write whose response was lost may have succeeded, so the next pass reads again.
#[derive(Debug, thiserror::Error)]
pub enum PassError {
    #[error("the TalosMachine no longer exists")]
    Gone,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("failed to write to the API server: {}", api_cause(.0))]
    Write(#[source] Box<kube::Error>),
    #[error(transparent)]
    Drain(#[from] DrainError),
    #[error(transparent)]
    Key(#[from] crate::runtime::seal::KeyError),
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    #[error("the watch of TalosConfigPatches has not reported the migration's write")]
    StaleCache,
    #[error("internal error: the reconcile panicked. The previous log line has the location")]
    Panicked,
}

impl From<kube::Error> for PassError {
    fn from(error: kube::Error) -> Self {
        Self::Write(Box::new(error))
    }
}

/// Why the agent changes nothing in a cluster.
#[derive(Debug, thiserror::Error)]
pub enum Unsupported {
    #[error(
        "the agent changes nothing in this cluster, because a newer release of Ichor has stored its objects in format {0}, and this release reads format {FORMAT_VERSION}. Install that release again"
    )]
    NewerFormat(i32),
    #[error(
        "the agent changes nothing in this cluster, because the installed CRDs are older than the agent. Install the CRDs of the agent's release"
    )]
    OutdatedCrds,
    #[error(
        "the agent changes nothing in this cluster, because the migration must read the Secret of a patch: {0}"
    )]
    Secret(crate::runtime::credentials::CredentialsError),
}
