//! Runs one pass of a drain: cordons the Node, evicts pods and reports those that remain.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use ichor_api::reason::Reason;
use ichor_lock::HeldLock;
use ichor_rules::drain::{
    Disposition, DrainContext, DrainPolicy, blocked_by, budgets_of, classify, cordoned_at,
    has_returned, is_agent_pod, is_ready,
};
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use kube::{Client, ResourceExt as _};

use super::calls::{bounded, budgets, pods_on};
use super::conditions::publish;
use super::evict::Answer;
use super::report::{Left, came_back, is_late, sentence, status};
use super::wave::send;
use super::{
    AgentPod, DrainError, DrainLimits, DrainOutcome, DrainPass, DrainRequest, Held, cordon,
    last_replica, returned,
};
use crate::runtime::deletion::delete_by_uid;
use crate::runtime::errors::{is_conflict, is_not_found};

/// Runs one drain pass: cordons the Node if needed, evicts the eligible pods and reports those that
/// remain. It does not wait for pods to terminate.
///
/// A pass reads the Node and lists its pods. If there are pods to evict, it also lists
/// PodDisruptionBudgets, and the pods of each ReplicaSet that has none.
/// It lists pods again after a successful eviction, and PodDisruptionBudgets
/// again after a refusal that their listed status does not explain. It writes the Node to cordon it
/// and when its drain conditions change.
///
/// Errors: invalid options (before any change), failed API requests, and a lost lock, after which
/// no eviction starts. A failed eviction is not an error.
pub async fn pass(
    lock: &impl HeldLock,
    client: &Client,
    request: DrainRequest<'_>,
) -> Result<DrainPass, DrainError> {
    run(&|| !lock.is_lost(), client, &request).await
}

/// The Node's pods, grouped by how the drain handles them.
struct Scene<'p> {
    /// Pods that must leave, in order. Agent pods are in `agents` unless they are terminating.
    must_go: Vec<(&'p Pod, Disposition)>,
    agents: Vec<&'p Pod>,
    /// Pods that came despite the cordon, and stay.
    returned: Vec<&'p Pod>,
}

impl<'p> Scene<'p> {
    fn of(
        pods: &'p [Pod],
        policy: &DrainPolicy,
        request: &DrainRequest<'_>,
        cordoned_at: Option<Timestamp>,
    ) -> Self {
        let context = DrainContext {
            node_dead: request.dead,
        };
        let mut scene = Self {
            must_go: Vec::new(),
            agents: Vec::new(),
            returned: Vec::new(),
        };
        for pod in pods {
            let disposition = classify(pod, policy, context);
            if !disposition.must_go() {
                continue;
            }
            let own = is_agent_pod(pod, request.agent_namespace);
            if own && disposition != Disposition::Terminating {
                scene.agents.push(pod);
            } else if disposition == Disposition::Evict
                && cordoned_at.is_some_and(|at| has_returned(pod, at))
            {
                scene.returned.push(pod);
            } else {
                scene.must_go.push((pod, disposition));
            }
        }
        scene
    }

    fn len(&self) -> usize {
        self.must_go.len() + self.agents.len()
    }

    fn movable_agents(&self) -> Vec<AgentPod> {
        let mut others = self.must_go.iter();
        if others.any(|(_, disposition)| *disposition != Disposition::Terminating) {
            return Vec::new();
        }
        let agent = |pod: &&Pod| AgentPod {
            namespace: pod.namespace().unwrap_or_default(),
            name: pod.name_any(),
            uid: pod.uid().unwrap_or_default(),
        };
        self.agents.iter().map(agent).collect()
    }

    fn refuses(&self) -> bool {
        self.must_go
            .iter()
            .any(|(_, d)| matches!(d, Disposition::Refuse(_)))
    }

