//! Waits until each DaemonSet that had a Ready pod on a machine has one again after its reboot.
//!
//! A Node is Ready without its network, proxy and storage pods, so these are the only evidence that
//! the machine can run workloads.
//!
//! A pod must stay Ready for ten seconds. Meanwhile, the Node is uncordoned and the cluster lock is free, but a worker
//! still counts as unavailable. The reboot of a single machine never pauses: it warns after `--daemon-set-grace`. A
//! network pod that is Ready but forwards no traffic is not detected, and needs a health check.

use std::time::Duration;

use ichor_api::operation::OperationMachine;
use ichor_api::rollout::AwaitedDaemonSet;
use ichor_rollout::standing::{PodState, is_same, judge};
use ichor_text::printable;
use k8s_openapi::api::core::v1::Pod;

use super::decide::DaemonSetFact;
use super::observe::Observed;
use super::state::State;
use crate::drain::{self, DrainError};
use crate::engine::Outcome;
use crate::engine::drain::limits;
use crate::engine::steps::next_probe;
use crate::probe::recovery::daemon_pod;
use crate::runtime::context::Context;
use crate::runtime::settings::Settings;
use crate::runtime::time::{elapsed, minutes};

/// Sets `snapshot.daemon_sets`, and `observed.lost` to the DaemonSets that have not recovered.
pub(super) async fn observe(ctx: &Context, state: &mut State, observed: &mut Observed) {
    let Some(entry) = observed.entry().filter(|e| !e.daemon_sets.is_empty()) else {
        observed.snapshot.daemon_sets = DaemonSetFact::Ready;
        return;
    };
    let waited = entry.recovered_at.as_ref().map(elapsed).unwrap_or_default();
    let rollout = observed.operation.status.as_ref();
    let rollout = rollout.filter(|_| observed.operation.is_rollout());
    let wait = Wait {
        entry,
        rollout: rollout.map(|status| status.machines.as_slice()),
        waited,
        settings: &ctx.settings,
    };
    let (fact, lost) = match pods(ctx, observed).await {
        Ok(pods) => {
            let mut pods: Vec<_> = pods.iter().filter_map(|pod| daemon_pod(ctx, pod)).collect();
            // A pod can stay Ready across a fast reboot, so the agent's clock times its containers.
            state
                .steady
                .retain(|digest| pods.iter().any(|(pod, _)| pod.containers == *digest));
            // That clock starts again after an outage of the agent, and must not make a pod overdue.
            for (pod, found) in pods.iter_mut().filter(|_| waited < wait.limit()) {
                let is_ready = *found > PodState::NotReady;
                if let Some(lasted) = state
                    .steady
                    .note(&pod.containers, is_ready, ctx.clock.now())
                {
                    let is_steady = lasted >= ctx.settings.daemon_set_steady;
                    *found = if is_steady {
                        PodState::Steady
                    } else {
                        PodState::JustReady
                    };
                }
            }
            // A pod is also absent for a moment whenever it is replaced.
            wait.assess(&pods, |set, is_absent| {
                let key = (set.namespace.clone(), set.name.clone());
                let lasted = state.absent.note(&key, is_absent, ctx.clock.now());
                lasted.unwrap_or_default()
            })
        }
        Err(error) => (wait.unreadable(&error), entry.daemon_sets.clone()),
    };
    (observed.snapshot.daemon_sets, observed.lost) = (fact, lost);
}

/// Reads only the Node's pods until the DaemonSets or the user's input change, or a full pass is due.
pub(super) async fn poll(ctx: &Context, state: &mut State, observed: &mut Observed) -> Outcome {
    let before = observed.snapshot.daemon_sets.clone();
    // The first pass returns to the runner, which then releases its share of the lock.
    if !observed.snapshot.recovered || !matches!(before, DaemonSetFact::Starting(_)) {
        return Outcome::After(ctx.settings.wipe_poll * 2);
    }
    let began = ctx.clock.now();
    while observed.snapshot.daemon_sets == before
        && next_probe(ctx, began).await
        && !ctx.has_new_input(&observed.operation, observed.cluster.as_ref())
    {
        Box::pin(observe(ctx, state, observed)).await;
    }
    Outcome::Again
}

async fn pods(ctx: &Context, observed: &Observed) -> Result<Vec<Pod>, DrainError> {
    let (Some(client), Some(node)) = (&observed.kubernetes, &observed.node) else {
        return Ok(Vec::new());
    };
    Ok(drain::pods_on(client, node, limits(ctx).read).await?.0)
}

/// One machine's wait. No I/O.
struct Wait<'a> {
    entry: &'a OperationMachine,
    /// All machines of the operation, if it is a rollout.
    rollout: Option<&'a [OperationMachine]>,
    waited: Duration,
    settings: &'a Settings,
}

