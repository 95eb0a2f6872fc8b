//! Permits, each of which authorizes one irreversible Talos call.
//!
//! The types enforce this order: create an [`IntentWritten`] and record the intent in the machine's
//! status; renew the Lease with [`DisruptiveLock::permit`]; read the step's inputs again; call
//! [`Permit::begin`]; send the request; call [`Sending::finish`].

use std::collections::BTreeMap;
use std::time::Duration;

use crate::protocol::{self, StepNote};
use crate::{BootClock, Clock as _, DisruptiveLock, Durations, LeaseError, Lost, RenewError};

/// The earliest time at which an intent can have been written, and the hold it was written under.
///
/// Create it with [`DisruptiveLock::mark_intent`] before sending the intent's write. One permit
/// consumes it, so a second call needs its own intent.
#[derive(Debug)]
pub struct IntentWritten {
    at: Duration,
    lease_uid: String,
    transitions: i64,
}

/// Why no permit was issued. The caller must withdraw the intent that it wrote for the permit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PermitError {
    /// The lock is lost.
    #[error("the {step} request was not sent because the cluster lock was lost: {lost}")]
    Lost {
        /// The requested step.
        step: String,
        /// Why the lock was lost.
        lost: Lost,
    },
    /// The renewal came too late after the intent.
    #[error(
        "the {step} request was not sent and will be retried: renewing the cluster lock took until {age:?} after the request was recorded (limit {limit:?})"
    )]
    IntentTooOld {
        /// The requested step.
        step: String,
        /// The intent's age at the renewal.
        age: Duration,
        /// [`Durations::intent_to_renew`](crate::Durations::intent_to_renew).
        limit: Duration,
    },
    /// The intent was written under a different hold of the lock, so an intervening holder may have
    /// settled it.
    #[error(
        "the {step} request was not sent because the cluster lock was reacquired after the request was recorded"
    )]
    IntentOfAnotherHold {
        /// The requested step.
        step: String,
    },
    /// The renewal failed, or its outcome is unknown.
    #[error(
        "the {step} request was not sent because the cluster lock could not be renewed: {source}"
    )]
    Store {
        /// The requested step.
        step: String,
        /// The error from the API server.
        source: LeaseError,
    },
}

/// Why a permit is no longer valid. Nothing was sent, and the caller must withdraw the intent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PermitStale {
    /// The call was not sent in time.
    #[error(
        "the {step} request was not sent because the final safety checks took {age:?} (limit {limit:?})"
    )]
    TooLate {
        /// The step.
        step: String,
        /// Time since the renewal was sent, on the local clock.
        age: Duration,
        /// [`Durations::send_within`](crate::Durations::send_within).
        limit: Duration,
    },
    /// The lock is lost.
    #[error("the {step} request was not sent because the cluster lock was lost: {lost}")]
    Lost {
        /// The step.
        step: String,
        /// Why the lock was lost.
        lost: Lost,
    },
}

/// Permission to send one irreversible call within seconds, issued by [`DisruptiveLock::permit`] or
/// [`Journal::permit`](crate::Journal::permit).
///
/// The sender takes it by value, so it can be used only once. It cannot outlive its lock.
#[derive(Debug)]
#[must_use = "a permit stands for a call that is about to be sent"]
pub struct Permit<'l> {
    /// `None` if `'l` borrows a journal, whose file lock cannot be lost.
    lock: Option<&'l mut DisruptiveLock>,
    renewed_at: Duration,
    step: String,
}

/// An irreversible call in flight. Background renewal of the lock continues during the call.
#[derive(Debug)]
#[must_use = "say when the call has ended, and hear whether the lock was held until then"]
pub struct Sending<'l> {
    lock: Option<&'l mut DisruptiveLock>,
}

impl DisruptiveLock {
    /// Marks the time of an intent. Call this immediately before sending the intent's write.
    ///
    /// Marking afterwards would be unsafe: the write may be applied long before its response.
    #[must_use]
    pub fn mark_intent(&self) -> IntentWritten {
        let (uid, transitions) = self.fencing();
        IntentWritten {
            at: self.now(),
            lease_uid: uid.to_owned(),
            transitions,
        }
    }

    /// Renews the Lease for one irreversible call, and records the step and the details in `note`
    /// on it (key `machine` becomes annotation `ichor.maesh.dev/step-machine`).
    ///
    /// Between this call and [`Permit::begin`], read everything that the step relies on again.
    ///
    /// # Errors
    /// [`PermitError`]; the caller must then withdraw the intent that `intent` marks.
    pub async fn permit(
        &mut self,
        step: &str,
        note: &BTreeMap<String, String>,
        intent: IntentWritten,
    ) -> Result<Permit<'_>, PermitError> {
        let limit = self.durations().intent_to_renew;
        if self.fencing() != (intent.lease_uid.as_str(), intent.transitions) {
            return Err(PermitError::IntentOfAnotherHold {
                step: step.to_owned(),
            });
        }
        let in_time = |now: Duration, lock: &Self| {
            if protocol::intent_in_time(intent.at, now, lock.durations()) {
                return Ok(());
            }
            Err(PermitError::IntentTooOld {
                step: step.to_owned(),
                age: now.saturating_sub(intent.at),
                limit,
            })
        };
        in_time(self.now(), self)?;
        let note = StepNote {
            step: step.to_owned(),
            details: note.clone(),
        };
        let renewed_at = self.renew_for(&note).await.map_err(|error| match error {
            RenewError::Lost(lost) => PermitError::Lost {
                step: step.to_owned(),
                lost,
            },
            RenewError::Store(source) => PermitError::Store {
                step: step.to_owned(),
                source,
            },
        })?;
        // The renewal may have been slow.
        in_time(self.now(), self)?;
        Ok(Permit {
            renewed_at,
            step: step.to_owned(),
            lock: Some(self),
        })
    }
}

impl<'l> Permit<'l> {
    pub(crate) fn journaled(step: &str, written_at: Duration) -> Self {
        Self {
            lock: None,
            renewed_at: written_at,
            step: step.to_owned(),
        }
    }

    /// Whether the call may still be sent now.
    ///
    /// # Errors
    /// [`PermitStale`].
    pub fn check(&self) -> Result<(), PermitStale> {
        if let Some(lost) = self.lock.as_deref().and_then(DisruptiveLock::verdict) {
            return Err(PermitStale::Lost {
                step: self.step.clone(),
                lost,
            });
        }
        let (now, durations) = match &self.lock {
            Some(lock) => (lock.now(), lock.durations()),
            None => (BootClock.now(), &Durations::default()),
        };
        if !protocol::may_send(self.renewed_at, now, durations) {
            return Err(PermitStale::TooLate {
                step: self.step.clone(),
                age: now.saturating_sub(self.renewed_at),
                limit: durations.send_within,
            });
        }
        Ok(())
    }

    /// Checks the permit a final time, immediately before the send, and consumes it.
    ///
    /// # Errors
    /// [`PermitStale`]: the call must not be sent.
    pub fn begin(self) -> Result<Sending<'l>, PermitStale> {
        self.check()?;
        Ok(Sending { lock: self.lock })
    }
}

impl Sending<'_> {
    /// Ends the call, whatever its result, and returns why the lock was lost, if it was. The
    /// outcome is then unknown regardless of the response, and no further step may start.
    #[must_use = "without the lock the call's outcome is unknown, whatever it answered"]
    pub fn finish(self) -> Option<Lost> {
        self.lock.as_deref().and_then(DisruptiveLock::verdict)
    }
}
