//! The lock protocol, as pure functions of the Lease and this process's clock.
//!
//! The agent and the model checker both use these functions. The model fails without any one of
//! these rules:
//!
//! 1. Every write carries the resourceVersion of the record that was evaluated.
//! 2. A Lease is acquired only when it is free, already ours, handed over or expired. Only its
//!    holder renews or releases it.
//! 3. A Lease has expired once it was observed unchanged for its full duration on the local clock.
//! 4. A call is sent within seconds of a renewal that followed its intent.
//! 5. After a lost response, the write counts only if reading the Lease back confirms it.
//! 6. Every acquisition increments `leaseTransitions`, which together with the UID is the fencing token.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::lease::annotations::{RENEWAL, STEP, STEP_DETAIL, STEP_OPERATION};
use crate::{Durations, HANDED_OVER, Holder, LeaseRecord, LeaseWrite, Operation};

/// A Lease record, and since when this process has observed it unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Observation {
    /// The record last seen.
    pub record: LeaseRecord,
    /// When this record was first observed, on the local clock.
    pub since: Duration,
}

/// Updates the observation with the latest record. Any change restarts the wait for expiry.
#[must_use]
pub fn observe(
    before: Option<Observation>,
    seen: Option<&LeaseRecord>,
    now: Duration,
) -> Option<Observation> {
    let seen = seen?;
    match before {
        Some(before) if before.record == *seen => Some(before),
        _ => Some(Observation {
            record: seen.clone(),
            since: now,
        }),
    }
}

/// How long another holder's `record` must stay unchanged to expire: its own duration, or
/// [`Durations::longest`] if that duration is missing, invalid, zero or longer.
#[must_use]
pub fn waits_for(record: &LeaseRecord, durations: &Durations) -> Duration {
    record
        .duration
        .filter(|duration| !duration.is_zero())
        .map_or(durations.longest, |duration| {
            duration.min(durations.longest)
        })
}

/// Time until the observed record expires; zero if it has expired, `None` if it has no holder.
#[must_use]
pub fn expires_in(
    observation: &Observation,
    now: Duration,
    durations: &Durations,
) -> Option<Duration> {
    observation.record.held_by()?;
    let watched = now.saturating_sub(observation.since);
    Some(waits_for(&observation.record, durations).saturating_sub(watched))
}

/// What an operation that wants the lock may do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Decision {
    /// The Lease does not exist: create it.
    Create,
    /// Overwrite this record.
    Take(Basis),
    /// The lock has another holder: write nothing.
    Held {
        /// The Lease's `holderIdentity`.
        holder: String,
        /// The operation that `holder` names; `None` if it is not an Ichor operation.
        operation: Option<Operation>,
        /// Time until the Lease expires if it stays unchanged.
        expires_in: Duration,
    },
}

/// Why a record may be overwritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Basis {
    /// The Lease has no holder.
    Free,
    /// This operation held the Lease in this pod, before a container restart or a dropped guard.
    Resumed,
    /// This operation held the Lease, and its agent handed it over to the next leader.
    HandedOver,
    /// This process observed the Lease unchanged for its full duration.
    Expired,
}

/// Decides whether `me` may acquire the freshly read `record`, given the earlier observation.
///
/// The write ([`acquisition`]) must carry that record's resourceVersion.
#[must_use]
pub fn decide(
    record: Option<&LeaseRecord>,
    me: &Holder,
    observation: Option<&Observation>,
    now: Duration,
    durations: &Durations,
) -> Decision {
    let Some(record) = record else {
        return Decision::Create;
    };
    let Some(holder) = record.held_by() else {
        return Decision::Take(Basis::Free);
    };
    if holder == me.to_string() {
        return Decision::Take(Basis::Resumed);
    }
    if holder == me.handed_over().to_string() {
        return Decision::Take(Basis::HandedOver);
    }
    // An observation of a different record does not count toward this record's expiry.
    let expires_in = observation
        .filter(|observation| observation.record == *record)
        .and_then(|observation| expires_in(observation, now, durations))
        .unwrap_or_else(|| waits_for(record, durations));
    if expires_in.is_zero() {
        return Decision::Take(Basis::Expired);
    }
    Decision::Held {
        holder: holder.to_owned(),
        operation: Holder::parse(holder, &me.operation.namespace).map(|holder| holder.operation),
        expires_in,
    }
}

/// The write that makes `me` the holder of a new Lease or of the evaluated `record`.
///
/// Preserves a step that another operation left on the Lease: until it is reported, it is the only
/// record of an abandoned removal.
#[must_use]
pub fn acquisition(
    record: Option<&LeaseRecord>,
    me: &Holder,
    nonce: &str,
    durations: &Durations,
) -> LeaseWrite {
    LeaseWrite {
        holder: Some(me.to_string()),
        duration_seconds: whole_seconds(durations.lease),
        transitions: record.map_or(0, |record| next_transition(record.transitions)),
        acquired: true,
        annotations: stamp(nonce),
    }
}