impl Wait<'_> {
    fn assess(
        &self,
        pods: &[(AwaitedDaemonSet, PodState)],
        mut note_absence: impl FnMut(&AwaitedDaemonSet, bool) -> Duration,
    ) -> (DaemonSetFact, Vec<AwaitedDaemonSet>) {
        let mut problems = Vec::new();
        for before in &self.entry.daemon_sets {
            let found = judge(before, pods, true);
            let absent_for = note_absence(before, found.is_none());
            if found.is_none_or(|found| found.best != PodState::Steady) {
                let is_updated = found.map(|found| found.is_updated);
                problems.push((self.problem(before, is_updated, absent_for), before));
            }
        }
        let lost = problems.iter().map(|(_, set)| (*set).clone()).collect();
        let worst = problems.into_iter().map(|(problem, _)| problem).min();
        (worst.unwrap_or(DaemonSetFact::Ready), lost)
    }

    /// `is_updated` is `None` if the DaemonSet has no pod on the machine.
    fn problem(
        &self,
        before: &AwaitedDaemonSet,
        is_updated: Option<bool>,
        absent_for: Duration,
    ) -> DaemonSetFact {
        let (machine, settings) = (&self.entry.name, self.settings);
        let set =
            printable(&format!("DaemonSet {}/{}", before.namespace, before.name)).into_owned();
        let Some(is_updated) = is_updated else {
            return if self.waited.min(absent_for) < settings.daemon_set_grace {
                DaemonSetFact::Starting(format!("waiting for {set} to create its pod"))
            } else {
                DaemonSetFact::Excused(format!("{set} has no pod on {machine} since its reboot"))
            };
        };
        let limit = self.limit();
        if self.waited < limit {
            return DaemonSetFact::Starting(format!(
                "waiting up to {} for the pod of {set} to become Ready",
                minutes(limit)
            ));
        }
        let message = format!(
            "the pod of {set} is not Ready {} after {machine} rebooted, although the DaemonSet ran there before",
            minutes(limit)
        );
        match (self.rollout, self.earlier_loss(before)) {
            (Some(_), _) if !is_updated => DaemonSetFact::Failed(message),
            (None, _) if !is_updated => DaemonSetFact::Excused(message),
            // Each reboot replaces a working pod, so the rollout itself spreads the outage.
            (_, Some(other)) => DaemonSetFact::Failed(format!(
                "{message}. The DaemonSet was updated, and its new pod also failed on {other}"
            )),
            _ => DaemonSetFact::Excused(format!(
                "{message}. The DaemonSet was updated, which may be the cause"
            )),
        }
    }

    fn limit(&self) -> Duration {
        match self.rollout {
            Some(_) => self.settings.daemon_set_wait,
            None => self.settings.daemon_set_grace,
        }
    }

    /// A machine that the rollout has finished although `set` did not recover there.
    fn earlier_loss(&self, set: &AwaitedDaemonSet) -> Option<&str> {
        let mut finished = self.rollout?.iter().filter(|m| m.phase.is_over());
        let found = finished.find(|m| m.daemon_sets.iter().any(|lost| is_same(lost, set)))?;
        Some(&found.name)
    }

    fn unreadable(&self, error: &DrainError) -> DaemonSetFact {
        let message = format!("cannot check the machine's DaemonSets: {error}");
        match self.rollout {
            _ if self.waited < self.limit() => DaemonSetFact::Starting(message),
            Some(_) => DaemonSetFact::Failed(message),
            None => DaemonSetFact::Excused(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use ichor_api::operation::OperationPhase;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;
    use crate::probe::recovery::{describe, is_running};

    fn pod(container: &str, revision: &str, ready: &str) -> Pod {
        let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "cni", "uid": "1", "controller": true});
        serde_json::from_value(json!({
            "metadata": {"namespace": "net", "name": "cni-x", "uid": "2", "labels": {"controller-revision-hash": revision}, "ownerReferences": [owner]},
            "status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "containerStatuses": [{"name": "c", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "containerID": container}],
            },
        }))
        .unwrap()
    }

    #[test]
    fn only_a_steady_pod_from_the_new_boot_ends_the_wait() {
        let entry = OperationMachine {
            name: "worker-1".into(),
            daemon_sets: Vec::from_iter(describe(&pod("old", "a", "True"))),
            ..OperationMachine::default()
        };
        let lost = [OperationMachine {
            phase: OperationPhase::Complete,
            ..entry.clone()
        }];
        let (single, first, second) = (None, Some(&[][..]), Some(&lost[..]));
        let mut deleted = pod("new", "a", "True");
        deleted.metadata.deletion_timestamp = Some(Time(jiff::Timestamp::UNIX_EPOCH));
        for (pod, is_steady, rollout, minutes, expected) in [
            (Some(pod("new", "a", "True")), true, first, 0, "Ready"),
            (Some(pod("new", "b", "True")), true, second, 0, "Ready"),
            (Some(pod("new", "a", "True")), false, first, 0, "Starting"),
            (Some(pod("old", "a", "True")), true, first, 0, "Starting"),
            (Some(pod("new", "a", "False")), true, first, 59, "Starting"),
            (Some(pod("new", "a", "False")), true, first, 60, "Failed"),
            (Some(pod("new", "a", "False")), true, single, 4, "Starting"),
            (Some(pod("new", "a", "False")), true, single, 5, "Excused"),
            (Some(pod("new", "b", "False")), true, first, 60, "Excused"),
            (Some(pod("new", "b", "False")), true, second, 60, "Failed"),
            (Some(deleted), true, first, 30, "Starting"),
            (None, false, first, 30, "Starting"),
            (None, true, first, 4, "Starting"),
            (None, true, second, 5, "Excused"),
        ] {
            let wait = Wait {
                entry: &entry,
                rollout,
                waited: Duration::from_mins(minutes),
                settings: &Settings::default(),
            };
            let lasted = if is_steady {
                wait.waited
            } else {
                Duration::ZERO
            };
            let state = |pod: &Pod| match (is_running(pod), is_steady) {
                (true, true) => PodState::Steady,
                (true, false) => PodState::JustReady,
                (false, _) => PodState::NotReady,
            };
            let pods = pod.as_ref().map(|pod| (describe(pod).unwrap(), state(pod)));
            let (fact, lost) = wait.assess(pods.as_slice(), |_, _| lasted);
            assert!(
                format!("{fact:?}").starts_with(expected),
                "{fact:?}: {pod:?} {minutes}"
            );
            assert_eq!(lost.is_empty(), expected == "Ready");
        }
    }
}
