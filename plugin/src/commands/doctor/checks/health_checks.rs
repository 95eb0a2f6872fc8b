//! Reports rollout health checks that fail, that match no object, or whose objects the agent cannot list.
//!
//! For the agent's own cluster, the objects are listed with the user's permissions, which also finds a check that
//! combines `allowEmpty` with a missing namespace.

use ichor_api::names;
use ichor_api::rollout::HealthCheck;
use ichor_diagnosis::age::Clock;
use ichor_text::shell::Command;

use super::{Check, Found, State, check, passed, title_of, warning, wrong};

/// Whether the agent may list the objects of a health check, and whether any exist.
#[derive(Debug)]
pub enum Access {
    /// The check selects at least one object.
    Matches,
    Empty,
    /// The check selects no object, because its namespace does not exist.
    NoNamespace,
    /// The agent may list the objects, but the user's request for them failed with this message.
    Unlisted(String),
    /// The check selects Secrets, which admission refuses.
    Secret,
    /// It lacks permission for this resource, written as `plural.group`.
    Denied(String),
    /// The API server does not serve the kind.
    NotServed,
    /// Discovery or the access review failed with this message.
    Unknown(String),
}

pub(super) fn report(found: &Found, health: &HealthCheck, access: &Access) -> Check {
    let name = format!("health check {health}");
    let failed = |message: &str| check(&name, State::Wrong, message);
    match access {
        Access::Unlisted(cause) if !health.allow_empty => warning(
            name,
            format!("the agent can list the objects, but whether any match is unknown: {cause}"),
        ),
        Access::Matches | Access::Unlisted(_) => passed(name, "the agent can list the objects"),
        Access::Empty if health.allow_empty => {
            passed(name, "no object matches, which allowEmpty permits")
        }
        Access::Empty => failed(
            "rollouts are blocked, because no object matches. Correct the check, or set allowEmpty: true if it should pass without objects",
        ),
        Access::NoNamespace if health.allow_empty => warning(
            name,
            "the check always passes, because its namespace does not exist",
        ),
        Access::NoNamespace => failed(
            "rollouts are blocked, because its namespace does not exist. Correct or remove the check",
        ),
        // Never suggest a role that reads every Secret, even if admission was bypassed.
        Access::Secret => {
            failed("a health check cannot read Secrets. Remove it from spec.rollout.healthChecks")
        }
        Access::Unknown(cause) => check(name, State::Unknown, cause),
        Access::NotServed => wrong(
            name,
            format!(
                "rollouts are blocked, because {} has no kind {} in this cluster. Install its CRD, or correct or remove the check. To list the kinds:",
                health.api_version, health.kind
            ),
            found.kubectl("api-resources"),
        ),
        Access::Denied(resource) => {
            let role = format!("ichor-health-{resource}");
            let create = Command::new("kubectl create clusterrole")
                .arg(&role)
                .words("--verb=list")
                .arg(format_args!("--resource={resource}"));
            let label = Command::new("kubectl label clusterrole")
                .arg(&role)
                .arg(format_args!("{}=true", names::AGGREGATE_TO_HEALTH_CHECKS));
            let message = format!(
                "rollouts are blocked, because the agent cannot list {resource}. To allow that in all namespaces:"
            );
            failed(&message).with_commands([create, label].map(|c| found.command(c)))
        }
    }
}

/// The results that the agent has stored.
pub(super) fn results(found: &Found, clock: Clock) -> Vec<Check> {
    let mut checks = Vec::new();
    for cluster in found.clusters() {
        let status = cluster.health_check_status();
        let Some(at) = status.and_then(|status| status.checked_at.as_ref()) else {
            continue;
        };
        let name = title_of("health checks of", &cluster.metadata);
        let ago = clock.ago(at);
        if cluster.failed_health_checks().is_empty() {
            checks.push(passed(&name, format!("all passed {ago}")));
        }
        for failure in cluster.failed_health_checks() {
            let state = if failure.needs_correction {
                State::Wrong
            } else {
                State::Warning
            };
            let message = format!("as of {ago}, rollouts wait for {}", failure.message);
            checks.push(check(&name, state, message));
        }
    }
    checks
}
