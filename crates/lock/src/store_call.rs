//! Reads and writes the Lease with timeouts, and resolves writes whose response was lost.

use std::time::Duration;

use crate::{LeaseError, LeaseRecord, LeaseStore, LeaseWrite};

/// The known outcome of a write.
pub(crate) enum Written {
    /// The write was applied. Contains the stored record.
    Stored(LeaseRecord),
    /// The write has not been applied so far. Contains the current Lease.
    Not(Option<LeaseRecord>, LeaseError),
}

pub(crate) async fn get(
    store: &dyn LeaseStore,
    limit: Duration,
) -> Result<Option<LeaseRecord>, LeaseError> {
    tokio::time::timeout(limit, store.get())
        .await
        .unwrap_or_else(|_| {
            Err(LeaseError::Other(format!(
                "the read timed out after {limit:?}"
            )))
        })
}

async fn put(
    store: &dyn LeaseStore,
    on: Option<&LeaseRecord>,
    write: &LeaseWrite,
    limit: Duration,
) -> Result<LeaseRecord, LeaseError> {
    let call = async {
        match on {
            None => store.create(write).await,
            Some(record) => store.replace(&record.resource_version, write).await,
        }
    };
    tokio::time::timeout(limit, call).await.unwrap_or_else(|_| {
        Err(LeaseError::Unknown(format!(
            "the write timed out after {limit:?}"
        )))
    })
}

/// Updates the record `on`, or creates the Lease if `on` is `None`. Reads the Lease back if the
/// response does not show its current state (rule 5 in [`crate::protocol`]).
///
/// # Errors
/// [`LeaseError`] if there is no record to return: the write was not applied
/// ([`LeaseError::Other`]), or its outcome is unknown because the read also failed.
pub(crate) async fn write(
    store: &dyn LeaseStore,
    on: Option<&LeaseRecord>,
    write: &LeaseWrite,
    limit: Duration,
) -> Result<Written, LeaseError> {
    match put(store, on, write, limit).await {
        Ok(stored) => Ok(Written::Stored(stored)),
        Err(error @ LeaseError::Other(_)) => Err(error),
        Err(error) => match get(store, limit).await {
            Ok(Some(seen)) if crate::protocol::applied(Some(&seen), write) => {
                Ok(Written::Stored(seen))
            }
            Ok(seen) => Ok(Written::Not(seen, error)),
            Err(read) => Err(LeaseError::Unknown(format!(
                "{error}; reading the Lease back also failed: {read}"
            ))),
        },
    }
}