/// One hold of the lock, starting at its acquisition. The UID and transitions are unique to the
/// hold, so a holder cannot mistake another hold, even its own earlier one, for the current one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Tenure {
    /// The Lease's UID.
    pub uid: String,
    /// The Lease's `leaseTransitions` after the acquisition.
    pub transitions: i64,
    /// The holder.
    pub holder: Holder,
}

impl Tenure {
    /// The hold recorded in `stored`, the response to an [`acquisition`]; `None` if `me` is not the
    /// stored holder.
    #[must_use]
    pub fn begun(stored: &LeaseRecord, me: &Holder) -> Option<Self> {
        (stored.held_by() == Some(me.to_string().as_str())).then(|| Self {
            uid: stored.uid.clone(),
            transitions: stored.transitions,
            holder: me.clone(),
        })
    }
}

/// Why a lock is no longer held. A loss is final: the lock must be acquired again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Lost {
    /// The Lease was deleted.
    #[error("the lock's Lease was deleted")]
    Deleted,
    /// The Lease has a different UID.
    #[error("the lock's Lease was deleted and recreated")]
    Replaced,
    /// The Lease has no holder.
    #[error("another client cleared the Lease's holderIdentity")]
    Cleared,
    /// The Lease has a different holder.
    #[error("the lock's Lease is now held by {holder:?}")]
    Taken {
        /// The Lease's `holderIdentity`.
        holder: String,
    },
    /// The Lease names this holder, but from a different acquisition.
    #[error("the lock's Lease was acquired again (leaseTransitions is {found}, was {ours})")]
    AcquiredAgain {
        /// The `leaseTransitions` of this hold.
        ours: i64,
        /// The `leaseTransitions` in the Lease.
        found: i64,
    },
    /// No renewal succeeded in time, because the API server did not respond or this process was
    /// frozen. Another holder may have acquired the Lease unnoticed.
    #[error("the lock's Lease could not be renewed for {silent:?} (limit {limit:?})")]
    NotRenewed {
        /// Time since the last renewal was sent, on the local clock.
        silent: Duration,
        /// How long a hold stays valid without a renewal.
        limit: Duration,
    },
}

/// Checks that `record`, whose resourceVersion the next write carries, belongs to this hold.
///
/// Compare-and-swap alone is not enough: after a takeover, the old holder would read the new
/// version and overwrite the new holder with its renewal.
///
/// # Errors
/// [`Lost`], describing how the record differs.
pub fn still_held(record: Option<&LeaseRecord>, tenure: &Tenure) -> Result<(), Lost> {
    let record = record.ok_or(Lost::Deleted)?;
    if record.uid != tenure.uid {
        return Err(Lost::Replaced);
    }
    match record.held_by() {
        None => Err(Lost::Cleared),
        Some(holder) if holder != tenure.holder.to_string() => Err(Lost::Taken {
            holder: holder.to_owned(),
        }),
        Some(_) if record.transitions != tenure.transitions => Err(Lost::AcquiredAgain {
            ours: tenure.transitions,
            found: record.transitions,
        }),
        Some(_) => Ok(()),
    }
}

/// Checks that a hold whose last successful renewal was *sent* at `renewed_at` is still valid.
///
/// Other processes start waiting when they observe that renewal, which cannot be before it was
/// sent, and wait its full duration. The margin covers clocks that run at different rates.
///
/// # Errors
/// [`Lost::NotRenewed`].
pub fn in_force(renewed_at: Duration, now: Duration, durations: &Durations) -> Result<(), Lost> {
    let silent = now.saturating_sub(renewed_at);
    let limit = durations.believed();
    if silent < limit {
        return Ok(());
    }
    Err(Lost::NotRenewed { silent, limit })
}

/// An irreversible step as a renewal writes it to the Lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StepNote {
    /// The call: `LeaveEtcd`, `Reset`, …
    pub step: String,
    /// Details; each key is written as `ichor.maesh.dev/step-<key>`.
    pub details: BTreeMap<String, String>,
}

/// The write that renews a hold on `record` and records `step`. [`still_held`] must have succeeded
/// for `record`.
#[must_use]
pub fn renewal(
    record: &LeaseRecord,
    tenure: &Tenure,
    nonce: &str,
    step: Option<&StepNote>,
    durations: &Durations,
) -> LeaseWrite {
    let mut annotations = BTreeMap::new();
    if let Some(note) = step {
        annotations = step_annotations(record)
            .map(|key| (key.clone(), None))
            .collect();
        for (key, value) in &note.details {
            annotations.insert(format!("{STEP_DETAIL}{key}"), Some(value.clone()));
        }
        annotations.insert(STEP.to_owned(), Some(note.step.clone()));
        annotations.insert(
            STEP_OPERATION.to_owned(),
            Some(tenure.holder.operation.to_string()),
        );
    }
    annotations.extend(stamp(nonce));
    LeaseWrite {
        holder: Some(tenure.holder.to_string()),
        duration_seconds: whole_seconds(durations.lease),
        transitions: unchanged(record),
        acquired: false,
        annotations,
    }
}

