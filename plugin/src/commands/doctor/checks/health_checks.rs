//! Reports rollout health checks that fail, that match no object, or whose objects the agent cannot list.

use ichor_api::names;
use ichor_api::rollout::HealthCheck;
use ichor_diagnosis::age::Clock;
use ichor_text::shell::Command;

use super::{Check, Found, State, check, passed, title_of, wrong};

/// Whether the agent may list the objects of a health check.
#[derive(Debug)]
pub enum Access {
    Allowed(Matches),
    /// The check selects Secrets, which admission refuses.
    Secret,
    /// It lacks permission for this resource, written as `plural.group`.
    Denied(String),
    /// The API server does not serve the kind.
    NotServed,
    /// Discovery or the access review failed with this message.
    Unknown(String),
}

/// Whether a health check selects any object.
#[derive(Debug)]
pub enum Matches {
    Found,
    Empty,
    /// It selects none, because its namespace does not exist.
    NoNamespace,
    /// The user's request for the objects failed with this message.
    Unknown(String),
}

impl Matches {
    fn result(&self, allow_empty: bool) -> (State, String) {
        let (state, message) = match (self, allow_empty) {
            (Self::Found, _) | (Self::Unknown(_), true) => {
                (State::Ok, "the agent can list the objects")
            }
            (Self::Empty, true) => (State::Ok, "no object matches, which allowEmpty permits"),
            (Self::NoNamespace, true) => (
                State::Warning,
                "the check always passes, because its namespace does not exist",
            ),
            (Self::Empty, false) => (
                State::Wrong,
                "rollouts are blocked, because no object matches. Correct the check, or set allowEmpty: true if it should pass without objects",
            ),
            (Self::NoNamespace, false) => (
                State::Wrong,
                "rollouts are blocked, because its namespace does not exist. Correct or remove the check",
            ),
            (Self::Unknown(cause), false) => {
                let message = format!(
                    "the agent can list the objects, but whether any match is unknown: {cause}"
                );
                return (State::Warning, message);
            }
        };
        (state, message.to_owned())
    }
}

pub(super) fn report(found: &Found, health: &HealthCheck, access: &Access) -> Check {
    let name = format!("health check {health}");
    match access {
        // Never suggest a role that reads every Secret, even if admission was bypassed.
        Access::Secret => check(
            name,
            State::Wrong,
            "a health check cannot read Secrets. Remove it from spec.rollout.healthChecks",
        ),
        Access::Allowed(matches) => {
            let (state, message) = matches.result(health.allow_empty);
            check(name, state, message)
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
            check(name, State::Wrong, message)
                .with_commands([create, label].map(|c| found.command(c)))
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
        let (name, ago) = (
            title_of("health checks of", &cluster.metadata),
            clock.ago(at),
        );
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
