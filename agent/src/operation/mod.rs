//! What every disruptive operation shares.

pub mod engine;
pub mod facts;
pub mod intent;
pub mod lock;
pub mod memory;
pub(crate) mod own_pods;
pub(crate) mod peers;
pub mod probe;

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
    #[error("the TalosMachine is gone")]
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
    Drain(#[from] crate::drain::DrainError),
    /// A fault in the program.
    #[error("the agent has a fault: this pass panicked, and the line before says where")]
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
