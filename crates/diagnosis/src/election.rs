//! Tells from the election Lease that no agent is at work, sooner than the age of a status can.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::age::{Clock, seconds_between};

/// Seconds after the Lease has expired in which another replica is expected to take over.
pub(crate) const TAKEOVER: i64 = 15;

/// The last renewal of the Lease, if no agent has taken it over in time.
pub fn vacant_since(lease: &Lease, clock: Clock) -> Option<Time> {
    let spec = lease.spec.as_ref()?;
    let renewed = Time(spec.renew_time.as_ref()?.0);
    let valid_for = i64::from(spec.lease_duration_seconds.unwrap_or_default());
    (seconds_between(&renewed, clock.now) > valid_for + TAKEOVER).then_some(renewed)
}
