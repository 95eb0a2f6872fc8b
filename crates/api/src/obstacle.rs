//! The cause of a wait, which outlasts closed windows, retries and restarts of the agent.

use ichor_text::shell::Command;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::find_condition;
use crate::conditions::PROGRESSING;
use crate::names::{IGNORE_STORAGE, SKIP_STORAGE_WAIT};
use crate::reason::Reason;
use crate::{TalosCluster, TalosMachine, TalosOperation};

/// A check that blocks work, and that the agent has not seen pass since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Obstacle {
    /// A stable CamelCase identifier for the cause, such as `HealthCheckFailed`.
    pub reason: String,
    /// A description of the cause.
    pub message: String,
    /// When this reason started blocking the work.
    pub since: Time,
    /// The claims, CephClusters or DiskPools that cause a wait for storage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<String>,
    /// The unavailable workers that cause the reason `MaxUnavailable`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<String>,
}

impl Obstacle {
    /// The obstacle at `now`. It keeps the start of an `earlier` one with the same reason.
    pub fn after(earlier: Option<&Self>, reason: Reason, message: &str, now: Time) -> Self {
        let same = earlier.filter(|earlier| earlier.reason == reason.as_str());
        Self {
            reason: reason.to_string(),
            message: crate::common::one_line(message, 2048),
            since: same.map_or(now, |earlier| earlier.since.clone()),
            objects: Vec::new(),
            machines: Vec::new(),
        }
    }
}

/// The narrowest command that ends a wait for the storage `objects`, without a namespace.
pub fn storage_waiver(
    cluster: &TalosCluster,
    operation: Option<&TalosOperation>,
    objects: &[String],
) -> Command {
    let (resource, name, ignored) = match operation {
        Some(operation) => (
            "top",
            operation.name_any(),
            operation.annotation(IGNORE_STORAGE),
        ),
        None => (
            "tcl",
            cluster.name_any(),
            cluster.annotation(IGNORE_STORAGE),
        ),
    };
    let annotate = Command::new("kubectl annotate").object(resource, name);
    if objects.is_empty() {
        annotate.arg(format_args!("{SKIP_STORAGE_WAIT}=true"))
    } else {
        let all: Vec<_> = ignored
            .into_iter()
            .chain(objects.iter().map(String::as_str))
            .collect();
        annotate
            .arg(format_args!("{IGNORE_STORAGE}={}", all.join(",")))
            .words("--overwrite")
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
