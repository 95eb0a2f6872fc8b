//! Builds `status.drain` and the messages that explain why pods remain on the Node.

use std::collections::HashMap;

use ichor_api::common::{MESSAGE, one_line};
use ichor_api::machine::{BudgetStatus, DrainPodStatus, DrainStatus};
use ichor_api::migration::RULES_VERSION;
use ichor_api::reason::Reason;
use ichor_rules::drain::{
    Operator, blocked_by, budgets_of, controller, explain_for, has_returned, pod_name,
};
use ichor_text::{abridged, printable};
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use super::DrainRequest;
use super::evict::Answer;

/// The most pods that `status.drain` lists.
const LISTED: usize = 20;
/// The most groups of pods in a message, and the most names per group.
const GROUPS: usize = 5;
const NAMES: usize = 3;
/// A grace period longer than this many seconds is reported.
const LONG_GRACE: i64 = 60;
/// A pod this long past its grace period is stuck on the kubelet or a finalizer. Wall-clock time is
/// good enough, because this affects only the report.
const OVERDUE: SignedDuration = SignedDuration::from_secs(30);
/// The clock skew between the agent and the API server that is tolerated when deciding whether a
/// pod was created after the cordon.
const SKEW: SignedDuration = SignedDuration::from_secs(10);

/// A remaining pod and its reason.
#[derive(Clone, Debug)]
pub(super) struct Left<'p> {
    pub(super) pod: &'p Pod,
    /// The value of `status.drain.pods[].reason`.
    pub(super) reason: Reason,
    /// Whether the pod will leave, or be retried, without intervention.
    pub(super) moves: bool,
    budget: Option<BudgetStatus>,
    /// Completes "<pod>: …".
    why: String,
}

impl<'p> Left<'p> {
    pub(super) fn new(pod: &'p Pod, reason: Reason, why: impl Into<String>) -> Self {
        Self {
            pod,
            reason,
            moves: false,
            budget: None,
            why: one_line(&printable(&why.into()), MESSAGE),
        }
    }

    fn set_progressing(mut self) -> Self {
        self.moves = true;
        self
    }

    /// A pod that is not evicted because another pod stops the drain.
    pub(super) fn held_back(pod: &'p Pod) -> Self {
        Self::new(
            pod,
            Reason::Waiting,
            "not evicted yet, because another pod blocks the drain",
        )
    }

    /// An agent pod.
    pub(super) fn agent(pod: &'p Pod) -> Self {
        Self::new(
            pod,
            Reason::Agent,
            "Ichor agent pod, deleted last after a replica on another Node takes over",
        )
        .set_progressing()
    }

    /// A terminating pod.
    pub(super) fn terminating(pod: &'p Pod, now: Timestamp) -> Self {
        let ends = pod
            .metadata
            .deletion_timestamp
            .as_ref()
            .map_or(now, |t| t.0);
        let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
        let overdue = now.duration_since(ends) > OVERDUE;
        let finalizers = pod.metadata.finalizers.as_deref().unwrap_or_default();
        let (reason, why) = if !finalizers.is_empty() {
            let why = format!(
                "terminating, but waiting for its finalizers ({}). Check the controllers that own them",
                finalizers.join(", ")
            );
            (Reason::Finalizer, why)
        } else if overdue {
            let why = format!(
                "still terminating after its grace period ended at {ends}. Check the kubelet on this Node"
            );
            (Reason::Terminating, why)
        } else {
            let reason = if grace > LONG_GRACE {
                Reason::GracePeriod
            } else {
                Reason::Terminating
            };
            let why = format!("terminating; its {grace} s grace period ends at {ends}");
            (reason, why)
        };
        Self {
            moves: !overdue,
            ..Self::new(pod, reason, why)
        }
    }

