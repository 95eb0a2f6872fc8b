//! The cause of a wait, which outlasts closed windows, retries and restarts of the agent.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::find_condition;
use crate::conditions::PROGRESSING;
use crate::reason::Reason;
use crate::{TalosMachine, TalosOperation};

/// A check that blocks work, and that the agent has not seen pass since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Obstacle {
    /// A stable CamelCase identifier for the cause, such as `HealthCheckFailed`.
    pub reason: String,
    /// A description of the cause.
    pub message: String,
    /// When this reason started blocking the work.
    pub since: Time,
}

impl Obstacle {
    /// The obstacle at `now`. It keeps the start of an `earlier` one with the same reason.
    pub fn after(earlier: Option<&Self>, reason: Reason, message: &str, now: Time) -> Self {
        let same = earlier.filter(|earlier| earlier.reason == reason.as_str());
        Self {
            reason: reason.to_string(),
            message: crate::common::one_line(message, 2048),
            since: same.map_or(now, |earlier| earlier.since.clone()),
        }
    }
}

impl TalosOperation {
    /// The value of `status.obstacle`.
    pub fn obstacle(&self) -> Option<&Obstacle> {
        self.status.as_ref()?.obstacle.as_deref()
    }

    /// The obstacle, if `Progressing` reports that obstacle, a closed window or a retry.
    pub fn current_obstacle(&self) -> Option<&Obstacle> {
        let status = self
            .status
            .as_ref()
            .filter(|status| status.hold.is_none())?;
        let reported = &find_condition(&status.conditions, PROGRESSING)?.reason;
        self.obstacle().filter(|obstacle| {
            obstacle.reason == *reported
                || matches!(
                    Reason::parse(reported),
                    Some(
                        Reason::WindowClosed
                            | Reason::BackingUp
                            | Reason::PullingInstaller
                            | Reason::Pending
                            | Reason::Running
                    )
                )
        })
    }
}

impl TalosMachine {
    /// The value of `status.configurationObstacle`.
    pub fn configuration_obstacle(&self) -> Option<&Obstacle> {
        self.status.as_ref()?.configuration_obstacle.as_deref()
    }
}
