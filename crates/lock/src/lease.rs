//! The Lease fields that the lock uses, and the storage interface for them.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;

/// Annotations that the lock keeps on its Lease.
pub mod annotations {
    /// A nonce unique to each write, which shows whether a write was applied after a lost response.
    pub const RENEWAL: &str = "ichor.maesh.dev/renewal";
    /// The last irreversible step that was permitted under the lock.
    pub const STEP: &str = "ichor.maesh.dev/step";
    /// The key prefix for the details of that step, for example `…/step-machine`.
    pub const STEP_DETAIL: &str = "ichor.maesh.dev/step-";
    /// The operation that the step belongs to, because the step can outlive the operation's hold.
    pub const STEP_OPERATION: &str = "ichor.maesh.dev/step-operation";
}

/// The namespace and name of a Lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display)]
#[display("{namespace}/{name}")]
pub struct LeaseKey {
    /// The cluster's namespace.
    pub namespace: String,
    /// The Lease's name.
    pub name: String,
}

impl LeaseKey {
    /// The Lease `name` in `namespace`.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
        }
    }
}

/// A Lease as read from the API server. Its content is untrusted, because users can edit it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseRecord {
    /// `metadata.uid`. A Lease that was deleted and recreated is a different lock.
    pub uid: String,
    /// `metadata.resourceVersion`, the precondition of every write based on this record.
    pub resource_version: String,
    /// `spec.holderIdentity`. Both `None` and the empty string mean that there is no holder.
    pub holder: Option<String>,
    /// `spec.leaseDurationSeconds`; `None` if it is missing or invalid.
    pub duration: Option<Duration>,
    /// `spec.acquireTime`, unparsed. For display only.
    pub acquire_time: Option<String>,
    /// `spec.renewTime`, unparsed. Used only to detect that the Lease changed.
    pub renew_time: Option<String>,
    /// `spec.leaseTransitions`, which together with the UID is the fencing token.
    pub transitions: i64,
    /// `metadata.annotations`.
    pub annotations: BTreeMap<String, String>,
}

impl LeaseRecord {
    /// The holder identity; `None` if there is no holder.
    #[must_use]
    pub fn held_by(&self) -> Option<&str> {
        self.holder.as_deref().filter(|holder| !holder.is_empty())
    }

    /// The last irreversible step permitted under this Lease and its details (`machine`, …), if the
    /// step belongs to `operation`.
    ///
    /// For an abandoned operation, this is the only remaining record of its progress.
    #[must_use]
    pub fn step_of(&self, operation: &crate::Operation) -> Option<(&str, BTreeMap<&str, &str>)> {
        if self.annotations.get(annotations::STEP_OPERATION)? != &operation.to_string() {
            return None;
        }
        let step = self.annotations.get(annotations::STEP)?;
        let details = self
            .annotations
            .iter()
            .filter(|(key, _)| *key != annotations::STEP_OPERATION)
            .filter_map(|(key, value)| {
                Some((key.strip_prefix(annotations::STEP_DETAIL)?, value.as_str()))
            })
            .collect();
        Some((step, details))
    }
}

/// The desired state of a Lease, which the store sends as a create or a merge patch.
///
/// The store also writes its wall clock time to `spec.renewTime` (and to `spec.acquireTime` if
/// [`acquired`](Self::acquired) is set), for display only. Labels, owner references and annotations
/// that are not named here are preserved.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseWrite {
    /// `spec.holderIdentity`; `None` removes it (`null` in the patch).
    pub holder: Option<String>,
    /// `spec.leaseDurationSeconds`: whole seconds, at least 1.
    pub duration_seconds: i32,
    /// `spec.leaseTransitions`.
    pub transitions: i32,
    /// Whether this begins a new hold, so that `spec.acquireTime` is written too.
    pub acquired: bool,
    /// Annotations to set, or to remove (`None`, `null` in the patch).
    pub annotations: BTreeMap<String, Option<String>>,
}

/// Why a store request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    /// The Lease changed after it was read: 409, including `AlreadyExists` on a create, or 404 on a
    /// replace.
    #[error("another client modified the Lease at the same time")]
    Conflict,
    /// The write may or may not have been applied, or may yet be: a timeout, a lost connection,
    /// 500 or 504 from the API server.
    #[error("the result of the Lease update is unknown: {0}")]
    Unknown(String),
    /// The request was definitely not applied: it was rejected (403, 422, 429) or never sent.
    #[error("the Lease request failed: {0}")]
    Other(String),
}

/// One Lease on an API server.
///
/// Requirements for implementations:
/// - [`get`](Self::get) is a direct read of the newest state, never a cache or `resourceVersion=0`.
/// - No request is retried: only the protocol can decide whether a retry is safe.
/// - [`replace`](Self::replace) sends `resource_version` as `metadata.resourceVersion` in a
///   merge patch, so that a Lease changed since is refused with 409.
#[async_trait]
pub trait LeaseStore: Send + Sync {
    /// The Lease's namespace and name.
    fn key(&self) -> LeaseKey;

    /// Reads the Lease; `None` if it does not exist.
    ///
    /// # Errors
    /// [`LeaseError::Other`] or [`LeaseError::Unknown`]; a read changes nothing either way.
    async fn get(&self) -> Result<Option<LeaseRecord>, LeaseError>;

    /// Creates the Lease and returns the stored record.
    ///
    /// # Errors
    /// [`LeaseError::Conflict`] if the Lease already exists.
    async fn create(&self, write: &LeaseWrite) -> Result<LeaseRecord, LeaseError>;

    /// Updates the Lease if it is still at `resource_version`, and returns the stored record.
    ///
    /// # Errors
    /// [`LeaseError::Conflict`] if the Lease has changed or was deleted.
    async fn replace(
        &self,
        resource_version: &str,
        write: &LeaseWrite,
    ) -> Result<LeaseRecord, LeaseError>;
}