/// The write that releases a hold. [`still_held`] must have succeeded for `record`.
///
/// Removes the operation's own step, but preserves another operation's (see [`acquisition`]).
#[must_use]
pub fn release(
    record: &LeaseRecord,
    tenure: &Tenure,
    nonce: &str,
    durations: &Durations,
) -> LeaseWrite {
    clearing(record, &tenure.holder.operation, nonce, durations)
}

/// The write that hands a hold over to the next leader, preserving its step. [`still_held`] must
/// have succeeded for `record`.
#[must_use]
pub fn hand_over(
    record: &LeaseRecord,
    tenure: &Tenure,
    nonce: &str,
    durations: &Durations,
) -> LeaseWrite {
    LeaseWrite {
        holder: Some(tenure.holder.handed_over().to_string()),
        ..renewal(record, tenure, nonce, None, durations)
    }
}

/// The write that hands over a hold which the pod `instance` has left on `record`, if it has.
///
/// Only that pod may send the write, and only while it holds no lock: a pod runs one process at a
/// time, so nothing renews or uses the hold. A call in flight keeps its intent and its step.
#[must_use]
pub fn hand_over_leftover(
    record: &LeaseRecord,
    instance: &str,
    nonce: &str,
    durations: &Durations,
) -> Option<LeaseWrite> {
    // The identity does not include the namespace.
    let holder =
        Holder::parse(record.held_by()?, "").filter(|holder| holder.instance == instance)?;
    Some(hand_over(
        record,
        &Tenure::begun(record, &holder)?,
        nonce,
        durations,
    ))
}

/// The write that removes the holder `operation` and its step from `record`.
#[must_use]
pub fn clearing(
    record: &LeaseRecord,
    operation: &Operation,
    nonce: &str,
    durations: &Durations,
) -> LeaseWrite {
    let own = record.step_of(operation).is_some();
    let mut annotations: BTreeMap<_, _> = step_annotations(record)
        .filter(|_| own)
        .map(|key| (key.clone(), None))
        .collect();
    annotations.extend(stamp(nonce));
    LeaseWrite {
        holder: None,
        duration_seconds: whole_seconds(durations.lease),
        transitions: unchanged(record),
        acquired: false,
        annotations,
    }
}

/// Whether the Lease, read back after a lost response, shows that `write` was applied: it has the
/// written holder and the write's unique nonce.
#[must_use]
pub fn applied(record: Option<&LeaseRecord>, write: &LeaseWrite) -> bool {
    record.is_some_and(|record| {
        let nonce = write.annotations.get(RENEWAL).and_then(Option::as_deref);
        record.held_by() == write.holder.as_deref()
            && record.transitions == i64::from(write.transitions)
            && nonce.is_some()
            && record.annotations.get(RENEWAL).map(String::as_str) == nonce
    })
}

/// Whether a renewal at `now` is within the time limit of an intent written at `intent`.
#[must_use]
pub fn intent_in_time(intent: Duration, now: Duration, durations: &Durations) -> bool {
    now.saturating_sub(intent) <= durations.intent_to_renew
}

/// Whether a call may still be sent at `now` under a renewal that was sent at `renewed_at`.
#[must_use]
pub fn may_send(renewed_at: Duration, now: Duration, durations: &Durations) -> bool {
    now.saturating_sub(renewed_at) <= durations.send_within
}

/// Whether a Lease whose holder's object was deleted may be cleared before it expires.
///
/// Not while another live instance holds it with a recorded step: the intent of an in-flight call
/// was deleted with the object, so only the end of the renewals shows that the call has ended.
#[must_use]
pub fn may_clear(
    record: &LeaseRecord,
    holder: &Holder,
    instance: &str,
    observation: Option<&Observation>,
    now: Duration,
    durations: &Durations,
) -> bool {
    holder.instance == instance
        || holder.instance == HANDED_OVER
        || record.step_of(&holder.operation).is_none()
        || observation
            .filter(|observation| observation.record == *record)
            .and_then(|observation| expires_in(observation, now, durations))
            .is_some_and(|left| left.is_zero())
}

fn stamp(nonce: &str) -> BTreeMap<String, Option<String>> {
    BTreeMap::from([(RENEWAL.to_owned(), Some(nonce.to_owned()))])
}

fn step_annotations(record: &LeaseRecord) -> impl Iterator<Item = &String> {
    record
        .annotations
        .keys()
        .filter(|key| *key == STEP || key.starts_with(STEP_DETAIL))
}

/// Kubernetes requires a positive number of seconds. Rounding up only makes others wait longer.
fn whole_seconds(duration: Duration) -> i32 {
    let up = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
    i32::try_from(up).unwrap_or(i32::MAX).max(1)
}

/// Increments `leaseTransitions`, wrapping to 0. Only a manual edit produces an invalid value.
fn next_transition(transitions: i64) -> i32 {
    i32::try_from(transitions)
        .ok()
        .filter(|transitions| *transitions >= 0)
        .and_then(|transitions| transitions.checked_add(1))
        .unwrap_or(0)
}

fn unchanged(record: &LeaseRecord) -> i32 {
    i32::try_from(record.transitions).unwrap_or(0)
}