    /// Pods to evict, by namespace and name. Those that failed in the previous pass come last, so
    /// that a hanging eviction does not delay the rest. The status names only some of the failed pods,
    /// so after a failure each pass has another order.
    fn to_evict(&self, request: &DrainRequest<'_>) -> Vec<&'p Pod> {
        let failed: HashSet<(&str, &str)> = request
            .previous
            .iter()
            .flat_map(|s| &s.pods)
            .filter(|p| matches!(p.reason, Reason::Error | Reason::Throttled | Reason::Denied))
            .map(|p| (p.namespace.as_str(), p.name.as_str()))
            .collect();
        let mut pods: Vec<_> = self
            .must_go
            .iter()
            .filter(|(_, d)| *d == Disposition::Evict)
            .map(|(pod, _)| *pod)
            .collect();
        if !failed.is_empty() {
            pods.sort_by_cached_key(|pod| {
                let [namespace, name] = [&pod.metadata.namespace, &pod.metadata.name]
                    .map(|text| text.as_deref().unwrap_or_default());
                let place =
                    BuildHasherDefault::<DefaultHasher>::new().hash_one((name, request.elapsed));
                (failed.contains(&(namespace, name)), place)
            });
        }
        pods
    }

    /// The remaining pods, each with its reason.
    fn left(
        &self,
        sent: &HashMap<String, Answer>,
        budgets: &[PodDisruptionBudget],
        request: &DrainRequest<'_>,
    ) -> Vec<Left<'p>> {
        let refuses = self.refuses();
        let mut left: Vec<_> = self
            .must_go
            .iter()
            .map(|(pod, disposition)| match disposition {
                Disposition::Refuse(reason) => Left::new(pod, (*reason).into(), reason.explain()),
                Disposition::Terminating => Left::terminating(pod, request.now),
                _ if refuses => Left::held_back(pod),
                _ => {
                    let answer = pod.uid().and_then(|uid| sent.get(&uid));
                    Left::unevicted(pod, answer.unwrap_or(&Answer::NotYet), budgets, request)
                }
            })
            .collect();
        left.extend(self.agents.iter().map(|pod| Left::agent(pod)));
        left
    }
}

pub(super) async fn run(
    held: Held<'_>,
    client: &Client,
    request: &DrainRequest<'_>,
) -> Result<DrainPass, DrainError> {
    let policy = DrainPolicy::new(request.options)?;
    let limits = &request.limits;
    let (node, operation) = (request.node, request.operation_uid);
    let cordoned = cordon::ensure(held, client, node, operation, limits.read).await?;
    if cordoned.is_none() && request.dead {
        return Ok(DrainPass {
            status: request.previous.cloned().unwrap_or_default(),
            outcome: DrainOutcome::NodeMissing,
            again: limits.retry,
            came_back: None,
            movable_agents: Vec::new(),
            keeps_replica: false,
            leaving: Vec::new(),
            resource_version: None,
        });
    }
    let cordoned_at = cordoned.as_ref().and_then(cordoned_at);
    let (mut pods, mut resource_version) = pods_on(client, request.node, limits.read).await?;
    let first = Scene::of(&pods, &policy, request, cordoned_at);
    let before = first.len();

    let mut sent = HashMap::new();
    let mut known = Vec::new();
    let mut went = false;
    let mut kept = BTreeSet::new();
    let mut to_evict = first.to_evict(request);
    if !first.refuses() && !to_evict.is_empty() {
        known = budgets(client, &to_evict, limits.read).await?;
        kept = last_replica::kept(client, &to_evict, &known, request).await?;
        to_evict.retain(|pod| pod.uid().is_none_or(|uid| !kept.contains(&uid)));
        let answers = send(
            held,
            client,
            &to_evict,
            &known,
            policy.grace_period_seconds,
            limits,
        )
        .await;
        if !held() {
            return Err(DrainError::LockLost);
        }
        went = answers
            .iter()
            .any(|a| matches!(a, Answer::Admitted | Answer::Gone));
        if has_stale_numbers(&to_evict, &answers, &known) {
            known = budgets(client, &to_evict, limits.read).await?;
        }
        sent = to_evict
            .iter()
            .filter_map(|p| p.uid())
            .zip(answers)
            .chain(kept.iter().map(|uid| (uid.clone(), Answer::LastReplica)))
            .collect();
    }
    if went {
        (pods, resource_version) = pods_on(client, request.node, limits.read).await?;
    }
    if request.leaves_unready {
        pods.retain(|pod| {
            let answer = pod.uid().and_then(|uid| sent.get(&uid));
            is_ready(pod) || !matches!(answer, Some(Answer::Budget { .. }))
        });
    }

    let scene = Scene::of(&pods, &policy, request, cordoned_at);
    let mut left = scene.left(&sent, &known, request);
    let mut is_cleared = scene.must_go.is_empty();
    if is_cleared && !scene.returned.is_empty() {
        let protected = returned::protected(client, &scene.returned, request).await?;
        is_cleared = protected.is_empty();
        left.extend(protected);
    }
    let status = status(request, before, &left);
    let came_back = came_back(&status, &left, cordoned_at);
    // The machine is alive, so its pods keep running, bound to the Node's name, until deleted.
    let no_node = cordoned.is_none().then(|| {
        format!(
            "Node {} no longer exists, so Kubernetes will delete its pods regardless of PodDisruptionBudgets",
            request.node
        )
    });
    let message = || {
        let sentence = sentence(request.node, status.total, &left);
        itertools::chain!([&sentence], &came_back, &no_node).join(". ")
    };
    // Evicting pods that their controller puts back on the Node is no progress.
    let is_futile = went
        && request.elapsed >= limits.operator_wait
        && scene
            .must_go
            .iter()
            .all(|(pod, _)| is_late(pod, &status, cordoned_at));
    // Pods that wait behind failing evictions are no progress either.
    let has_failure = sent.values().any(|a| {
        matches!(
            a,
            Answer::Failed(_) | Answer::Throttled(_) | Answer::Denied(_)
        )
    });
    let moves = |l: &Left<'_>| {
        l.moves && l.reason != Reason::Agent && !(has_failure && l.reason == Reason::Waiting)
    };
    let mut outcome = if left.is_empty() {
        DrainOutcome::Drained
    } else if is_cleared {
        DrainOutcome::OnlyAgentPods {
            pods: scene.movable_agents(),
        }
    } else if scene.refuses() {
        DrainOutcome::Refused { message: message() }
    } else if !is_futile && (went || left.iter().any(moves)) {
        DrainOutcome::Progressing
    } else {
        DrainOutcome::Blocked { message: message() }
    };
    let unfinished = matches!(
        outcome,
        DrainOutcome::Progressing | DrainOutcome::Blocked { .. } | DrainOutcome::Refused { .. }
    );
    if let Some(timeout) = policy.timeout.filter(|t| {
        unfinished && kept.is_empty() && request.elapsed >= *t + limits.timeout_extension
    }) {
        outcome = DrainOutcome::TimedOut {
            message: format!(
                "the drain stopped after spec.drain.timeout ({} s), without force-deleting any pod. {}",
                timeout.as_secs(),
                message()
            ),
        };
    }
    if let Some(node) = cordoned {
        let drained = outcome == DrainOutcome::Drained;
        publish(client, node, Some(drained), limits.read).await;
    }
    Ok(DrainPass {
        again: again(&outcome, &left, went, limits),
        came_back,
        keeps_replica: !kept.is_empty(),
        movable_agents: scene.movable_agents(),
        leaving: scene
            .must_go
            .iter()
            .filter(|(_, d)| *d == Disposition::Terminating)
            .filter_map(|(pod, _)| pod.uid())
            .collect(),
        resource_version,
        status,
        outcome,
    })
}

