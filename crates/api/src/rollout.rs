//! Settings for rollouts: when the next machine may start, how many at a time, and in which order.

use std::cmp::Ordering;
use std::fmt;
use std::sync::LazyLock;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use k8s_openapi::jiff::SignedDuration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::TalosCluster;

/// Controls when a rollout starts its next machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutSpec {
    /// Stops the agent from starting automatic work that drains or restarts something. Reboots that a user requests, and repairs, are not affected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// How long to wait after a machine is healthy before another takes its place, such as `90s` or `1h30m`. Defaults to `0s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        with = "String",
        length(min = 2, max = 24),
        regex(pattern = r"^([0-9]{1,5}h)?([0-9]{1,5}m)?([0-9]{1,6}s)?([0-9]{1,6}ms)?$")
    )]
    pub delay: Option<String>,
    /// Allows automatic reboots of the only control plane or the last worker, and upgrades of the only API server. Only a GitOps service account or a user with the RBAC verb `override` can enable it. A Node under pressure does not count as another worker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_downtime: bool,
    /// Moves a layer 2 virtual IP to another control plane before an upgrade or a patch restarts the API server of its holder. Defaults to true.
    #[serde(
        default,
        rename = "moveVirtualIP",
        skip_serializing_if = "Option::is_none"
    )]
    pub move_virtual_ip: Option<bool>,
    /// The periods in which the agent may start automatic work that drains or restarts something. Defaults to any time. While all windows are closed, `kubectl ichor why` and the alerts still report a check that would block the work.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub windows: Vec<MaintenanceWindow>,
    /// Checks that must all pass before each machine starts. The agent also evaluates them after each edit of the TalosCluster, and every 30 seconds while one fails or work is pending. For another cluster than the agent's, the user in the kubeconfig needs `list` on the objects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub health_checks: Vec<HealthCheck>,
}

impl RolloutSpec {
    /// The value of `delay`. The schema accepts only valid durations.
    pub fn delay(&self) -> Duration {
        let delay = self.delay.as_deref().and_then(|text| text.parse().ok());
        delay.map_or(Duration::ZERO, SignedDuration::unsigned_abs)
    }
}

/// A recurring period for automatic work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceWindow {
    /// When the window opens, in the syntax of a CronJob, such as `0 2 * * SUN` or `@weekly`. If both day fields are restricted, either must match, or both if one starts with `*` or `?`. An open step in the day of the week, such as `1/2`, runs up to 7 (Sunday). A date that never occurs is refused.
    #[schemars(length(min = 1, max = 128))]
    pub schedule: String,
    /// How long the window stays open, such as `4h` or `1h30m`. At least one minute.
    #[schemars(length(min = 1, max = 24))]
    pub duration: String,
    /// The IANA time zone of the schedule, such as `Europe/Berlin`. Defaults to `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 64))]
    pub time_zone: Option<String>,
}

/// A condition on objects in the managed cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthCheck {
    /// The API version of the objects, such as `apps/v1`.
    #[schemars(length(min = 1, max = 317))]
    pub api_version: String,
    /// The kind of the objects. Secrets are not allowed.
    #[schemars(length(min = 1, max = 63))]
    pub kind: String,
    /// The namespace of the objects. Defaults to all namespaces. Ignored for a cluster-scoped kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 63))]
    pub namespace: Option<String>,
    /// Selects only objects with this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 253))]
    pub name: Option<String>,
    /// Selects only objects that match this label selector, in kubectl syntax.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 1024))]
    pub selector: Option<String>,
    /// A CEL expression that must be true for every selected object. Its variables are `metadata`, `spec`, `status`, `data`, and `object` for the whole object. It can use the macros `has`, `all`, `exists`, `exists_one`, `filter` and `map`, the functions `size`, `contains`, `startsWith` and `endsWith`, type conversions and optional values. The limits are 32 levels of nesting, about 100,000 processed values for each object, and 10 seconds for the check.
    #[schemars(length(min = 1, max = 1024))]
    pub expression: String,
    /// Lets the check pass if no object is selected, as in "no backup is running". A misspelled namespace, name or selector then also passes. An unknown kind or a missing permission still fails the check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_empty: bool,
}

impl HealthCheck {
    /// The API group, which is empty for the core group, and the version.
    pub fn group_version(&self) -> (&str, &str) {
        self.api_version
            .split_once('/')
            .unwrap_or(("", &self.api_version))
    }
}

/// Names the selected objects, such as `CephCluster rook-ceph/main`.
impl fmt::Display for HealthCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)?;
        match (&self.namespace, &self.name) {
            (Some(namespace), Some(name)) => write!(f, " {namespace}/{name}")?,
            (Some(namespace), None) => write!(f, " in namespace {namespace}")?,
            (None, Some(name)) => write!(f, " {name}")?,
            (None, None) => {}
        }
        match &self.selector {
            Some(selector) => write!(f, " with labels {selector}"),
            None => Ok(()),
        }
    }
}

