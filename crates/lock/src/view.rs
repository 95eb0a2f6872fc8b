//! The cluster state that acquisition checks. The agent implements it with uncached reads.

use async_trait::async_trait;

use crate::Operation;

/// An operation's irreversible call whose outcome is not known yet.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{step} of {machine} by {operation} ({message})")]
pub struct UnsettledIntent {
    /// The machine whose status records the intent.
    pub machine: String,
    /// The call: `LeaveEtcd`, `Reset`, …
    pub step: String,
    /// The operation that sent the call, in the display format of [`Operation`].
    pub operation: String,
    /// A human-readable description of the call's state and what it is waiting for.
    pub message: String,
}

/// The cluster's state could not be read, so nothing disruptive may start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ViewError(pub String);

/// The cluster state that [`acquire_disruptive`](crate::acquire_disruptive) checks before and after
/// it writes the Lease, so that no caller can skip those checks.
#[async_trait]
pub trait View: Send + Sync {
    /// Why the cluster is transitioning, or `None` if it is not.
    ///
    /// # Errors
    /// [`ViewError`] if that cannot be determined.
    async fn transitioning(&self) -> Result<Option<String>, ViewError>;

    /// The unsettled intents of *other* operations that block `operation`.
    ///
    /// With `settle`, which is set only under the lock, first settles the intents that it can and
    /// records their results. Omits intents that block nothing: those of workers and of machines
    /// verifiably out of etcd and, for a restore, other operations' etcd leaves and resets.
    ///
    /// # Errors
    /// [`ViewError`] if the machines cannot be listed.
    async fn unsettled_intents(
        &self,
        operation: &Operation,
        settle: bool,
    ) -> Result<Vec<UnsettledIntent>, ViewError>;

    /// Every unsettled intent of `operation` itself, blocking or not. Settles nothing.
    ///
    /// # Errors
    /// [`ViewError`] if the machines cannot be listed.
    async fn intents_of(&self, operation: &Operation) -> Result<Vec<UnsettledIntent>, ViewError>;
}