    /// A pod that remains after its eviction failed or was not sent.
    pub(super) fn unevicted(
        pod: &'p Pod,
        answer: &Answer,
        budgets: &[PodDisruptionBudget],
        request: &DrainRequest<'_>,
    ) -> Self {
        match answer {
            Answer::NotYet | Answer::Admitted | Answer::Gone => {
                Self::new(pod, Reason::Waiting, "queued for eviction").set_progressing()
            }
            Answer::LastReplica => {
                let why = "the last Ready pod of its ReplicaSet, kept for up to a minute until a replacement is Ready";
                Self::new(pod, Reason::LastReplica, why).set_progressing()
            }
            Answer::Budget { text, .. } => Self::budget(pod, text, budgets, request),
            Answer::OverlappingBudgets(names) => Self::several_budgets(pod, names),
            Answer::SeveralBudgets => {
                let names: Vec<_> = budgets_of(pod, budgets)
                    .iter()
                    .filter_map(|b| b.metadata.name.clone())
                    .collect();
                Self::several_budgets(pod, &names)
            }
            Answer::Throttled(text) => Self::new(
                pod,
                Reason::Throttled,
                format!("the API server throttled the eviction, which will be retried: {text}"),
            ),
            Answer::Denied(text) => Self {
                moves: Operator::of(pod) == Some(Operator::KubeVirt)
                    && request.elapsed < request.limits.operator_wait,
                ..Self::new(
                    pod,
                    Reason::Denied,
                    format!("the eviction was denied, and will be retried: {text}"),
                )
            },
            Answer::NamespaceTerminating => Self::new(
                pod,
                Reason::NamespaceTerminating,
                "waiting for Kubernetes to delete the pod, because its namespace is terminating",
            ),
            Answer::Failed(text) => {
                Self::new(pod, Reason::Error, format!("eviction failed: {text}"))
            }
        }
    }

    fn several_budgets(pod: &'p Pod, names: &[String]) -> Self {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let names: Vec<_> = names.iter().map(|n| format!("{namespace}/{n}")).collect();
        Self::new(
            pod,
            Reason::SeveralBudgets,
            format!(
                "cannot be evicted while more than one PodDisruptionBudget ({}) selects the pod. Delete or narrow all but one",
                names.join(", ")
            ),
        )
    }

    fn budget(
        pod: &'p Pod,
        text: &str,
        budgets: &[PodDisruptionBudget],
        request: &DrainRequest<'_>,
    ) -> Self {
        let covering = budgets_of(pod, budgets);
        let Some(budget) = covering.first() else {
            return Self::new(
                pod,
                Reason::Budget,
                format!("blocked by a PodDisruptionBudget: {text}"),
            );
        };
        let numbers = blocked_by(budget);
        let mut why = format!("blocked by {}", explain_for(pod, budget));
        if request.dead && numbers.current == 0 {
            why.push_str(
                ". The Node is unreachable, so the pod cannot recover. Start replicas on other Nodes, or delete the pod by force",
            );
        }
        // Rook allows a host's other OSDs to stop after it has seen the first one go down.
        let mut owners = budget.owner_references().iter();
        let is_rook =
            ichor_rules::drain::is_rook(pod) || owners.any(|owner| owner.kind == "CephCluster");
        Self {
            budget: Some(numbers),
            moves: (is_rook || Operator::of(pod).is_some())
                && request.elapsed < request.limits.operator_wait,
            ..Self::new(pod, Reason::Budget, why)
        }
    }
}

