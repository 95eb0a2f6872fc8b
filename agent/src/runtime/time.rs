//! Wall-clock times for status fields and messages. Safety timers use the monotonic clock.

use std::time::Duration;

pub use ichor_clock::now;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The time `after` from now, in whole seconds, so that it reads back unchanged from the API server.
pub fn deadline(after: Duration) -> Time {
    let span = SignedDuration::try_from(after).unwrap_or(SignedDuration::ZERO);
    let at = now().checked_add(span).unwrap_or(Timestamp::MAX);
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// The current time, as the API server stores it.
pub(crate) fn stamp() -> Time {
    deadline(Duration::ZERO)
}

/// The time that has passed since `time`, on the wall clock.
pub fn elapsed(time: &Time) -> Duration {
    Duration::try_from(now().duration_since(time.0)).unwrap_or_default()
}

/// A duration in whole minutes, rounded up: "1 minute", "5 minutes".
pub(crate) fn minutes(duration: Duration) -> String {
    ichor_text::count(duration.as_secs().div_ceil(60), "minute")
}

/// A new token for a hold on the object with `uid`. An annotation must repeat it to release the hold.
pub(crate) fn hold_token(uid: &str) -> String {
    use sha2::Digest;
    let digest = sha2::Sha256::digest(format!("{uid}{}", now()));
    format!("{digest:.8x}")
}
