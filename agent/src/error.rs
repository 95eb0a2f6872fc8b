//! The error of a reconcile.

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
    #[error("internal error: the reconcile panicked. The previous log line has the location")]
    Panicked,
}

impl From<kube::Error> for PassError {
    fn from(error: kube::Error) -> Self {
        Self::Write(Box::new(error))
    }
}