/// The new `status.drain`. `before` is the number of pods to drain at the start of the pass.
pub(super) fn status(request: &DrainRequest<'_>, before: usize, left: &[Left<'_>]) -> DrainStatus {
    let none = DrainStatus::default();
    let previous = request.previous.unwrap_or(&none);
    let count = |n: usize| i32::try_from(n).unwrap_or(i32::MAX);
    let remaining = count(left.len());
    // New pods raise the total and never lower `evicted`. A cordoned Node still receives pods that
    // set `spec.nodeName`.
    let total = previous
        .total
        .max(previous.evicted.saturating_add(count(before)))
        .max(remaining);
    let started_at = previous.started_at.clone().unwrap_or(Time(request.now));
    let since: HashMap<(&str, &str), &Time> = previous
        .pods
        .iter()
        .filter_map(|p| Some(((p.namespace.as_str(), p.name.as_str()), p.since.as_ref()?)))
        .collect();
    // List the pods that need attention first.
    let pods = left
        .iter()
        .sorted_by_key(|l| l.moves)
        .take(LISTED)
        .map(|l| {
            let namespace = l.pod.metadata.namespace.clone().unwrap_or_default();
            let name = l.pod.metadata.name.clone().unwrap_or_default();
            let known = since.get(&(namespace.as_str(), name.as_str())).copied();
            DrainPodStatus {
                since: Some(
                    known
                        .cloned()
                        .unwrap_or_else(|| first_seen(l.pod, &started_at)),
                ),
                reason: l.reason,
                budget: l.budget.clone(),
                message: format!("{namespace}/{name}: {}", l.why),
                namespace,
                name,
            }
        })
        .collect();
    DrainStatus {
        total,
        evicted: total - remaining,
        remaining,
        started_at: Some(started_at),
        last_pass_at: Some(Time(request.now)),
        rules_version: Some(RULES_VERSION),
        pods,
    }
}

/// Names the pods in `left` that arrived after the cordon. Otherwise a drain whose pods keep
/// returning would only look slow.
pub(super) fn came_back(
    status: &DrainStatus,
    left: &[Left<'_>],
    cordoned_at: Option<Timestamp>,
) -> Option<String> {
    let names: Vec<_> = left
        .iter()
        .filter(|l| is_late(l.pod, status, cordoned_at))
        .map(|l| match controller(l.pod) {
            Some(owner) => format!(
                "{} (owned by {} {})",
                pod_name(l.pod),
                printable(&owner.kind),
                printable(&owner.name)
            ),
            None => pod_name(l.pod),
        })
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "Pods were created on the Node after it was cordoned: {}. Scale down their controllers, or remove spec.nodeName or the toleration of node.kubernetes.io/unschedulable from the pod template",
            abridged(&names, NAMES)
        )
    })
}

/// Whether the pod came to the Node during the drain.
pub(super) fn is_late(pod: &Pod, status: &DrainStatus, cordoned_at: Option<Timestamp>) -> bool {
    let (created, started) = (&pod.metadata.creation_timestamp, &status.started_at);
    let times = created.as_ref().zip(started.as_ref());
    times.is_some_and(|(created, started)| created.0.duration_since(started.0) > SKEW)
        || cordoned_at.is_some_and(|at| has_returned(pod, at))
}

/// When the wait for a newly listed pod began: at its creation or the drain's start, whichever is
/// later.
fn first_seen(pod: &Pod, started_at: &Time) -> Time {
    match &pod.metadata.creation_timestamp {
        Some(created) if created.0 > started_at.0 => created.clone(),
        _ => started_at.clone(),
    }
}

/// Summarizes `left` with one sentence per reason: pod names, cause and the number omitted.
pub(super) fn sentence(node: &str, total: i32, left: &[Left<'_>]) -> String {
    let mut groups: Vec<(&str, bool, Vec<String>)> = Vec::new();
    let mut at: HashMap<&str, usize> = HashMap::new();
    for l in left {
        let index = *at.entry(l.why.as_str()).or_insert_with(|| {
            groups.push((&l.why, l.moves, Vec::new()));
            groups.len() - 1
        });
        groups[index].2.push(pod_name(l.pod));
    }
    groups.sort_by_key(|g| g.1);
    let beyond: usize = groups.iter().skip(GROUPS).map(|g| g.2.len()).sum();
    let mut parts: Vec<String> = groups
        .iter()
        .take(GROUPS)
        .map(|(why, _, names)| format!("{}: {why}", abridged(names, NAMES)))
        .collect();
    if beyond > 0 {
        parts.push(format!("{beyond} more for other reasons"));
    }
    format!(
        "{}. Pods remaining on Node {node}: {} of {total}",
        parts.join("; "),
        left.len()
    )
}
