//! Decides whether a drain evicts a pod, skips it or is blocked by it.
//!
//! The filters and their order match `kubectl drain`, with `spec.drain` in place of its flags. The
//! agent's drain and the plugin's plan share these functions.

mod budget;
mod cordon;
mod selector;
pub mod workloads;

pub use budget::{
    Forecast, blocked_by, budgets_of, describe_budget, explain, explain_for, forecast,
    ignores_budgets, is_ready, is_relaxed, is_rook,
};
pub use cordon::{Operator, cordoned_at, has_returned, outlasts_cordon};
pub use selector::{LabelQuery, SelectorError, check_label};

use ichor_api::common::{DrainOptions, EmptyDirPolicy, UnmanagedPolicy};
use ichor_api::names;
use ichor_api::reason::Reason;
use ichor_k8s::conditions::has_terminated;
use k8s_openapi::api::core::v1::{Pod, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt as _;
use std::time::Duration;

/// The annotation that the kubelet sets on the mirror pod of a static pod.
const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// The parsed and validated `spec.drain`.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct DrainPolicy {
    /// How to handle pods with emptyDir volumes.
    pub empty_dir: EmptyDirPolicy,
    /// How to handle pods without a controller.
    pub unmanaged: UnmanagedPolicy,
    /// Grace period for every evicted pod, in seconds; `None`: each pod's own.
    pub grace_period_seconds: Option<i64>,
    /// How long a drain may run before it times out. `None` means no limit.
    pub timeout: Option<Duration>,
    skip: Option<LabelQuery>,
}

impl DrainPolicy {
    /// Parses `options`. An invalid `skipSelector` is an error, which must stop a drain before
    /// anything is cordoned or evicted.
    pub fn new(options: &DrainOptions) -> Result<Self, SelectorError> {
        let skip = LabelQuery::parse(options.skip_selector.as_deref().unwrap_or_default())?;
        Ok(Self {
            empty_dir: options.empty_dir.unwrap_or_default(),
            unmanaged: options.unmanaged.unwrap_or_default(),
            grace_period_seconds: options.grace_period_seconds.filter(|s| *s >= 0),
            timeout: options
                .timeout
                .and_then(|s| u64::try_from(s).ok())
                .filter(|s| *s > 0)
                .map(Duration::from_secs),
            skip,
        })
    }
}

/// The input to [`classify`] besides the pod and the policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DrainContext {
    /// The Node is dead, so no kubelet can finish a deletion.
    pub node_dead: bool,
}

/// Why a drain skips a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipReason {
    /// `spec.drain.skipSelector` matches it.
    Selector,
    /// A DaemonSet would recreate it immediately.
    DaemonSet,
    /// It mirrors a static pod, which only the kubelet can stop.
    Mirror,
    /// It has succeeded or failed.
    Finished,
}

impl SkipReason {
    /// The reason as one word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Selector => "Selector",
            Self::DaemonSet => "DaemonSet",
            Self::Mirror => "Mirror",
            Self::Finished => "Finished",
        }
    }
}

/// Why a pod stops the whole drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefuseReason {
    /// It has an emptyDir volume and the policy is `Refuse`.
    EmptyDir,
    /// It has no controller and the policy is `Refuse`.
    Unmanaged,
}

impl From<RefuseReason> for Reason {
    fn from(reason: RefuseReason) -> Self {
        match reason {
            RefuseReason::EmptyDir => Self::EmptyDir,
            RefuseReason::Unmanaged => Self::Unmanaged,
        }
    }
}

impl RefuseReason {
    /// The cause and remedy, worded to follow the pod's name.
    pub fn explain(self) -> &'static str {
        match self {
            Self::EmptyDir => {
                "has an emptyDir volume whose data would be lost. Save the data and delete the pod, or set spec.drain.emptyDir to Evict"
            }
            Self::Unmanaged => {
                "has no controller to recreate it on another Node. Delete the pod, or set spec.drain.unmanaged to Evict"
            }
        }
    }
}

/// What a drain does with one pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposition {
    /// It stays, and the drain does not wait for it.
    Skip(SkipReason),
    /// It is terminating on a dead Node. It counts as gone, as it does for Kubernetes on an
    /// unreachable Node.
    Gone,
    /// It is terminating. The drain waits for it and does not evict it again.
    Terminating,
    /// It is evicted.
    Evict,
    /// It stops the drain: nothing at all is evicted while one pod is refused.
    Refuse(RefuseReason),
}

impl Disposition {
    /// Whether the drain must wait until this pod is gone.
    pub fn must_go(self) -> bool {
        matches!(self, Self::Terminating | Self::Evict | Self::Refuse(_))
    }
}

/// `namespace/name`.
pub fn pod_name(pod: &Pod) -> String {
    format!(
        "{}/{}",
        pod.metadata.namespace.as_deref().unwrap_or_default(),
        pod.metadata.name.as_deref().unwrap_or_default()
    )
}

fn volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|s| s.volumes.iter().flatten())
}