/// The delay before the next pass. While pods only terminate, a pass costs two reads. Refused pods
/// also cost evictions and usually wait for replacements elsewhere, so they are polled less often.
fn again(outcome: &DrainOutcome, left: &[Left<'_>], went: bool, limits: &DrainLimits) -> Duration {
    match outcome {
        DrainOutcome::Progressing if went || left.iter().all(|l| l.moves) => limits.poll,
        DrainOutcome::Progressing => (limits.poll * 5).min(limits.retry),
        _ => limits.retry,
    }
}

/// Whether a PodDisruptionBudget refused although its listed status allowed the eviction: other
/// pods used the allowance, or it is new. A report with that status would contradict itself.
fn has_stale_numbers(pods: &[&Pod], sent: &[Answer], known: &[PodDisruptionBudget]) -> bool {
    pods.iter().zip(sent).any(|(pod, sent)| {
        let covering = budgets_of(pod, known);
        let refused = matches!(sent, Answer::Budget { .. } | Answer::SeveralBudgets);
        let listed = covering.first().map(|b| blocked_by(b).allowed);
        refused && listed.is_none_or(|allowed| allowed > 0)
    })
}

/// Deletes an agent pod instead of evicting it, because its PodDisruptionBudget would protect the
/// last replica. Uses a UID precondition, and succeeds if the pod is already gone.
pub async fn delete_agent_pod(
    lock: &impl HeldLock,
    client: &Client,
    pod: &AgentPod,
    limits: &DrainLimits,
) -> Result<(), DrainError> {
    if lock.is_lost() {
        return Err(DrainError::LockLost);
    }
    delete(client, pod, limits).await
}

pub(super) async fn delete(
    client: &Client,
    pod: &AgentPod,
    limits: &DrainLimits,
) -> Result<(), DrainError> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), &pod.namespace);
    let params = delete_by_uid(Some(pod.uid.clone()));
    let what = || format!("delete the agent's pod {}/{}", pod.namespace, pod.name);
    match bounded(what, limits.read, pods.delete(&pod.name, &params)).await {
        Ok(_) => Ok(()),
        Err(DrainError::Api { source, .. }) if is_not_found(&source) || is_conflict(&source) => {
            Ok(())
        }
        Err(error) => Err(error),
    }
}
