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
use ichor_rules::drain::{Forecast, blocked_by, forecast, is_ready};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Client, ResourceExt as _};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::concurrency::run_adaptively;
use super::evict::{Answer, evict};
use super::{DrainLimits, Held};

/// Pods that share one concurrency limit.
#[derive(Default)]
struct Group<'p> {
    pods: Vec<(usize, &'p Pod)>,
    limit: usize,
}

/// Evicts `pods`, in order within each group. The results are in the order of `pods`.
pub(super) async fn send(
    held: Held<'_>,
    client: &Client,
    pods: &[&Pod],
    budgets: &[PodDisruptionBudget],
    grace_period_seconds: Option<i64>,
    limits: &DrainLimits,
) -> Vec<Answer> {
    let mut sent = vec![Answer::NotYet; pods.len()];
    let mut groups: BTreeMap<_, Group<'_>> = BTreeMap::new();
    for (index, &pod) in pods.iter().enumerate() {
        let (budget, limit) = match forecast(pod, budgets) {
            Forecast::Free => (None, limits.unbudgeted),
            Forecast::SeveralBudgets(found) => {
                let names = found.iter().map(|budget| budget.name_any()).collect();
                sent[index] = Answer::OverlappingBudgets(names);
                continue;
            }
            Forecast::Allowed(budget) => {
                let allowed = usize::try_from(blocked_by(budget).allowed).unwrap_or(1);
                (Some(budget), limits.per_budget.min(allowed))
            }
            Forecast::Blocked(budget) => (Some(budget), 1),
        };
        let key = budget.map(|budget| (budget.namespace(), budget.name_any()));
        let group = groups.entry(key).or_default();
        group.pods.push((index, pod));
        group.limit = group.limit.max(limit).max(1);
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
    for (budget, group) in groups {
        sending.push(group.send(&wave, budget.is_some()));
    }
    let answers = join_all(sending).await;
    for (index, answer) in answers.into_iter().flatten() {
        sent[index] = answer;
    }
    sent
}

impl Group<'_> {
    /// `shared`: the pods have one PodDisruptionBudget, so its refusal of one pod applies to all.
    async fn send(self, wave: &Wave<'_>, shared: bool) -> Vec<(usize, Answer)> {
        let refusal = &OnceLock::new();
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
                    Some(answer) if shared => Some(Answer::clone(answer)),
                    _ if !wave.may_begin() => Some(Answer::NotYet),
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
                // "Still being processed" describes the PodDisruptionBudget only if the pod is
                // ready. An unready pod also gets it after a recent change.
                if matches!(answer, Answer::Budget { settled, .. } if settled || is_ready(pod)) {
                    let _ = refusal.set(answer.clone());
                }
                (index, answer)
            });
        }
        if shared {
            let succeeded = |(_, sent): &(usize, Answer)| *sent == Answer::Admitted;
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