/// The claims that `pod` uses in its namespace, including those of ephemeral volumes.
pub fn claims_of(pod: &Pod) -> impl Iterator<Item = String> + '_ {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    volumes(pod).filter_map(move |v| match (&v.persistent_volume_claim, &v.ephemeral) {
        (Some(claim), _) => Some(claim.claim_name.clone()),
        (None, Some(_)) => Some(format!("{name}-{}", v.name)),
        (None, None) => None,
    })
}

/// The controller that recreates `pod` after it is deleted.
pub fn controller(pod: &Pod) -> Option<&OwnerReference> {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    owners.find(|o| o.controller == Some(true))
}

/// Whether `pod` is an agent pod, which a drain removes last. `namespace` is the agent's.
pub fn is_agent_pod(pod: &Pod, namespace: &str) -> bool {
    pod.metadata.namespace.as_deref() == Some(namespace) && is_agent_app(pod)
}

pub(crate) fn is_agent_app(pod: &Pod) -> bool {
    let app = pod.labels().get("app.kubernetes.io/name");
    app.is_some_and(|app| app == names::AGENT_APP)
}

/// What a drain does with `pod`. The first filter that applies decides: selector, dead node,
/// DaemonSet, mirror, finished, terminating, emptyDir, unmanaged.
///
/// Unlike kubectl, this does not look up the DaemonSet (the garbage collector deletes orphaned
/// pods), skips finished pods, and never refuses a pod that is already terminating.
pub fn classify(pod: &Pod, policy: &DrainPolicy, context: DrainContext) -> Disposition {
    let (meta, skip) = (&pod.metadata, policy.skip.as_ref());
    if skip.is_some_and(|s| s.matches(meta.labels.as_ref())) {
        return Disposition::Skip(SkipReason::Selector);
    }
    let terminating = meta.deletion_timestamp.is_some();
    if terminating && context.node_dead {
        return Disposition::Gone;
    }
    let controller = controller(pod);
    if controller.is_some_and(|o| o.kind == "DaemonSet" && o.api_version == "apps/v1") {
        return Disposition::Skip(SkipReason::DaemonSet);
    }
    if pod.annotations().contains_key(MIRROR_ANNOTATION) {
        return Disposition::Skip(SkipReason::Mirror);
    }
    if has_terminated(pod) {
        return Disposition::Skip(SkipReason::Finished);
    }
    if terminating {
        return Disposition::Terminating;
    }
    let empty_dir =
        volumes(pod).any(|v| v.empty_dir.is_some() && v.name != ichor_api::backup::SPOOL_VOLUME);
    if empty_dir && policy.empty_dir == EmptyDirPolicy::Refuse {
        return Disposition::Refuse(RefuseReason::EmptyDir);
    }
    if controller.is_none() && policy.unmanaged == UnmanagedPolicy::Refuse {
        return Disposition::Refuse(RefuseReason::Unmanaged);
    }
    Disposition::Evict
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use ichor_fake_kubernetes::objects::{patched, typed};
    use serde_json::{Value, json};

    /// A running pod `default/web` of a ReplicaSet, with `over` merged in.
    pub(crate) fn pod(over: Value) -> Pod {
        let base = json!({
            "metadata": {
                "namespace": "default", "name": "web", "uid": "u-web",
                "ownerReferences": [owner("apps/v1", "ReplicaSet")],
            },
            "spec": { "containers": [] },
            "status": { "phase": "Running" },
        });
        typed(base, over)
    }

    fn owner(api_version: &str, kind: &str) -> Value {
        json!({ "apiVersion": api_version, "kind": kind, "name": "o", "uid": "o", "controller": true })
    }

    fn bare() -> Value {
        json!({ "metadata": { "ownerReferences": null } })
    }

    fn empty_dir() -> Value {
        json!({ "spec": { "volumes": [{ "name": "tmp", "emptyDir": {} }] } })
    }

    fn policy(options: Value) -> DrainPolicy {
        DrainPolicy::new(&serde_json::from_value(options).unwrap()).unwrap()
    }

    fn judge(over: Value, options: Value) -> Disposition {
        classify(&pod(over), &policy(options), DrainContext::default())
    }

    #[test]
    fn the_agents_spool_never_blocks_a_drain() {
        let volume = json!({ "name": ichor_api::backup::SPOOL_VOLUME, "emptyDir": {} });
        let pod = json!({ "spec": { "volumes": [volume] } });
        assert_eq!(
            judge(pod, json!({ "emptyDir": "Refuse" })),
            Disposition::Evict
        );
    }

    #[test]
    fn the_defaults_evict_empty_dirs_and_refuse_bare_pods() {
        use Disposition::{Evict, Refuse};
        assert_eq!(judge(json!({}), json!({})), Evict);
        assert_eq!(judge(empty_dir(), json!({})), Evict);
        assert_eq!(judge(bare(), json!({})), Refuse(RefuseReason::Unmanaged));
    }

    #[test]
    fn each_option_affects_only_its_own_filter() {
        use Disposition::{Evict, Refuse};
        let refuse = json!({ "emptyDir": "Refuse" });
        let evict = json!({ "unmanaged": "Evict" });
        assert_eq!(
            judge(empty_dir(), refuse.clone()),
            Refuse(RefuseReason::EmptyDir)
        );
        assert_eq!(judge(json!({}), refuse.clone()), Evict);
        assert_eq!(judge(bare(), evict.clone()), Evict);
        assert_eq!(judge(patched(bare(), empty_dir()), evict), Evict);
        // kubectl's order: local storage is named before the missing controller.
        assert_eq!(
            judge(patched(bare(), empty_dir()), refuse),
            Refuse(RefuseReason::EmptyDir)
        );
    }

    #[test]
    fn daemon_set_mirror_and_finished_pods_are_skipped() {
        let skipped = |over, reason| {
            assert_eq!(
                judge(over, json!({ "emptyDir": "Refuse" })),
                Disposition::Skip(reason)
            );
        };
        let daemon = json!({ "metadata": { "ownerReferences": [owner("apps/v1", "DaemonSet")] } });
        skipped(daemon.clone(), SkipReason::DaemonSet);
        skipped(patched(daemon.clone(), empty_dir()), SkipReason::DaemonSet);
        // The drain does not wait for a terminating DaemonSet pod.
        let dying = patched(
            daemon,
            json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } }),
        );
        skipped(dying, SkipReason::DaemonSet);
        let mirror = json!({ "metadata": {
            "ownerReferences": null,
            "annotations": { "kubernetes.io/config.mirror": "hash" },
        } });
        skipped(mirror, SkipReason::Mirror);
        for phase in ["Succeeded", "Failed"] {
            let finished = patched(
                patched(bare(), empty_dir()),
                json!({ "status": { "phase": phase } }),
            );
            skipped(finished, SkipReason::Finished);
        }
    }

    #[test]
    fn daemon_set_pod_requires_an_apps_controller_reference() {
        let mut reference = owner("apps/v1", "DaemonSet");
        reference["controller"] = json!(false);
        let owned = json!({ "metadata": { "ownerReferences": [reference] } });
        assert_eq!(
            judge(owned, json!({})),
            Disposition::Refuse(RefuseReason::Unmanaged)
        );
        let foreign =
            json!({ "metadata": { "ownerReferences": [owner("apps.kruise.io/v1", "DaemonSet")] } });
        assert_eq!(judge(foreign, json!({})), Disposition::Evict);
    }

    #[test]
    fn a_terminating_pod_is_waited_for_on_a_live_node_and_gone_on_a_dead_one() {
        let dying = patched(
            patched(bare(), empty_dir()),
            json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } }),
        );
        assert_eq!(
            judge(dying.clone(), json!({ "emptyDir": "Refuse" })),
            Disposition::Terminating
        );
        let dead = DrainContext { node_dead: true };
        assert_eq!(
            classify(&pod(dying), &policy(json!({})), dead),
            Disposition::Gone
        );
        // A dead Node makes no difference for a pod that is not terminating.
        assert_eq!(
            classify(&pod(bare()), &policy(json!({})), dead),
            Disposition::Refuse(RefuseReason::Unmanaged)
        );
    }

    #[test]
    fn the_skip_selector_comes_before_every_other_filter() {
        let labelled = patched(
            bare(),
            json!({ "metadata": { "labels": { "drain": "skip" } } }),
        );
        let options = json!({ "skipSelector": "drain in (skip)" });
        assert_eq!(
            judge(labelled.clone(), options.clone()),
            Disposition::Skip(SkipReason::Selector)
        );
        assert_eq!(judge(json!({}), options), Disposition::Evict);
        // An empty selector matches nothing, not everything.
        assert_eq!(
            judge(labelled, json!({ "skipSelector": " " })),
            Disposition::Refuse(RefuseReason::Unmanaged)
        );
    }

    #[test]
    fn invalid_skip_selector_stops_the_drain() {
        let options = DrainOptions {
            skip_selector: Some("drain in skip".into()),
            ..DrainOptions::default()
        };
        let error = DrainPolicy::new(&options).unwrap_err();
        assert!(error.to_string().contains("drain in skip"), "{error}");
    }

    #[test]
    fn zero_disables_the_timeout_but_is_a_valid_grace_period() {
        let read = policy(json!({ "timeout": 0, "gracePeriodSeconds": 0 }));
        assert_eq!(read.timeout, None);
        assert_eq!(read.grace_period_seconds, Some(0));
        let read = policy(json!({ "timeout": 60 }));
        assert_eq!(read.timeout, Some(Duration::from_mins(1)));
        assert_eq!(read.grace_period_seconds, None);
    }

    #[test]
    fn agent_pods_are_identified_by_label_and_namespace() {
        let own = pod(
            json!({ "metadata": { "namespace": "ichor-system", "labels": { "app.kubernetes.io/name": "ichor-agent" } } }),
        );
        assert!(is_agent_pod(&own, "ichor-system"));
        assert!(!is_agent_pod(&own, "elsewhere"));
        assert!(!is_agent_pod(&pod(json!({})), "default"));
    }
}
