//! Checks that an agent leads. A pod that cannot reach the API server can still be Ready.

use ichor_api::names;
use ichor_diagnosis::age::{Clock, seconds_between};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Check, Found, pods, starting, wrong};

/// Seconds after the Lease has expired in which another replica is expected to take over.
const TAKEOVER: i64 = 30;

/// The last renewal of the election Lease, if no agent has taken it over in time.
pub(super) fn vacant_since(found: &Found, clock: Clock) -> Option<Time> {
    let lease = found.evidence.election.as_ref()?.spec.as_ref()?;
    let renewed = Time(lease.renew_time.as_ref()?.0);
    let valid_for = i64::from(lease.lease_duration_seconds.unwrap_or_default());
    (seconds_between(&renewed, clock.now) > valid_for + TAKEOVER).then_some(renewed)
}

/// Reports an agent without a leader. `state` describes its Deployment.
pub(super) fn check(found: &Found, title: &str, state: &str, clock: Clock) -> Option<Check> {
    let message = format!(
        "{state}, but none is the leader: the election Lease was last renewed {}. The pods may be unable to reach the Kubernetes API",
        clock.ago(&vacant_since(found, clock)?)
    );
    Some(if pods::warms_up(found, names::AGENT_APP, clock) {
        starting(title, message)
    } else {
        let logs = "logs -n ichor-system deployment/ichor-agent --tail=20";
        wrong(title, message, found.kubectl(logs))
    })
}
