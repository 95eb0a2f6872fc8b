//! The stored results of a cluster's health checks.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::TalosCluster;

/// One evaluation of all health checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthCheckStatus {
    /// The generation of the TalosCluster whose checks were evaluated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When the checks were evaluated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checked_at: Option<Time>,
    /// The checks that did not pass.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<HealthCheckFailure>,
}

/// A health check that did not pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthCheckFailure {
    /// Names the check and the cause.
    pub message: String,
    /// Identifies the check in the `status.recovery` of a TalosMachine.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub digest: String,
    /// Whether the check cannot pass until someone corrects it or the agent's permissions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_correction: bool,
}

impl TalosCluster {
    /// The value of `status.healthChecks`, unless it describes an earlier spec.
    pub fn health_check_status(&self) -> Option<&HealthCheckStatus> {
        let stored = self.status.as_ref()?.health_checks.as_ref();
        stored.filter(|stored| stored.observed_generation == self.metadata.generation)
    }

    /// The health checks that failed at their last evaluation.
    pub fn failed_health_checks(&self) -> &[HealthCheckFailure] {
        self.health_check_status()
            .map_or(&[], |stored| &stored.failures)
    }
}

impl crate::rollout::HealthCheck {
    /// Identifies the check by its content, because its index changes with edits of the list.
    pub fn digest(&self) -> String {
        format!(
            "{:.16x}",
            Sha256::digest(serde_json::json!(self).to_string())
        )
    }
}