/// A controller that had Ready pods on a machine before its drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EvictedWorkload {
    /// The namespace of the pods.
    pub namespace: String,
    /// The kind of the pods' controller.
    pub kind: String,
    /// The name of the pods' controller.
    pub name: String,
    /// The number of its pods that were Ready, on all Nodes, before the drain.
    pub ready: i32,
}

/// A DaemonSet that had a Ready pod on a machine before its reboot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AwaitedDaemonSet {
    /// The namespace of the DaemonSet.
    pub namespace: String,
    /// The name of the DaemonSet.
    pub name: String,
    /// The pod's `controller-revision-hash` label.
    pub revision: String,
    /// A digest of the pod's containers. A pod with the same digest has not restarted since the reboot.
    pub containers: String,
}

impl TalosCluster {
    /// The value of `spec.rollout`, or its defaults.
    pub fn rollout(&self) -> &RolloutSpec {
        static DEFAULT: LazyLock<RolloutSpec> = LazyLock::new(RolloutSpec::default);
        self.spec.rollout.as_ref().unwrap_or(&DEFAULT)
    }

    /// The value of `spec.rollout.moveVirtualIP`, or its default.
    pub fn moves_virtual_ip(&self) -> bool {
        self.rollout().move_virtual_ip.unwrap_or(true)
    }

    /// How many of the cluster's `workers` may be unavailable during a rollout. A percentage rounds
    /// down, to at least 1. The result is 0 only for `0`, `0%` and invalid values.
    pub fn max_unavailable(&self, workers: usize) -> usize {
        match self.spec.workers.as_ref().map(|w| &w.max_unavailable) {
            None => 1,
            Some(IntOrString::Int(limit)) => usize::try_from(*limit).unwrap_or(0),
            Some(IntOrString::String(text)) => match text.strip_suffix('%').map(str::parse) {
                Some(Ok(percent @ 1..=100_usize)) => (workers.saturating_mul(percent) / 100).max(1),
                _ => 0,
            },
        }
    }

    /// Whether the machines form the Kubernetes cluster that the agent runs in.
    pub fn is_local(&self) -> bool {
        self.kubeconfig_secret().is_none()
    }

    /// The value of `spec.kubernetes.credentialsSecretRef`.
    pub fn kubeconfig_secret(&self) -> Option<&crate::common::SecretReference> {
        let kubernetes = self.spec.kubernetes.as_ref()?;
        kubernetes.credentials_secret_ref.as_ref()
    }
}

/// Compares names by the value of the numbers in them, so that `worker-2` precedes `worker-10`.
pub fn natural_order(left: &str, right: &str) -> Ordering {
    /// A number sorts where `0` does among other characters, then by length, then by digits.
    fn keys(name: &str) -> impl Iterator<Item = (u8, usize, &[u8])> {
        name.as_bytes()
            .chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit())
            .map(|chunk| {
                let zeros = chunk.iter().take_while(|&&digit| digit == b'0').count();
                let first = if chunk[0].is_ascii_digit() {
                    b'0'
                } else {
                    chunk[0]
                };
                (first, chunk.len() - zeros, &chunk[zeros..])
            })
    }
    keys(left).cmp(keys(right)).then_with(|| left.cmp(right))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn percentages_round_down_to_at_least_one_and_zero_blocks() {
        for (limit, workers, expected) in [
            (None, 50, 1),
            (Some(json!(3)), 9, 3),
            (Some(json!(0)), 9, 0),
            (Some(json!("0%")), 9, 0),
            (Some(json!("20%")), 14, 2),
            (Some(json!("20%")), 3, 1),
            (Some(json!("100%")), 7, 7),
            (Some(json!("many")), 7, 0),
        ] {
            let cluster: TalosCluster = serde_json::from_value(json!({"metadata": {}, "spec": {
                "controlPlane": {"count": 3},
                "talos": {"credentialsSecretRef": {"name": "talos"}},
                "workers": limit.as_ref().map(|limit| json!({"maxUnavailable": limit})),
            }}))
            .unwrap();
            assert_eq!(cluster.max_unavailable(workers), expected, "{limit:?}");
        }
    }

    #[test]
    fn delays_that_the_schema_accepts_are_parsed() {
        for (text, millis) in [
            ("0s", 0),
            ("500ms", 500),
            ("1h90m", 9_000_000),
            ("99999h99999m999999s999999ms", 366_997_338_999),
        ] {
            let rollout: RolloutSpec = serde_json::from_value(json!({"delay": text})).unwrap();
            assert_eq!(rollout.delay().as_millis(), millis, "{text}");
        }
    }

    #[test]
    fn names_sort_by_the_value_of_their_numbers() {
        let huge = format!("w-{}", "9".repeat(40));
        let sorted = [
            "", "r2-w9", "r10-w1", "w", "w-0", "w-02", "w-2", "w-2a", "w-10", &huge, "w-a",
        ];
        for (i, left) in sorted.iter().enumerate() {
            for (j, right) in sorted.iter().enumerate() {
                assert_eq!(natural_order(left, right), i.cmp(&j), "{left} and {right}");
            }
        }
    }
}
