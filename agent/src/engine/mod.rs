//! The engine, lock handling and probes that all disruptive procedures share.

pub mod intent;
pub mod lock;
pub mod memory;
pub(crate) mod own_pods;
pub mod send;
pub mod view;

use std::time::Duration;

use ichor_rules::reader::ReadError;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// What comes after a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Look again at once.
    Again,
    /// Look again after this long, or when something changes.
    After(Duration),
    /// The object is gone.
    Gone,
}

/// A pass that could not be made.
#[derive(Debug, thiserror::Error)]
pub enum GatherError {
    /// The machine's object is gone.
    #[error("the TalosMachine no longer exists")]
    Gone,
    /// A read failed.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// A pass that broke off. Nothing is assumed of a write whose answer was lost: the next
/// pass reads anew.
#[derive(Debug, thiserror::Error)]
pub enum PassError {
    /// Something could not be read.
    #[error(transparent)]
    Gather(#[from] GatherError),
    /// The API server did not take a write.
    #[error("failed to write to the API server: {0}")]
    Write(#[source] Box<kube::Error>),
    /// The drain could not be made.
    #[error(transparent)]
    Drain(#[from] crate::cluster::drain::DrainError),
    /// A fault in the program.
    #[error("internal error: the reconcile panicked. The previous log line has the location")]
    Panicked,
}

impl From<kube::Error> for PassError {
    fn from(error: kube::Error) -> Self {
        Self::Write(Box::new(error))
    }
}

/// A wall-clock time `after` from now, for people: in whole seconds, which is all that
/// the API server keeps. What is written must read back as it was.
pub fn deadline(after: Duration) -> Time {
    let span = SignedDuration::try_from(after).unwrap_or(SignedDuration::ZERO);
    let at = Timestamp::now().checked_add(span).unwrap_or(Timestamp::MAX);
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// The time that has passed since `time`, on the wall clock.
pub fn elapsed(time: &Time) -> Duration {
    Duration::try_from(Timestamp::now().duration_since(time.0)).unwrap_or_default()
}

/// A duration in whole minutes, rounded up: "1 minute", "5 minutes".
pub(crate) fn minutes(duration: Duration) -> String {
    ichor_rules::text::count(duration.as_secs().div_ceil(60), "minute")
}

/// A new token for a hold on the object with `uid`. An annotation must repeat it to release the hold.
pub(crate) fn hold_token(uid: &str) -> String {
    use sha2::Digest;
    let digest = sha2::Sha256::digest(format!("{uid}{}", Timestamp::now()));
    format!(
        "{:08x}",
        u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
    )
}
