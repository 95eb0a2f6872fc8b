//! Evicts pods concurrently.
//!
//! Evictions under one PodDisruptionBudget conflict on its status, so each has its own concurrency
//! limit. A pass tries every pod that it has time for, unless the pod's PodDisruptionBudget has just
//! refused another pod because it allows no disruptions.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, StreamExt as _};
use ichor_rules::drain::{Forecast, forecast, is_ready};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Client;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::DrainLimits;
use super::Held;
use super::concurrency::run_adaptively;
use super::evict::{Answer, evict};

/// The result for one pod in a wave of evictions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Sent {
    /// The eviction was sent, with this result.
    Answered(Answer),
    /// Not sent: the same PodDisruptionBudget just refused another pod.
    SameBudget(String),
    /// Not sent: the API server would return an error. Holds the PodDisruptionBudget names.
    SeveralBudgets(Vec<String>),
    /// Not sent: the pass ran out of time, or the lock was lost.
    NotYet,
    /// Not sent: the pod is the last Ready one of its ReplicaSet.
    LastReplica,
}

impl Sent {
    /// Whether the eviction failed for a cause other than a PodDisruptionBudget.
    pub(super) fn is_failure(&self) -> bool {
        matches!(
            self,
            Self::Answered(Answer::Failed(_) | Answer::Throttled(_) | Answer::Denied(_))
        )
    }
}

/// The namespace and name of a PodDisruptionBudget.
type BudgetKey = (String, String);

fn key(budget: &PodDisruptionBudget) -> BudgetKey {
    (
        budget.metadata.namespace.clone().unwrap_or_default(),
        budget.metadata.name.clone().unwrap_or_default(),
    )
}

/// Pods that share one concurrency limit.
struct Group<'p> {
    pods: Vec<(usize, &'p Pod)>,
    limit: usize,
    /// Whether a refusal of one pod applies to all.
    shared: bool,
}

/// Evicts `pods`, in order within each group. The results are in the order of `pods`.
pub(super) async fn send(
    held: Held<'_>,
    client: &Client,
    pods: &[&Pod],
    budgets: &[PodDisruptionBudget],
    grace_period_seconds: Option<i64>,
    limits: &DrainLimits,
) -> Vec<Sent> {
    let mut sent: Vec<Sent> = vec![Sent::NotYet; pods.len()];
    let mut free = Group {
        pods: Vec::new(),
        limit: limits.unbudgeted.max(1),
        shared: false,
    };
    let mut budgeted: BTreeMap<BudgetKey, Group<'_>> = BTreeMap::new();
    for (index, pod) in pods.iter().enumerate() {
        match forecast(pod, budgets) {
            Forecast::Free => free.pods.push((index, pod)),
            Forecast::SeveralBudgets(found) => {
                sent[index] = Sent::SeveralBudgets(found.iter().map(|b| key(b).1).collect());
            }
            Forecast::Allowed(budget) => {
                let allowed = budget.status.as_ref().map_or(1, |s| s.disruptions_allowed);
                let allowed = usize::try_from(allowed).unwrap_or(1).max(1);
                let group = budgeted.entry(key(budget)).or_insert_with(Group::one);
                group.join(index, pod, limits.per_budget.min(allowed));
            }
            Forecast::Blocked(budget) => {
                let group = budgeted.entry(key(budget)).or_insert_with(Group::one);
                group.join(index, pod, 1);
            }
        }
    }
    let wave = Wave {
        held,
        client,
        grace_seconds: grace_period_seconds.and_then(|s| u32::try_from(s).ok()),
        limits,
        room: Semaphore::new(limits.in_flight.max(1)),
        until: Instant::now() + limits.begin_within,
    };
    let mut sending = Vec::new();
    for group in std::iter::once(free).chain(budgeted.into_values()) {
        sending.push(group.send(&wave));
    }
    let answers = join_all(sending).await;
    for (index, answer) in answers.into_iter().flatten() {
        sent[index] = answer;
    }
    sent
}

impl<'p> Group<'p> {
    /// An empty group for one PodDisruptionBudget.
    fn one() -> Self {
        Self {
            pods: Vec::new(),
            limit: 1,
            shared: true,
        }
    }

    fn join(&mut self, index: usize, pod: &'p Pod, limit: usize) {
        self.pods.push((index, pod));
        self.limit = self.limit.max(limit);
    }

    async fn send(self, wave: &Wave<'_>) -> Vec<(usize, Sent)> {
        let refusal = OnceLock::new();
        let (refusal, shared) = (&refusal, self.shared);
        let pace = shared.then(|| {
            // `interval` panics on a zero period.
            let mut pace = interval(wave.limits.pace.max(Duration::from_micros(1)));
            pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
            Mutex::new(pace)
        });
        let pace = pace.as_ref();
        // Build the futures in a loop: the compiler cannot prove that a closure over borrowed pods
        // is `Send`.
        let mut evictions = Vec::with_capacity(self.pods.len());
        for (index, pod) in self.pods {
            evictions.push(async move {
                let needless = || match refusal.get() {
                    Some(text) if shared => Some(Sent::SameBudget(String::clone(text))),
                    _ if !wave.may_begin() => Some(Sent::NotYet),
                    _ => None,
                };
                // Check both before and after waiting for a slot.
                if let Some(sent) = needless() {
                    return (index, sent);
                }
                if let Some(pace) = pace {
                    pace.lock().await.tick().await;
                }
                let _room = wave.room.acquire().await;
                if let Some(sent) = needless() {
                    return (index, sent);
                }
                let answer = evict(wave.client, pod, wave.grace_seconds, wave.limits.evict).await;
                if let Answer::Budget { text, settled } = &answer {
                    // "Still being processed" describes the PodDisruptionBudget only if the pod is
                    // ready. An unready pod also gets it after a recent change.
                    if *settled || is_ready(pod) {
                        let _ = refusal.set(text.clone());
                    }
                }
                (index, Sent::Answered(answer))
            });
        }
        if shared {
            let succeeded = |(_, sent): &(usize, Sent)| *sent == Sent::Answered(Answer::Admitted);
            return run_adaptively(evictions, succeeded, self.limit, wave.limits).await;
        }
        stream::iter(evictions)
            .buffer_unordered(self.limit)
            .collect()
            .await
    }
}

/// State that all groups of a wave share.
struct Wave<'a> {
    held: Held<'a>,
    client: &'a Client,
    grace_seconds: Option<u32>,
    limits: &'a DrainLimits,
    room: Semaphore,
    until: Instant,
}

impl Wave<'_> {
    fn may_begin(&self) -> bool {
        Instant::now() < self.until && (self.held)()
    }
}
