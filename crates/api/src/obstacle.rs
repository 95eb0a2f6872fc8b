//! Why work waits, in the one shape that objects store, plans report and the history keeps.

use derive_more::Display;
use ichor_text::shell::Command;
use itertools::Itertools as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::find_condition;
use crate::conditions::PROGRESSING;
use crate::names::{IGNORE_STORAGE, SKIP_STORAGE_WAIT};
use crate::reason::Reason;
use crate::{TalosCluster, TalosMachine, TalosOperation};

/// Why work cannot continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Display)]
#[display("{message}")]
pub struct Obstacle {
    /// A stable CamelCase identifier for the cause, such as `HealthCheckFailed`.
    #[serde(skip_serializing_if = "Reason::is_unset")]
    #[schemars(with = "String")]
    pub reason: Reason,
    /// The machine at which the work stops, if it stops at only one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub machine: String,
    /// A description of the cause. A history omits a description that could quote a patch.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When this reason started blocking the work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The claims, CephClusters or DiskPools that cause a wait for storage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<String>,
    /// The other machines that the work waits for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<String>,
}

impl Obstacle {
    /// `message` must have no countdown, so that waiting causes no status writes.
    pub fn new(reason: impl Into<Reason>, message: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            message: message.into(),
            ..Self::default()
        }
    }

    /// A check before a Kubernetes upgrade failed, or could not be made.
    pub fn preflight(cause: impl std::fmt::Display) -> Self {
        Self::new(Reason::PreflightFailed, cause.to_string())
    }

    /// Names the machine at which the work stops.
    #[must_use]
    pub fn on(mut self, machine: &str) -> Self {
        machine.clone_into(&mut self.machine);
        self
    }

    /// The record of this wait, if a user chose it or it needs a person when it lasts. The record
    /// keeps the start of an `earlier` one with the same reason.
    pub fn record(&self, earlier: Option<&Self>, now: Time) -> Option<Box<Self>> {
        let same = earlier.filter(|earlier| earlier.reason == self.reason);
        (self.is_schedule() || self.reason.is_obstacle()).then(|| {
            Box::new(Self {
                message: crate::common::one_line(&self.message, 2048),
                since: same.and_then(|same| same.since.clone()).or(Some(now)),
                ..self.clone()
            })
        })
    }

    /// Whether a pause or a closed maintenance window is the cause.
    pub fn is_schedule(&self) -> bool {
        matches!(self.reason, Reason::WindowClosed | Reason::RolloutPaused)
    }
}

impl std::error::Error for Obstacle {}

/// The narrowest command that ends a wait for the storage `objects`, without a namespace.
pub fn storage_waiver(
    cluster: &TalosCluster,
    operation: Option<&TalosOperation>,
    objects: &[String],
) -> Command {
    let (resource, name, annotations) = match operation {
        Some(operation) => ("top", operation.name_any(), operation.annotations()),
        None => ("tcl", cluster.name_any(), cluster.annotations()),
    };
    let annotate = Command::new("kubectl annotate").object(resource, name);
    if objects.is_empty() {
        annotate.arg(format_args!("{SKIP_STORAGE_WAIT}=true"))
    } else {
        let ignored = annotations.get(IGNORE_STORAGE).into_iter();
        let all = ignored.chain(objects).join(",");
        annotate
            .arg(format_args!("{IGNORE_STORAGE}={all}"))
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
        let reported = find_condition(&status.conditions, PROGRESSING)?.reason;
        self.obstacle().filter(|obstacle| {
            obstacle.reason == reported
                || matches!(
                    reported,
                    Reason::WindowClosed
                        | Reason::BackingUp
                        | Reason::PullingInstaller
                        | Reason::Pending
                        | Reason::Running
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
