//! Checks that an agent leads. A pod that cannot reach the API server can still be Ready.

use ichor_api::names;
use ichor_diagnosis::age::Clock;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Check, Found, pods, starting, wrong};

/// The last renewal of the election Lease, if no agent has taken it over in time.
pub(super) fn vacant_since(found: &Found, clock: Clock) -> Option<Time> {
    ichor_diagnosis::election::vacant_since(found.evidence.election.as_ref()?, clock)
}

/// Reports an agent without a leader. `state` describes its Deployment.
pub(super) fn check(found: &Found, title: &str, state: &str, clock: Clock) -> Option<Check> {
    let cause = if found.evidence.is_etcd_full {
        "etcd rejects the agent's writes, because its database is full"
    } else {
        "The pods may be unable to reach the Kubernetes API, or etcd may reject writes"
    };
    let message = format!(
        "{state}, but none is the leader: the election Lease was last renewed {}. {cause}",
        clock.ago(&vacant_since(found, clock)?)
    );
    Some(
        if !found.evidence.is_etcd_full && pods::warms_up(found, names::AGENT_APP, clock) {
            starting(title, message)
        } else {
            let logs = "logs -n ichor-system deployment/ichor-agent --tail=20";
            wrong(title, message, found.kubectl(logs))
        },
    )
}
