//! Reports rollout health checks whose objects the agent cannot list.

use ichor_api::names;
use ichor_api::rollout::HealthCheck;
use ichor_text::shell::Command;

use super::{Check, Found, State, check, wrong};

/// Whether the agent may list the objects of a health check.
#[derive(Debug)]
pub enum Access {
    /// It may.
    Allowed,
    /// It lacks permission for this resource, written as `plural.group`.
    Denied(String),
    /// The API server does not serve the kind.
    NotServed,
    /// Discovery or the access review failed with this message.
    Unknown(String),
}

pub(super) fn report(found: &Found, health: &HealthCheck, access: &Access) -> Check {
    let name = format!("health check {health}");
    match access {
        // Never suggest a role that reads every Secret, even if admission was bypassed.
        _ if health.kind == "Secret" && health.group_version().0.is_empty() => check(
            name,
            State::Wrong,
            "a health check cannot read Secrets. Remove it from spec.rollout.healthChecks",
        ),
        Access::Allowed => check(name, State::Ok, "the agent can list the objects"),
        Access::Unknown(cause) => check(name, State::Unknown, cause),
        Access::NotServed => wrong(
            name,
            format!(
                "rollouts are blocked, because {} has no kind {}. To list the kinds:",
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
            Check {
                commands: vec![found.command(create), found.command(label)],
                ..check(name, State::Wrong, message)
            }
        }
    }
}
